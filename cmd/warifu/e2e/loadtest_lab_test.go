package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/loadcmd"
	loadreport "github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

// serverKillScenario crashes its server under a light load. The test stops the run when it has
// seen enough. A "lab" scenario starts its own servers. A violation is a broken guarantee, such as two
// grants at once. loadtest/scenarios has longer scenarios.
const serverKillScenario = `
name: killed
lab: {store: embedded}
streams:
  - {name: orders, duplicates: {share: 0.5, lag: 200ms}, lease: 2s}
stages:
  - {name: load, for: 1h, rate: 15}
faults:
  - {kind: kill_replica, at: 2s, for: 2s}
thresholds:
  - "violations == 0"
`

// checkLabReport reads the report of a run with its own servers, and checks its
// thresholds and that it cleaned up.
func checkLabReport(t *testing.T, f *workDir) *loadreport.Report {
	t.Helper()
	r, err := loadcmd.ReadWholeReport(f.path("report.json"))
	if err != nil {
		t.Fatal(err)
	}
	for i := range r.Thresholds {
		if x := &r.Thresholds[i]; !x.Held {
			t.Errorf("threshold %s did not hold: value %v %s", x.Text, x.Value, x.Why)
		}
	}
	if left, err := filepath.Glob(f.path("warifu-lab-*")); err != nil || len(left) != 0 {
		t.Errorf("lab directories = %v (error %v), want none left", left, err)
	}
	return r
}

// Claims fail while the server is down and succeed after its restart, however long that takes.
func TestLoadtestRecoversFromAServerKillWithoutViolations(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: generates load with several processes")
	}
	t.Parallel()
	f := newWorkDir(t)
	// The lab's servers ignore the user's settings, and the user's server is not called.
	f.setenv("WARIFU_URL=http://127.0.0.1:1", "WARIFU_API_KEY=wk_x", "WARIFU_DATA=elsewhere", "TMPDIR="+f.dir)
	p := f.start("loadtest", "run", f.write("killed.yaml", serverKillScenario))
	p.MustAwait(t, "to report failed and then successful claims", func() bool { return recovered(p.Stderr()) })
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != exit.Failed { // an interrupted run does not pass
		t.Fatalf("exit code after SIGTERM = %d, want exit.Failed\n%s\n%s", code, p.Stdout(), p.Stderr())
	}

	r := checkLabReport(t, f)
	if !r.Interrupted || len(r.Thresholds) != 1 || !r.Server.Lab || r.Server.Store != "embedded" {
		t.Errorf("interrupted %v, thresholds %+v, server %+v; want an interrupted run with one threshold on an embedded lab server", r.Interrupted, r.Thresholds, r.Server)
	}
	// The report caps a fault at its planned length, so this does not measure the restart.
	if len(r.Faults) != 1 || r.Faults[0].Ended-r.Faults[0].Began > r.Faults[0].For {
		t.Fatalf("faults = %+v, want one that lasts no longer than planned", r.Faults)
	}
	var failed, answered, answeredAfterRestart int64
	for i := range r.Intervals {
		s := &r.Intervals[i]
		failed += s.Failed
		answered += s.Answered
		if s.At-time.Second >= r.Faults[0].Ended { // an interval is the second before At
			answeredAfterRestart += s.Answered
		}
	}
	if all := r.Stages[0].All(); failed == 0 || 100*failed >= 60*(failed+answered) || answeredAfterRestart == 0 || all.Replays == 0 || all.Completed == 0 {
		t.Errorf("tally %+v\nintervals %+v\nwant some failures (under 60%%), responses after the restart, replays and completions", all.Tally, r.Intervals)
	}
	// On a busy machine the kill can come before the stage's first cost reading.
	if c := r.Stages[0].Costs; r.Faults[0].Began > r.Stages[0].From && (c.ServerCPU != 0 || c.Written != 0) {
		t.Errorf("costs %+v are counted across a restart", c)
	}
}

var progressLine = regexp.MustCompile(`answered=(\d+)/s .* failed=(\d+) `)

// recovered reports whether a run's progress lines show failed claims, followed by at
// least two seconds in which more claims succeeded than had failed.
func recovered(progress string) bool {
	var failed, answeredSince, secondsSince int
	for _, m := range progressLine.FindAllStringSubmatch(progress, -1) {
		answered, _ := strconv.Atoi(m[1]) // the pattern matches only digits
		switch n, _ := strconv.Atoi(m[2]); {
		case n > 0:
			failed, answeredSince, secondsSince = failed+n, 0, 0
		case answered > 0:
			answeredSince, secondsSince = answeredSince+answered, secondsSince+1
		}
	}
	return failed > 0 && secondsSince >= 2 && answeredSince > failed
}

// failureScenarios reads the scenarios that inject faults, by file name.
func failureScenarios(t *testing.T) map[string]*scenario.Scenario {
	t.Helper()
	files, err := filepath.Glob(repoRoot + "/loadtest/scenarios/failure-*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("found no failure scenarios (error %v)", err)
	}
	all := map[string]*scenario.Scenario{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if all[file], err = scenario.Read(bytes.NewReader(text)); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
	}
	return all
}

func TestFailureScenariosAreValid(t *testing.T) {
	t.Parallel()
	for file, s := range failureScenarios(t) {
		if s.Lab == nil || len(s.Faults) == 0 {
			t.Errorf("%s has no lab or no faults", file)
		}
	}
}

// The scenarios run at full length, and one at a time because each loads the machine.
func TestFailureScenariosMeetTheirThresholds(t *testing.T) {
	if os.Getenv("WARIFU_SOAK") == "" {
		t.Skip("soak tier: needs WARIFU_SOAK=1")
	}
	for file, s := range failureScenarios(t) {
		t.Run(filepath.Base(file), func(t *testing.T) {
			path, err := filepath.Abs(file)
			if err != nil {
				t.Fatal(err)
			}
			f := newWorkDir(t)
			f.timeout = s.SlowestPass() + 2*clitest.Timeout
			f.setenv("TMPDIR=" + f.dir)
			// Under root, PostgreSQL runs as its own user and must reach its data.
			for _, dir := range []string{filepath.Dir(f.dir), f.dir} {
				if err := os.Chmod(dir, 0o711); err != nil {
					t.Fatal(err)
				}
			}
			f.spawn("loadtest", "run", path).Want(t, exit.OK, "", "")
			checkLabReport(t, f)
		})
	}
}
