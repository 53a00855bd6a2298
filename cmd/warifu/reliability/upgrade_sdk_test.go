package reliability_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The test builds testdata/app against the release and against the working tree. The app's
// handlers put a marker in their results, so "new" in a replay means that a handler ran again.
// The inbox and outbox are tables in the app's own database. The journal is the SDK's local log of
// the handlers that ran during an outage.
func TestUpgradedSDKReadsWhatTheReleasedSDKStored(t *testing.T) {
	t.Parallel()
	mustBuild(t, latestRelease) // skips the test outside its tier
	current := buildTestdata(t, "app", currentVersion)
	forEachVersion(t, sinceFirstRelease, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		checkSDKUpgrade(t, old, appBuilds{buildTestdata(t, "app", old), current})
	})
}

func checkSDKUpgrade(t *testing.T, old *version, apps appBuilds) { //nolint:thelper // a subtest
	database := newEmptyDatabase(t)
	database.migrate(old.program)

	for name, store := range map[string]string{"embedded": "", "postgres": database.url} {
		t.Run("claims and HTTP responses/"+name, func(t *testing.T) {
			t.Parallel()
			h := newHostWithStore(t, newCredential(), store)
			h.program = old.program
			server := h.start()
			want := apps.record(t, "deliver", server.url, h.key)
			server.Kill()
			if store != "" {
				(&cluster{t: t, url: store}).migrate(currentProgram)
			}
			h.program = currentProgram
			server = h.start()
			mustEqual(t, runApp(t, apps.current, "deliver", "new", server.url, h.key), want)
			if old.runsBeside() {
				mustEqual(t, runApp(t, apps.released, "deliver", "new", server.url, h.key), want)
			}
		})
	}
	for driver, source := range map[string]string{"sqlite": filepath.Join(t.TempDir(), "app.db"), "pgx": database.url} {
		t.Run("inbox and outbox/"+driver, func(t *testing.T) {
			t.Parallel()
			runApp(t, apps.released, "create-tables", "", driver, source)
			want := apps.record(t, "inbox", driver, source)
			mustEqual(t, runApp(t, apps.current, "inbox", "new", driver, source), want)

			// Events of one key keep their order across the upgrade.
			want = runApp(t, apps.released, "enqueue", "stored", driver, source) + runApp(t, apps.current, "enqueue", "new", driver, source)
			mustEqual(t, runApp(t, apps.current, "relay", "", driver, source), want)
		})
	}
	t.Run("journal", func(t *testing.T) {
		t.Parallel()
		h := newHost(t)
		server, dir := h.start(), t.TempDir()
		want := runApp(t, apps.released, "run-unprotected", "stored", dir)
		mustEqual(t, runApp(t, apps.current, "reconcile", "new", dir, server.url, h.key), want)
	})
}

// appBuilds are the paths of the two builds of testdata/app.
type appBuilds struct{ released, current string }

// record has the released app store results, and returns what it prints on redelivery.
func (a appBuilds) record(t *testing.T, command string, args ...string) string {
	t.Helper()
	runApp(t, a.released, command, "stored", args...)
	replay := runApp(t, a.released, command, "new", args...)
	if !strings.Contains(replay, "stored") || strings.Contains(replay, "new") {
		t.Fatalf("the release does not replay its results:\n%s", replay)
	}
	return replay
}

// buildTestdata builds a program in testdata against a version.
func buildTestdata(t *testing.T, name string, v *version) string {
	t.Helper()
	source, err := filepath.Abs("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(source, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	app := filepath.Join(t.TempDir(), name)
	// Files named on the command line resolve imports in the current directory's module.
	build := exec.CommandContext(t.Context(), "go", append([]string{"build", "-C", v.dir, "-buildvcs=false", "-o", app}, files...)...)
	build.Env = buildEnv(v.commit)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build testdata/%s against %s: %v\n%s", name, v.dir, err, out)
	}
	return app
}

// runApp runs a command whose handlers return results that contain marker.
func runApp(t *testing.T, app, command, marker string, args ...string) string {
	t.Helper()
	return string(newTerminal(t, app).run(append([]string{command, marker}, args...)...))
}

func mustEqual(t *testing.T, got, want string) {
	t.Helper()
	if got != want || want == "" {
		t.Errorf("output =\n%s\nwant it to be nonempty and the same as before the upgrade:\n%s", got, want)
	}
}
