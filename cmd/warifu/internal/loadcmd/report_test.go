package loadcmd

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
	loadreport "github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/report/reporttest"
	loadrun "github.com/warifu/warifu/loadtest/run"
	"github.com/warifu/warifu/loadtest/scenario"
)

func TestLoadtestPublishes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		change func(*loadreport.Report)
		want   error
		says   []string
	}{
		{"passed", func(*loadreport.Report) {}, nil, []string{
			"INTENDED P50", "warm-up (warm-up)", "ramp 2", "4,200", "25 µs", "20 µs", "decisions: GRANTED 88,000, DUPLICATE 22,000", "The knee is at 3,000 claims/s",
			"fault kill_replica at 8s: recovered 2s after the fault ended", "steady: intended_p99 < 500ms", "pass", "All thresholds", "report: ",
		}},
		{"a threshold was missed", func(r *loadreport.Report) { r.Thresholds[1].Held = false }, errNotPassed, []string{"MISSED", "1 of 3 thresholds were missed"}},
		{"it was interrupted", func(r *loadreport.Report) { r.Interrupted = true }, errNotPassed, []string{"The run was interrupted"}},
		{"promises were broken", func(r *loadreport.Report) {
			r.Violations = 12
			for range 12 {
				r.ViolationsFirst = append(r.ViolationsFirst, loadreport.Violation{Rule: "one winner", EventID: "bad\x1b[2J", What: "two grants"})
			}
		}, errNotPassed, []string{"VIOLATED GUARANTEE", "one winner", "two grants", "and 2 more", `\x1b`}},
		{"errors, and a busy generator", func(r *loadreport.Report) {
			r.Stages[1].Streams[0].Errors = map[string]int64{"unavailable": 7}
			r.Stages[1].Costs.GeneratorCPU = 33
			r.Faults[0].Recovered = nil
		}, nil, []string{"errors: unavailable 7", "generator-bound", "headroom: steady: the generator used 3.30 of 4 cores", "did not recover"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var out bytes.Buffer
			f := &runFlags{out: filepath.Join(t.TempDir(), "report")}
			r := reporttest.Sample()
			c.change(r)
			if err := f.publish(&system.System{Stdout: &out}, r); !errors.Is(err, c.want) {
				t.Errorf("publish = %v, want %v", err, c.want)
			}
			for _, want := range c.says {
				if !strings.Contains(strings.ToLower(out.String()), strings.ToLower(want)) {
					t.Errorf("it does not say %q:\n%s", want, out.String())
				}
			}
			if strings.Contains(out.String(), "\x1b") {
				t.Error("a report's text reaches the terminal as it is")
			}
			if got, err := readReport(f.out + ".json"); err != nil || got.Violations != r.Violations {
				t.Errorf("the JSON file: %v", err)
			}
			if page, err := os.ReadFile(f.out + ".html"); err != nil || !bytes.HasSuffix(bytes.TrimSpace(page), []byte("</html>")) {
				t.Errorf("the HTML file: %v", err)
			}
		})
	}
}

func TestLoadtestSaysWhereItCannotWrite(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	f := &runFlags{out: filepath.Join(t.TempDir(), "no", "report")}
	err := f.publish(&system.System{Stdout: &out}, reporttest.Sample())
	if !errors.Is(err, os.ErrNotExist) || strings.Contains(out.String(), "report: ") || !strings.Contains(out.String(), "STAGE") {
		t.Errorf("publish = %v:\n%s", err, out.String())
	}
}

// secondOf is a second of the sample's steady stage.
func secondOf(second int) loadrun.Progress {
	r := reporttest.Sample()
	usage := r.Usage[second-1]
	return loadrun.Progress{Stage: "steady", Interval: r.Intervals[second-1], Usage: &usage, Left: time.Duration(15-second) * time.Second}
}

func sampleScenario() *scenario.Scenario { return &reporttest.Sample().Scenario }

func TestLoadtestIsLiveInPlace(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	l := &progressDisplay{to: &out, scenario: sampleScenario(), inPlace: true}
	l.lastAt = 9 * time.Second
	l.observe(secondOf(10))
	first := out.String()
	for _, want := range []string{
		"steady           [###############...............] 5s left", "offered 2,000/s  arrived 2,000/s  answered 1,990/s", "intended p50 1 ms  p99 10 ms    service p50 500 µs  p99 5 ms",
		"GRANTED 1,590, DUPLICATE 400", "0 failed  0 unstarted  0 violations", "server - cores, 95.4 MiB, 16,000 records",
	} {
		if !strings.Contains(first, want) {
			t.Errorf("it does not show %q:\n%s", want, first)
		}
	}
	if strings.Contains(first, "A\x1b[2K") || strings.Count(first, "\x1b[2K") != 6 || strings.Contains(first, red) {
		t.Errorf("the first picture: %q", first)
	}
	out.Reset()
	p := secondOf(11)
	p.Violations = 3
	l.observe(p)
	second := out.String()
	if !strings.HasPrefix(second, wrapOff+"\x1b[6A"+lineClear) || !strings.HasSuffix(second, wrapOn) || !strings.Contains(second, "server 0.05 cores") || !strings.Contains(second, "3 violations") {
		t.Errorf("the second picture is not in the place of the first: %q", second)
	}
	if strings.Contains(second, red) {
		t.Error("there are colours where none are wanted")
	}
	out.Reset()
	l.colour = true
	p.Interval.At += time.Second
	l.observe(p)
	if !strings.Contains(out.String(), red+"3 violations"+plainText) || strings.Contains(out.String(), red+"0") {
		t.Errorf("alarms: %q", out.String())
	}
}

func TestLoadtestIsLiveInLines(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	l := newProgressDisplay(&system.System{Stderr: &out}, sampleScenario())
	for i := 1; i <= 3; i++ {
		p := secondOf(i)
		if i == 3 { // it was started again
			p.Step, p.Usage.CPU = 2, 0
		}
		l.observe(p)
	}
	lines := strings.Split(strings.TrimSuffix(out.String(), "\n"), "\n")
	if len(lines) != 3 || strings.Contains(out.String(), "\x1b") {
		t.Fatalf("%q", out.String())
	}
	for i, want := range []string{
		"1s steady left=14s offered=2000/s answered=1999/s waiting=0 intended_p50=1ms intended_p99=10ms service_p99=5ms failed=0 unstarted=0 violations=0 server_cores=- server_memory=100000000",
		"server_cores=0.05", "3s steady, step 2 left=12s",
	} {
		if !strings.Contains(lines[i], want) {
			t.Errorf("line %d is %q, want %q", i, lines[i], want)
		}
	}
	if !strings.Contains(lines[2], "server_cores=- ") {
		t.Errorf("cores of a server that was started again: %q", lines[2])
	}
	p := secondOf(4)
	p.Usage = nil
	l.observe(p)
	if strings.Contains(out.String()[len(strings.Join(lines, "\n")):], "server_") {
		t.Error("something is said of a server that nothing is known of")
	}
}
