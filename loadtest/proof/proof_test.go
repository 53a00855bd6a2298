// Package proof_test shows that plans come true: from runs at a quarter and half of
// the knee it predicts the throughput at the knee and the disk after a million
// events, and then goes there. Server and generator have a core each.
//
// `make proof` runs it whole; it wants a machine with nothing else to do. Otherwise
// it only shows that the whole way works.
package proof_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/testbinary"
	"github.com/warifu/warifu/loadtest/measured"
	"github.com/warifu/warifu/loadtest/process"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/retention/capacity"
)

// What a prediction may be off by.
const (
	throughputWithin = 0.15
	diskWithin       = 0.10
)

// whole is the long form.
var whole = os.Getenv("WARIFU_PROOF") != ""

// Cores of the two.
const (
	serverCore    = "0"
	generatorCore = "1"
)

func build(t *testing.T) string {
	t.Helper()
	if testing.Short() {
		t.Skip("integration tier: needs taskset and /proc")
	}
	testbinary.Track(t)
	program, err := testbinary.Build()
	if err != nil {
		t.Fatal(err)
	}
	return program
}

// pinned is a command on one core.
func pinned(ctx context.Context, core, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "taskset", append([]string{"-c", core, program}, args...)...)
	cmd.Env = []string{"GOMAXPROCS=1"}
	for _, entry := range os.Environ() {
		if !strings.HasPrefix(entry, "WARIFU_") { // settings of whoever runs this
			cmd.Env = append(cmd.Env, entry)
		}
	}
	process.DieTogether(cmd)
	return cmd
}

var listens = regexp.MustCompile(`listens on (\S+)`)

// serve starts a server that ends with the test.
func serve(t *testing.T, program, dir string) (url string) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	cmd := pinned(ctx, serverCore, program, "dev", "--listen", "127.0.0.1:0", "--data", dir)
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 10 * time.Second
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // it was interrupted
	})
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		if found := listens.FindStringSubmatch(lines.Text()); found != nil {
			go func() { // what it says besides is not read by anybody
				for lines.Scan() {
				}
			}()
			return found[1]
		}
	}
	t.Fatal("the server did not say where it listens")
	return ""
}

// load carries a scenario out and returns its report.
func load(t *testing.T, program, url, dir, name, yaml string) *report.Report {
	t.Helper()
	file, out := filepath.Join(t.TempDir(), name+".yaml"), filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := pinned(t.Context(), generatorCore, program, "loadtest", "run", file, "--url", url, "--api-key-file", filepath.Join(dir, "dev.key"), "--out", out, "--quiet")
	text, err := cmd.CombinedOutput()
	t.Logf("%s:\n%s", name, text)
	if err != nil {
		t.Fatal(err)
	}
	in, err := os.Open(out + ".json")
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close() //nolint:errcheck // it is only read
	r := &report.Report{}
	if err := json.NewDecoder(in).Decode(r); err != nil {
		t.Fatal(err)
	}
	return r
}

const stream = `
streams:
  - {name: batches, call: batch, batch_max: 200, senders: 4}
`

// targets returns a scenario's rule for keeping up and its thresholds. Only the long
// form has speed targets. The short form shares its cores with other tests, and one
// pause of 100 ms delays a tenth of a stage's answers.
func targets() (rule, thresholds string) {
	if whole {
		return "knee: {achieved: 0.95, p99: 1s}", `["violations == 0", "achieved >= 95%"]`
	}
	return "knee: {achieved: 0.01, p99: 1h}", `["violations == 0", "errors == 0"]`
}

func TestPlansComeTrue(t *testing.T) {
	if !whole {
		t.Parallel()
	}
	stage, step, ramp := 2*time.Second, time.Second, "{from: 200, to: 400, steps: 2, refine: 0}"
	if whole {
		// A shorter step passes on what the store may put off: its compactions.
		stage, step, ramp = 40*time.Second, 30*time.Second, "{from: 20000, to: 140000, steps: 7, refine: 2}"
	}
	rule, thresholds := targets()
	program, dir := build(t), t.TempDir()
	url := serve(t, program, dir)
	found := load(t, program, url, dir, "knee", fmt.Sprintf(`
name: knee
%s
stages:
  - {name: warm-up, for: %s, rate: 200, warm_up: true}
  - {name: ramp, for: %s, ramp: %s}
thresholds: ["violations == 0"]
`, stream+rule, step, step, ramp))
	if found.Knee == nil || found.Knee.Rate == 0 {
		t.Fatal("no knee was found")
	}
	knee := found.Knee.Rate
	t.Logf("knee %.0f/s, broke at %.0f/s: %s", knee, found.Knee.Broke, found.Knee.Why)
	if !whole {
		// A pause can make the measured knee so low that a quarter of it sends nothing.
		knee = 800
	}

	dir = t.TempDir() // a store that knows nothing yet
	url = serve(t, program, dir)
	low := load(t, program, url, dir, "low", fmt.Sprintf(`
name: low
%s
stages:
  - {name: warm-up, for: %s, rate: %.0f, warm_up: true, settle: %t}
  - {name: quarter, for: %s, rate: %.0f, settle: %t}
  - {name: half, for: %s, rate: %.0f, settle: %t}
thresholds: %s
`, stream+rule, stage/4, knee/4, whole, stage, knee/4, whole, stage, knee/2, whole, thresholds))
	m, err := measured.Of(low)
	if err != nil {
		t.Fatal(err)
	}
	for _, u := range low.Settled {
		t.Logf("settled: %.0f records, %.1f MB on disk, %.1f of it log", u.Records, u.Disk/1e6, u.Log/1e6)
	}
	predicted, err := capacity.Knee(m, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("predicted knee: %s\n%+v", predicted.Arithmetic(), predicted)
	if !whole {
		return
	}
	t.Logf("measured knee: %.0f/s; the prediction is off by %+.1f %%", knee, 100*(predicted.Rate/knee-1))
	if off := math.Abs(predicted.Rate/knee - 1); off > throughputWithin {
		t.Errorf("the knee is at %.0f/s, and %.0f/s was predicted: off by %.0f %%", knee, predicted.Rate, 100*off)
	}
	disk(t, program, url, dir, m, knee)
}

// generatorMost is cores of the generator for 20,000 claims a second in batches.
const generatorMost = 0.30

func TestGeneratorIsCheap(t *testing.T) {
	if !whole {
		t.Parallel()
	}
	rate, lasts := 500, time.Second
	if whole {
		rate, lasts = 20_000, 20*time.Second
	}
	_, thresholds := targets()
	program, dir := build(t), t.TempDir()
	url := serve(t, program, dir)
	r := load(t, program, url, dir, "cheap", fmt.Sprintf(`
name: cheap
streams:
  - {name: batches, call: batch, work: claim, linger: 8ms}
stages:
  - {name: warm-up, for: 1s, rate: %d, warm_up: true}
  - {name: claims, for: %s, rate: %d}
thresholds: %s
`, rate, lasts, rate, thresholds))
	s := &r.Stages[len(r.Stages)-1]
	cores := s.Costs.GeneratorCPU / s.Seconds
	t.Logf("%.3f cores at %.0f claims/s, in batches", cores, s.Achieved())
	if cores == 0 {
		t.Error("the generator's CPU time is not known")
	}
	if whole && cores > generatorMost {
		t.Errorf("the generator takes %.2f cores at %d claims/s, and %.2f is the most", cores, rate, generatorMost)
	}
}

// disk goes on to a million events and holds the disk against what was predicted.
func disk(t *testing.T, program, url, dir string, m *capacity.Measurement, knee float64) {
	t.Helper()
	if m.Growth == nil {
		t.Fatal("no growth was measured")
	}
	rate := knee * 0.7
	rule, _ := targets()
	fill := load(t, program, url, dir, "fill", fmt.Sprintf(`
name: fill
%s
stages:
  - {name: fill, for: %.0fs, rate: %.0f, settle: true}
thresholds: ["violations == 0"]
`, stream+rule, math.Ceil(max(1, 1_000_000-m.RecordsMost)/rate)+1, rate))
	if len(fill.Settled) == 0 {
		t.Fatal("the server did not settle")
	}
	last := fill.Settled[len(fill.Settled)-1]
	if last.Records < 1_000_000 {
		t.Fatalf("only %.0f records are stored", last.Records)
	}
	predicted, err := m.Growth.At(int64(last.Records), 0)
	if err != nil {
		t.Fatal(err)
	}
	// The log, which does not grow with the records, is one file or two of 64 MiB when it
	// is looked at: more than a tenth of what a million records take. It is told apart.
	took := last.Disk - last.Log
	off := predicted.Bytes/took - 1
	t.Logf("disk at %.0f records: %.1f MB beside a log of %.1f MB; predicted %.1f MB beside a log of at most %.1f MB, from %.0f records: %+.1f %%",
		last.Records, took/1e6, last.Log/1e6, predicted.Bytes/1e6, m.LogMost/1e6, m.RecordsMost, 100*off)
	if math.Abs(off) > diskWithin {
		t.Errorf("the disk takes %.0f bytes, and %.0f were predicted: off by %+.0f %%", took, predicted.Bytes, 100*off)
	}
}
