// Package proof_test checks the capacity model's predictions against loads that it was not fitted to.
// A machine's speed drifts, so the steps that calibrate and those that check are short and alternate.
//
// `make proof` runs the long form, which needs an idle machine with two cores. If WARIFU_PROOF_REPORTS
// names a directory, the raw reports are saved there. The short form only shows that the steps work.
//
// The long form takes four to five minutes. PROOF='-run Fleet' or PROOF='-run Knee' selects a part.
//
//   - Server and database CPU are fitted to shortened stages of the calibrate scenario, and must predict
//     fleets at other rates within 25 %.
//   - The knee is fitted to bursts of full batches that average a quarter and a half of it, and must
//     predict the throughput of an overloaded server within 15 %.
//   - Disk use is fitted to the sizes after two compactions, and must predict the third within 10 %.
package proof_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/loadtest/process"
	"github.com/warifu/warifu/loadtest/report"
)

// The largest relative error of each prediction.
const (
	throughputTolerance = 0.15
	diskTolerance       = 0.10
	cpuTolerance        = 0.25
)

var longForm = os.Getenv("WARIFU_PROOF") != ""

// The server and the load generator are pinned to separate cores.
const (
	serverCore    = "0"
	generatorCore = "1"
)

func buildOrSkip(t *testing.T) string {
	t.Helper()
	if testing.Short() {
		t.Skip("integration tier: needs taskset and /proc")
	}
	return testbinary.Path(t)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// server has an embedded store and one core.
type server struct {
	*process.Process
	url, keyFile string
}

var listens = regexp.MustCompile(`listens on (\S+)\s`)

// serve starts a server that ends with the test.
func serve(t *testing.T, program string) *server {
	t.Helper()
	dir := t.TempDir()
	p, err := process.Start(context.WithoutCancel(t.Context()), "server", dir, subprocess.Environ("GOMAXPROCS=1"),
		"taskset", "-c", serverCore, program, "dev", "--listen", "127.0.0.1:0", "--data", dir)
	must(t, err)
	t.Cleanup(func() { must(t, p.Kill()) })
	line, err := p.AwaitOutput(t.Context(), "to print its address", func(output []byte) string { return string(listens.Find(output)) })
	must(t, err)
	return &server{Process: p, url: listens.FindStringSubmatch(line)[1], keyFile: filepath.Join(dir, "dev.key")}
}

// runScenario runs a scenario with the given `warifu loadtest run` command and returns its report.
func runScenario(t *testing.T, yaml string, command ...string) *report.Report {
	t.Helper()
	out := filepath.Join(t.TempDir(), "load")
	must(t, os.WriteFile(out+".yaml", []byte(yaml), 0o600))
	cmd := exec.CommandContext(t.Context(), command[0], slices.Concat(command[1:], []string{out + ".yaml", "--out", out, "--quiet"})...)
	cmd.Env = subprocess.Environ()
	process.DieTogether(cmd)
	if text, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	text, err := os.ReadFile(out + ".json")
	must(t, err)
	r, err := report.Read(bytes.NewReader(text))
	must(t, err)
	return r
}

func saveReport(t *testing.T, name string, r *report.Report) {
	t.Helper()
	if dir := os.Getenv("WARIFU_PROOF_REPORTS"); dir != "" {
		text, err := json.Marshal(r)
		must(t, err)
		must(t, os.MkdirAll(dir, 0o750))
		must(t, os.WriteFile(filepath.Join(dir, name+".json"), text, 0o600))
	}
}

// checkPrediction logs a prediction's error. The long form fails if it exceeds the limit.
func checkPrediction(t *testing.T, what string, predicted, measured, limit float64) {
	t.Helper()
	off := predicted/measured - 1
	t.Logf("%s: predicted %.5g, measured %.5g: %+.1f %%", what, predicted, measured, 100*off)
	if !(predicted > 0) || longForm && !(math.Abs(off) <= limit) {
		t.Errorf("%s: predicted %.5g, want within %.0f %% of %.5g", what, predicted, 100*limit, measured)
	}
}

// generatorCoresMax is the generator's CPU budget for 20,000 claims a second in batches.
const generatorCoresMax = 0.30

func TestGeneratorStaysWithinItsCPUBudget(t *testing.T) {
	if !longForm {
		t.Parallel()
	}
	rate, duration, threshold := 500, time.Second, "errors == 0"
	if longForm {
		rate, duration, threshold = 20_000, 10*time.Second, "achieved >= 95%"
	}
	program := buildOrSkip(t)
	target := serve(t, program)
	r := runScenario(t, fmt.Sprintf(`
name: cheap
streams:
  - {name: batches, call: batch, work: claim, linger: 8ms}
stages:
  - {name: warm-up, for: 1s, rate: %d, warm_up: true}
  - {name: claims, for: %s, rate: %d}
thresholds: ["violations == 0", %q]
`, rate, duration, rate, threshold), "taskset", "-c", generatorCore, program, "loadtest", "run", "--url", target.url, "--api-key-file", target.keyFile)
	s := &r.Stages[len(r.Stages)-1]
	cores := s.Costs.GeneratorCPU / s.Seconds
	t.Logf("%.3f cores at %.0f claims/s, in batches", cores, s.Achieved())
	if cores == 0 {
		t.Error("the report has no CPU time for the generator")
	}
	if longForm && cores > generatorCoresMax {
		t.Errorf("the generator used %.2f cores at %d claims/s, want at most %.2f", cores, rate, generatorCoresMax)
	}
}
