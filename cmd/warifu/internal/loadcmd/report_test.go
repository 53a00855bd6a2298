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

// The expected figures come from reporttest.Sample, a passing load test whose server keeps up with
// 3,000 claims a second (the knee) but not 6,000. Intended latency counts from a claim's scheduled
// start, and service latency from when it was sent. An unstarted claim was never sent.

func TestPublishPrintsASummaryAndWritesJSONAndHTML(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name       string
		change     func(*loadreport.Report)
		want       error
		wantOutput []string
	}{
		{"passed", func(*loadreport.Report) {}, nil, []string{
			"INTENDED P50", "warm-up (warm-up)", "ramp 2", "4,200", "25 µs", "20 µs", "decisions: GRANTED 88,000, DUPLICATE 22,000", "The knee is at 3,000 claims/s",
			"fault kill_replica at 8s: recovered 2s after the fault ended", "steady: intended_p99 < 500ms", "pass", "All thresholds", "report: ",
		}},
		{"a threshold was missed", func(r *loadreport.Report) { r.Thresholds[1].Held = false }, errNotPassed, []string{"MISSED", "1 of 3 thresholds were missed"}},
		{"the run was interrupted", func(r *loadreport.Report) { r.Interrupted = true }, errNotPassed, []string{"The run was interrupted"}},
		{"guarantees were violated", func(r *loadreport.Report) {
			r.Violations = 12
			for range 12 {
				r.ViolationsFirst = append(r.ViolationsFirst, loadreport.Violation{Rule: "one winner", EventID: "bad\x1b[2J", What: "two grants"})
			}
		}, errNotPassed, []string{"VIOLATED GUARANTEE", "one winner", "two grants", "and 2 more", `\x1b`}}, // the summary lists 10 of the 12
		{"errors, and a busy generator", func(r *loadreport.Report) {
			r.Stages[1].Streams[0].Errors = map[string]int64{"unavailable": 7}
			r.Stages[1].Costs.GeneratorCPU = 33 // CPU seconds in a 10 s stage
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
			for _, want := range c.wantOutput {
				if !strings.Contains(strings.ToLower(out.String()), strings.ToLower(want)) {
					t.Errorf("the output lacks %q:\n%s", want, out.String())
				}
			}
			if strings.Contains(out.String(), "\x1b") {
				t.Error("the output has an unescaped control character from the report")
			}
			if got, err := readReport(f.out + ".json"); err != nil || got.Violations != r.Violations {
				t.Errorf("JSON report: error %v, want it readable with the run's violations", err)
			}
			if page, err := os.ReadFile(f.out + ".html"); err != nil || !bytes.HasSuffix(bytes.TrimSpace(page), []byte("</html>")) {
				t.Errorf("HTML report: error %v, want a complete page", err)
			}
		})
	}
}

func TestPublishPrintsTheSummaryEvenIfItCannotWriteFiles(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	f := &runFlags{out: filepath.Join(t.TempDir(), "no", "report")}
	err := f.publish(&system.System{Stdout: &out}, reporttest.Sample())
	if !errors.Is(err, os.ErrNotExist) || strings.Contains(out.String(), "report: ") || !strings.Contains(out.String(), "STAGE") {
		t.Errorf("publish = %v, want ErrNotExist, the summary and no file names:\n%s", err, out.String())
	}
}

// progressAtSecond returns one second of the sample's steady stage.
func progressAtSecond(second int) loadrun.Progress {
	r := reporttest.Sample()
	usage := r.Usage[second-1]
	return loadrun.Progress{Stage: "steady", Interval: r.Intervals[second-1], Usage: &usage, Left: time.Duration(15-second) * time.Second}
}

func sampleScenario() *scenario.Scenario { return &reporttest.Sample().Scenario }

func TestProgressIsRedrawnInPlaceOnATerminal(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	display := &progressDisplay{to: &out, scenario: sampleScenario(), inPlace: true}
	display.lastAt = 9 * time.Second
	display.observe(progressAtSecond(10))
	first := out.String()
	for _, want := range []string{
		"steady           [###############...............] 5s left", "offered 2,000/s  arrived 2,000/s  answered 1,990/s", "intended p50 1 ms  p99 10 ms    service p50 500 µs  p99 5 ms",
		"GRANTED 1,590, DUPLICATE 400", "0 failed  0 unstarted  0 violations", "server - cores, 95.4 MiB, 16,000 records",
	} {
		if !strings.Contains(first, want) {
			t.Errorf("the first frame lacks %q:\n%s", want, first)
		}
	}
	// ESC[2K clears a line, and ESC[6A moves the cursor up six lines.
	if strings.Contains(first, "A\x1b[2K") || strings.Count(first, "\x1b[2K") != 6 || strings.Contains(first, red) {
		t.Errorf("first frame = %q, want 6 cleared lines, no cursor movement and no color", first)
	}
	out.Reset()
	p := progressAtSecond(11)
	p.Violations = 3
	display.observe(p)
	second := out.String()
	if !strings.HasPrefix(second, wrapOff+"\x1b[6A"+lineClear) || !strings.HasSuffix(second, wrapOn) || !strings.Contains(second, "server 0.05 cores") || !strings.Contains(second, "3 violations") {
		t.Errorf("second frame = %q, want it drawn over the first with the new values", second)
	}
	if strings.Contains(second, red) {
		t.Error("the frame has colors although they are off")
	}
	out.Reset()
	display.colour = true
	p.Interval.At += time.Second
	display.observe(p)
	if !strings.Contains(out.String(), red+"3 violations"+plainText) || strings.Contains(out.String(), red+"0") {
		t.Errorf("frame = %q, want only the non-zero violations in red", out.String())
	}
}

func TestProgressIsOneLinePerSecondWithoutATerminal(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	display := newProgressDisplay(&system.System{Stderr: &out}, sampleScenario())
	for i := 1; i <= 3; i++ {
		p := progressAtSecond(i)
		if i == 3 { // the server restarted, which reset its CPU counter
			p.Step, p.Usage.CPU = 2, 0
		}
		display.observe(p)
	}
	lines := strings.Split(strings.TrimSuffix(out.String(), "\n"), "\n")
	if len(lines) != 3 || strings.Contains(out.String(), "\x1b") {
		t.Fatalf("output = %q, want 3 lines without escape sequences", out.String())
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
		t.Errorf("line after a server restart = %q, want unknown cores", lines[2])
	}
	p := progressAtSecond(4)
	p.Usage = nil
	display.observe(p)
	if strings.Contains(out.String()[len(strings.Join(lines, "\n")):], "server_") {
		t.Error("the line has server_ fields although the server's usage is unknown")
	}
}
