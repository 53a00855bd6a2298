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

// shortened is the noisy neighbour for a few seconds.
func shortened(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(root + "/loadtest/scenarios/noisy-tenant.yaml")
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
	if testing.Short() {
		t.Skip("integration tier: generates load with several processes")
	}
	t.Parallel()
	f := newFolder(t)
	f.setenv("TMPDIR=" + f.dir)
	server := f.dev()
	file := f.write("noisy.yaml", shortened(t))
	prepared := f.warifu("loadtest", "prepare", file, "--keys", f.path("keys"), "--url", server.url, "--api-key-file", f.path(operatorKeyFile))
	prepared.Want(t, exit.OK, "created: tenant, consumer loadtest, key", "")
	line := regexp.MustCompile(`(?m)^warifu loadtest run .*$`).FindString(prepared.Stdout)
	got := f.sh("./" + line + " --processes 2")
	got.Want(t, exit.OK, "report: report.html, report.json", "process 0 of 2: progress shows only")
	r, err := loadcmd.ReadWholeReport(f.path("report.json"))
	if err != nil {
		t.Fatal(err)
	}
	if r.Generator.Processes != 2 || r.Processes != 0 || len(r.Thresholds) != 4 || r.Violations != 0 || r.Server.Metrics == "" {
		t.Errorf("%+v, %d thresholds, %d violations, %+v", r.Generator, len(r.Thresholds), r.Violations, r.Server)
	}
	s := &r.Stages[2]
	if q, n := &s.Streams[0], &s.Streams[1]; q.Offered != 100 || n.Offered != 300 || n.Answered == 0 || n.Answered+n.Failed+n.Unstarted != n.Arrivals || n.Arrivals < 200 || q.Answered+q.Failed+q.Unstarted != q.Arrivals || q.Arrivals < 80 {
		t.Errorf("offered %v and %v, answered %d and %d", q.Offered, n.Offered, q.Answered, n.Answered)
	}
	if c := s.Costs; c.GeneratorCPU <= 0 { // of the server nothing may be known: this machine is busy
		t.Errorf("costs %+v", c)
	}
	if left, err := filepath.Glob(f.path("warifu-loadtest-*")); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
	f.spawn("loadtest", "run", file, "--url", server.url, "--key", "quiet=keys/noisy.key", "--key", "noisy=keys/nobody.key", "--processes", "2").
		Want(t, exit.Usage, "", "nobody.key")
}

// TestLoadtestProcessesEnd: whoever ends the command ends all of its processes. Asked
// to end, they report what they have; killed, they are gone with it. Six processes with
// the race detector are too dear for every run.
func TestLoadtestProcessesEnd(t *testing.T) {
	t.Parallel()
	if os.Getenv("WARIFU_SOAK") == "" {
		t.Skip("soak tier: needs WARIFU_SOAK=1")
	}
	f := newFolder(t)
	server := f.dev()
	file := f.write("long.yaml", "name: long\nstreams: [{name: a, call: batch}]\nstages: [{name: s, for: 1h, rate: 20}]\n")
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	asked := f.start("loadtest", "run", file, "--processes=2", "--out=asked")
	killed := f.start("loadtest", "run", file, "--processes=2", "--out=killed")
	for _, p := range []*process{asked, killed} {
		p.awaitText(p.Stderr, "1s s left=")
	}
	asked.MustSignal(t, syscall.SIGTERM)
	if code := asked.wait(); code != exit.Failed {
		t.Errorf("exit code %d: %s", code, asked.Stderr())
	}
	r, err := loadcmd.ReadWholeReport(f.path("asked.json"))
	if err != nil || !r.Interrupted || r.Generator.Processes != 2 || r.Stages[0].Offered() != 20 || r.Stages[0].All().Answered == 0 {
		t.Errorf("%v: %+v", err, r)
	}
	killed.kill() // it waits for the end of stderr, which process 0 has too
	if _, err := os.Stat(f.path("killed.json")); !os.IsNotExist(err) {
		t.Errorf("a killed run reports: %v", err)
	}
}
