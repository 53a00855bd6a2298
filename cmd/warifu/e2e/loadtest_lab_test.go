package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	loadreport "github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

// killed is a server that dies at a low load, short enough for every test run. The
// files of loadtest/scenarios do it at length.
const killed = `
name: killed
lab: {store: embedded}
streams:
  - {name: orders, duplicates: {share: 0.5, lag: 2s}, lease: 2s}
stages:
  - {name: load, for: 4s, rate: 100}
faults:
  - {kind: kill_replica, at: 500ms, for: 300ms}
thresholds:
  - "violations == 0"
`

// labReport runs a scenario with servers of its own and reads what was found.
func labReport(t *testing.T, f *folder, scenarioFile string) *loadreport.Report {
	t.Helper()
	got := f.warifu("loadtest", "run", scenarioFile)
	if got.code != exitOK {
		t.Fatalf("exit code %d\n%s\n%s", got.code, got.stdout, got.stderr)
	}
	r := &loadreport.Report{}
	if err := json.Unmarshal([]byte(f.read("report.json")), r); err != nil {
		t.Fatal(err)
	}
	for i := range r.Thresholds {
		if x := &r.Thresholds[i]; !x.Held {
			t.Errorf("%s: %v %s", x.Text, x.Value, x.Why)
		}
	}
	if left, err := filepath.Glob(f.path("warifu-lab-*")); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
	return r
}

// TestLoadtestKillsItsServer: how long a server takes to come back is the machine's
// matter, so a run that was over before is made again, longer. Promises hold in each.
func TestLoadtestKillsItsServer(t *testing.T) {
	t.Parallel()
	for _, try := range []struct{ length, killAt string }{{"4s", "500ms"}, {"15s", "3s"}, {"60s", "10s"}} {
		f := newFolder(t)
		f.patience = 3 * patience
		// Settings of the user are not those of the lab's servers, nor is their server asked.
		f.setenv("WARIFU_URL=http://127.0.0.1:1", "WARIFU_API_KEY=wk_x", "WARIFU_DATA=elsewhere", "TMPDIR="+f.dir)
		text := strings.NewReplacer("for: 4s", "for: "+try.length, "at: 500ms", "at: "+try.killAt).Replace(killed)
		r := labReport(t, f, f.write("killed.yaml", text))
		if !r.Server.Lab || r.Server.Store != "embedded" {
			t.Errorf("server %+v", r.Server)
		}
		if len(r.Faults) != 1 || r.Faults[0].Ended-r.Faults[0].Began > 350*time.Millisecond {
			t.Fatalf("faults %+v", r.Faults)
		}
		// On a busy machine the kill can come before the stage's first cost reading.
		if r.Faults[0].Began > r.Stages[0].From && wentAndCameBack(r) {
			if c := r.Stages[0].Costs; c.ServerCPU != 0 || c.Written != 0 {
				t.Errorf("costs %+v are counted over a start", c)
			}
			return
		}
		t.Logf("in %s: %+v\n%+v", try.length, r.Stages[0].All().Tally, r.Intervals)
	}
	t.Error("no run had failures, below 60 %, and work of the server that is back")
}

// wentAndCameBack reports whether claims failed, less than 60 % of them, and were answered after the fault.
func wentAndCameBack(r *loadreport.Report) bool {
	var failed, answered, back int64
	for i := range r.Intervals {
		s := &r.Intervals[i]
		failed += s.Failed
		answered += s.Answered
		if s.At-time.Second >= r.Faults[0].Ended {
			back += s.Answered
		}
	}
	all := r.Stages[0].All()
	return failed > 0 && 100*failed < 60*(failed+answered) && back > 0 && all.Replays > 0 && all.Completed > 0
}

func TestLoadtestLabRefuses(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	warifu := func(args ...string) (o outcome) {
		var stdout, stderr bytes.Buffer
		o.code = run(t.Context(), system{args: append([]string{"loadtest"}, args...), stdout: &stdout, stderr: &stderr, now: time.Now})
		o.stdout, o.stderr = stdout.String(), stderr.String()
		return o
	}
	write := func(name, text string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	file := write("killed.yaml", killed)
	for _, flag := range []string{"--url=http://127.0.0.1:1", "--api-key-file=x", "--metrics=http://127.0.0.1:1", "--context=x", "--key=a=b"} {
		warifu("run", file, flag).want(t, exitUsage, "", "servers of its own")
	}
	tenant := write("tenant.yaml", strings.Replace(killed, "name: orders", "name: orders, tenant: acme", 1))
	warifu("run", tenant).want(t, exitUsage, "", "only one")
	if got := warifu("--help"); strings.Contains(got.stdout, "  server ") || !strings.Contains(got.stdout, "  run ") {
		t.Errorf("the lab's own command is shown:\n%s", got.stdout)
	}
}

// TestFailureScenarios is every trouble at load, as the files say: minutes.
func TestFailureScenarios(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../loadtest/scenarios/failure-*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no files: %v", err)
	}
	for _, file := range files { // one after the other: they are loads
		in, err := os.Open(file)
		if err != nil {
			t.Fatal(err)
		}
		s, err := scenario.Read(in)
		_ = in.Close()
		if err != nil || s.Lab == nil || len(s.Faults) == 0 {
			t.Fatalf("%s: %v", file, err)
		}
		if os.Getenv("WARIFU_SOAK") == "" {
			continue
		}
		f := newFolder(t)
		f.patience = s.SlowestPass() + 2*patience
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		labReport(t, f, f.write(filepath.Base(file), string(text)))
	}
}
