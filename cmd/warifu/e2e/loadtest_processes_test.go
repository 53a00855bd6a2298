package main

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	loadreport "github.com/warifu/warifu/loadtest/report"
)

// shortened is the noisy neighbour for a few seconds.
func shortened(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../loadtest/scenarios/noisy-tenant.yaml")
	if err != nil {
		t.Fatal(err)
	}
	short := strings.NewReplacer("for: 3s", "for: 100ms", "for: 15s", "for: 500ms", "for: 20s", "for: 900ms", "rate: 3000", "rate: 300", "< 500ms", "< 1m").Replace(string(text))
	if strings.Contains(short, "15s") || strings.Contains(short, "3000") {
		t.Fatal("the scenario has changed")
	}
	return short
}

// TestLoadtestProcesses is the way of somebody who has a server and a scenario of two
// tenants: prepare, carry out what is printed, by two processes.
func TestLoadtestProcesses(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.setenv("TMPDIR=" + f.dir)
	server := f.dev()
	file := f.write("noisy.yaml", shortened(t))
	prepared := f.warifu("loadtest", "prepare", file, "--keys", "keys", "--url", server.url, "--api-key-file", "warifu-data/dev-platform.key")
	prepared.want(t, exitOK, "made: tenant, consumer loadtest, key", "")
	line := regexp.MustCompile(`(?m)^warifu loadtest run .*$`).FindString(prepared.stdout)
	got := f.sh("./" + line + " --processes 2")
	got.want(t, exitOK, "report: report.html, report.json", "process 0 of 2: what follows is its part")
	r, err := readReport(f.path("report.json"))
	if err != nil {
		t.Fatal(err)
	}
	if r.Generator.Processes != 2 || r.Processes != 0 || len(r.Thresholds) != 4 || r.Violations != 0 || r.Server.Metrics == "" {
		t.Errorf("%+v, %d thresholds, %d violations, %+v", r.Generator, len(r.Thresholds), r.Violations, r.Server)
	}
	s := &r.Stages[2]
	if q, n := &s.Streams[0], &s.Streams[1]; q.Offered != 100 || n.Offered != 300 || n.Answered < 200 || q.Answered+q.Failed+q.Unstarted != q.Arrivals || q.Arrivals < 80 {
		t.Errorf("offered %v and %v, answered %d and %d", q.Offered, n.Offered, q.Answered, n.Answered)
	}
	if c := s.Costs; c.GeneratorCPU <= 0 { // of the server nothing may be known: this machine is busy
		t.Errorf("costs %+v", c)
	}
	if left, err := filepath.Glob(f.path("warifu-loadtest-*")); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
	f.warifu("loadtest", "run", file, "--url", server.url, "--key", "quiet=keys/noisy.key", "--key", "noisy=keys/nobody.key", "--processes", "2").
		want(t, exitUsage, "", "nobody.key")
}

// part is the sample as one of two processes would have found it.
func partOf(t *testing.T, process int) string {
	t.Helper()
	return saved(t, func(r *loadreport.Report) {
		r.Scenario.Stages, r.Stages, r.Knee = r.Scenario.Stages[:2], r.Stages[:2], nil
		r.Process, r.Processes, r.Thresholds = process, 2, nil
	})
}

func TestLoadtestMerge(t *testing.T) {
	t.Parallel()
	a, b := partOf(t, 0), partOf(t, 1)
	whole := saved(t, func(*loadreport.Report) {})
	dir := t.TempDir()
	for name, tt := range map[string]struct {
		args []string
		code int
		says string
	}{
		"both":      {[]string{a, b}, exitOK, "All thresholds held (3)"},
		"the same":  {[]string{a, a}, exitUsage, "two of process 0; nothing was written"},
		"whole":     {[]string{a, whole}, exitUsage, "is whole"},
		"one":       {[]string{a}, exitUsage, "between 2 and 32"},
		"no report": {[]string{a, b + "x"}, exitUsage, "no such file"},
	} {
		out := filepath.Join(dir, name)
		var stdout, stderr bytes.Buffer
		code := run(t.Context(), system{args: append([]string{"loadtest", "merge", "--out", out}, tt.args...), stdout: &stdout, stderr: &stderr, now: time.Now})
		if code != tt.code || !strings.Contains(strings.ToLower(stdout.String()+stderr.String()), strings.ToLower(tt.says)) {
			t.Errorf("%s: exit code %d\n%s%s", name, code, &stdout, &stderr)
		}
		r, err := readReport(out + ".json")
		if (err == nil) != (code == exitOK) || err == nil && (r.Generator.Processes != 2 || r.Stages[1].Offered() != 4000) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLoadtestShares(t *testing.T) {
	t.Parallel()
	plain, _ := scenarioFile(t, "name: x\nstreams: [{name: a}]\nstages: [{name: s, for: 1s, rate: 10}]\n")
	lab, _ := scenarioFile(t, killed)
	byHand := []string{"--of=2", "--run-id=abcdefgh", "--seed=1", "--start-at=2020-01-01T00:00:00Z"}
	for name, tt := range map[string]struct {
		file string
		args []string
		says string
	}{
		"none":        {plain, []string{"--processes=0"}, "1-32"},
		"too many":    {plain, []string{"--processes=33"}, "1-32"},
		"no place":    {plain, append([]string{"--process=2"}, byHand...), "counted from 0"},
		"no seed":     {plain, []string{"--of=2", "--run-id=abcdefgh", "--start-at=2020-01-01T00:00:00Z"}, "the same --start-at, --run-id and --seed"},
		"no start":    {plain, []string{"--of=2", "--run-id=abcdefgh", "--seed=1"}, "the same --start-at, --run-id and --seed"},
		"run ID":      {plain, []string{"--run-id=ABC"}, "8 of [0-9a-z]"},
		"both ways":   {plain, append([]string{"--processes=2"}, byHand...), "started by hand"},
		"a lab":       {lab, []string{"--processes=2"}, "one process makes its load"},
		"no instant":  {plain, []string{"--start-at=noon"}, "--start-at \"noon\": it is an instant"},
		"unreachable": {plain, []string{"--processes=2", "--url=http://127.0.0.1:1", "--timeout=100ms"}, "ask for consumer"},
	} {
		var stdout, stderr bytes.Buffer
		code := run(t.Context(), system{
			args: append([]string{"loadtest", "run", tt.file}, tt.args...), environ: []string{"WARIFU_API_KEY=" + fakeKey},
			stdout: &stdout, stderr: &stderr, now: time.Now,
		})
		if code == exitOK || !strings.Contains(stderr.String(), tt.says) {
			t.Errorf("%s: exit code %d, %s", name, code, &stderr)
		}
	}
}

// TestLoadtestProcessesEnd: whoever ends the command ends all of its processes. Asked
// to end, they report what they have; killed, they are gone with it. Six processes with
// the race detector are too dear for every run.
func TestLoadtestProcessesEnd(t *testing.T) {
	t.Parallel()
	if os.Getenv("WARIFU_SOAK") == "" {
		t.Skip("long form: WARIFU_SOAK=1")
	}
	f := newFolder(t)
	server := f.dev()
	file := f.write("long.yaml", "name: long\nstreams: [{name: a, call: batch}]\nstages: [{name: s, for: 1h, rate: 20}]\n")
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	asked := f.start("loadtest", "run", file, "--processes=2", "--out=asked")
	killed := f.start("loadtest", "run", file, "--processes=2", "--out=killed")
	for _, p := range []*process{asked, killed} {
		p.until(p.stderr, "1s s left=")
	}
	asked.signal(syscall.SIGTERM)
	if code := asked.wait(); code != exitFailed {
		t.Errorf("exit code %d: %s", code, asked.stderr)
	}
	r, err := readReport(f.path("asked.json"))
	if err != nil || !r.Interrupted || r.Generator.Processes != 2 || r.Stages[0].Offered() != 20 || r.Stages[0].All().Answered == 0 {
		t.Errorf("%v: %+v", err, r)
	}
	killed.kill() // it waits for the end of stderr, which process 0 has too
	if _, err := os.Stat(f.path("killed.json")); !os.IsNotExist(err) {
		t.Errorf("a killed run reports: %v", err)
	}
}
