package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/loadcmd"
)

// shortNoisyTenantScenario is the scenario of a quiet and a noisy tenant, cut to a few seconds.
func shortNoisyTenantScenario(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(repoRoot + "/loadtest/scenarios/noisy-tenant.yaml")
	if err != nil {
		t.Fatal(err)
	}
	short := strings.NewReplacer("for: 3s", "for: 100ms", "for: 15s", "for: 500ms", "for: 20s", "for: 900ms", "rate: 3000", "rate: 300", "< 500ms", "< 1m").Replace(string(text))
	if strings.Contains(short, "15s") || strings.Contains(short, "3000") {
		t.Fatal("noisy-tenant.yaml has changed; update the replacements")
	}
	return short
}

// The test runs the command that `loadtest prepare` prints, with --processes 2.
func TestPreparedLoadtestRunsInTwoProcessesWithOneReport(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: generates load with several processes")
	}
	t.Parallel()
	f := newWorkDir(t)
	f.setenv("TMPDIR=" + f.dir)
	server := f.startDev()
	file := f.write("noisy.yaml", shortNoisyTenantScenario(t))
	prepared := f.warifu("loadtest", "prepare", file, "--keys", f.path("keys"), "--url", server.url, "--api-key-file", f.path(operatorKeyFile))
	prepared.Want(t, exit.OK, "created: tenant, consumer loadtest, key", "")
	line := regexp.MustCompile(`(?m)^warifu loadtest run .*$`).FindString(prepared.Stdout)
	got := f.sh("./" + line + " --processes 2")
	got.Want(t, exit.OK, "report: report.html, report.json", "process 0 of 2: progress shows only")
	r, err := loadcmd.ReadWholeReport(f.path("report.json"))
	if err != nil {
		t.Fatal(err)
	}
	// r.Processes is set only in the partial report of one process.
	if r.Generator.Processes != 2 || r.Processes != 0 || len(r.Thresholds) != 4 || r.Violations != 0 || r.Server.Metrics == "" {
		t.Errorf("generator %+v, %d thresholds, %d violations, server %+v; want a merged report of 2 processes, 4 thresholds, no violation and server metrics", r.Generator, len(r.Thresholds), r.Violations, r.Server)
	}
	s := &r.Stages[2] // the stage in which both tenants send, for 0.9 s
	// An arrival is a scheduled claim. Each is answered, fails, or is never sent (Unstarted).
	if quiet, noisy := &s.Streams[0], &s.Streams[1]; quiet.Offered != 100 || noisy.Offered != 300 || noisy.Answered == 0 || noisy.Answered+noisy.Failed+noisy.Unstarted != noisy.Arrivals || noisy.Arrivals < 200 || quiet.Answered+quiet.Failed+quiet.Unstarted != quiet.Arrivals || quiet.Arrivals < 80 {
		t.Errorf("quiet: rate %v, %+v; noisy: rate %v, %+v; want rates of 100 and 300, at least 80 and 200 arrivals that are all accounted for, and a response for noisy", quiet.Offered, quiet.Tally, noisy.Offered, noisy.Tally)
	}
	if c := s.Costs; c.GeneratorCPU <= 0 { // a busy machine may give no reading of the server's costs
		t.Errorf("costs = %+v, want some generator CPU time", c)
	}
	if left, err := filepath.Glob(f.path("warifu-loadtest-*")); err != nil || len(left) != 0 {
		t.Errorf("temporary directories = %v (error %v), want none left", left, err)
	}
	// A missing key file is a usage error that names it.
	f.spawn("loadtest", "run", file, "--url", server.url, "--key", "quiet=keys/noisy.key", "--key", "noisy=keys/nobody.key", "--processes", "2").
		Want(t, exit.Usage, "", "nobody.key")
}

// After SIGTERM the processes write a partial report. After SIGKILL they exit with the parent.
// Six processes with the race detector are too expensive for every run.
func TestStoppingALoadtestStopsAllItsProcesses(t *testing.T) {
	t.Parallel()
	if os.Getenv("WARIFU_SOAK") == "" {
		t.Skip("soak tier: needs WARIFU_SOAK=1")
	}
	f := newWorkDir(t)
	server := f.startDev()
	file := f.write("long.yaml", "name: long\nstreams: [{name: a, call: batch}]\nstages: [{name: s, for: 1h, rate: 20}]\n")
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	terminated := f.start("loadtest", "run", file, "--processes=2", "--out=asked")
	killed := f.start("loadtest", "run", file, "--processes=2", "--out=killed")
	for _, p := range []*process{terminated, killed} {
		p.awaitText(p.Stderr, "1s s left=") // the first progress line of stage s
	}
	terminated.MustSignal(t, syscall.SIGTERM)
	if code := terminated.wait(); code != exit.Failed {
		t.Errorf("exit code after SIGTERM = %d, want exit.Failed: %s", code, terminated.Stderr())
	}
	r, err := loadcmd.ReadWholeReport(f.path("asked.json"))
	if err != nil || !r.Interrupted || r.Generator.Processes != 2 || r.Stages[0].Offered() != 20 || r.Stages[0].All().Answered == 0 {
		t.Errorf("error %v, report %+v; want an interrupted report of 2 processes with responses at rate 20", err, r)
	}
	killed.kill() // waits for stderr to close, which the first child also holds
	if _, err := os.Stat(f.path("killed.json")); !os.IsNotExist(err) {
		t.Errorf("Stat of the killed run's report = %v, want it not to exist", err)
	}
}
