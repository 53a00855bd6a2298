package loadcmd

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	loadreport "github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/report/reporttest"
)

// execute runs a subcommand in process and returns its exit code.
func execute(command func(*system.System) *cobra.Command, stdout, stderr io.Writer, args []string) int {
	cmd := command(&system.System{Stdout: stdout, Stderr: stderr, Now: time.Now})
	cmd.SetArgs(args)
	cmd.SilenceUsage, cmd.SilenceErrors = true, true
	return exit.Report(stderr, cmd.Name(), cmd.Execute())
}

func runCompare(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = execute(newLoadtestCompare, &out, &errs, args)
	return code, out.String(), errs.String()
}

// saveSampleReport writes the sample report, edited by change, and returns its path.
func saveSampleReport(t *testing.T, change func(*loadreport.Report)) string {
	t.Helper()
	r := reporttest.Sample()
	change(r)
	name := filepath.Join(t.TempDir(), "report.json")
	if err := writeReport(name, r.Write); err != nil {
		t.Fatal(err)
	}
	return name
}

// The sample report has the stages warm-up, steady, ramp 1 and ramp 2. In steady, a claim takes 25 µs of
// server CPU. The costlier report takes 50% more, has another commit, and renames ramp 1.
func TestCompareShowsChangesAndFailsAboveTheLimit(t *testing.T) {
	t.Parallel()
	baseline := saveSampleReport(t, func(*loadreport.Report) {})
	costlier := saveSampleReport(t, func(r *loadreport.Report) {
		r.Stages[1].Costs.ServerCPU *= 1.5
		r.Generator.Commit, r.Stages[2].Name = "f00d\x1b[2J", "other"
	})
	notJSON := filepath.Join(t.TempDir(), "text.json")
	if err := os.WriteFile(notJSON, []byte("no report"), 0o600); err != nil {
		t.Fatal(err)
	}
	newerVersion := filepath.Join(t.TempDir(), "later.json")
	if err := os.WriteFile(newerVersion, []byte(`{"version": 99}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name       string
		args       []string
		code       int // 1 is a regression, and 2 a usage error
		wantOutput []string
	}{
		{"identical reports", []string{baseline, baseline, "--fail-above", "1%"}, 0, []string{"steady", "intended_p99", "+0 %", "same", "violations: 0 in A, 0 in B", "Results vary between runs"}},
		{"costlier", []string{baseline, costlier}, 0, []string{"server_cpu_us", "25 µs", "37.5 µs", "+50 %", "worse", "commit:", `\x1b`, "only in A: ramp 1", "only in B: other 1"}},
		{"costlier than --fail-above", []string{baseline, costlier, "--fail-above", "20%"}, 1, []string{"worse by more than 20%", "steady: server_cpu_us 25 µs → 37.5 µs (+50 %)"}},
		{"costlier but within --fail-above", []string{baseline, costlier, "--fail-above", "0.6"}, 0, []string{"+50 %"}},
		{"within the tolerance", []string{baseline, costlier, "--tolerance", "60%"}, 0, []string{"+50 %   same"}},
		{"cheaper", []string{costlier, baseline, "--fail-above", "20%"}, 0, []string{"better"}},
		{"no such file", []string{baseline, baseline + "x"}, 2, []string{"no such file"}},
		{"not a report", []string{baseline, notJSON}, 2, []string{"text.json", "not a valid load test report"}},
		{"newer report version", []string{newerVersion, baseline}, 2, []string{"later.json", "version 99, not 1"}},
		{"invalid --fail-above", []string{baseline, baseline, "--fail-above", "lots"}, 2, []string{"--fail-above", "20% or 0.2"}},
		{"invalid --tolerance", []string{baseline, baseline, "--tolerance", "NaN"}, 2, []string{"--tolerance"}},
		{"unsupported output format", []string{baseline, baseline, "-o", "html"}, 2, []string{"--output"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			code, stdout, stderr := runCompare(t, c.args...)
			if code != c.code {
				t.Fatalf("exit code %d, want %d: %s", code, c.code, stderr)
			}
			for _, want := range c.wantOutput {
				if !strings.Contains(stdout+stderr, want) {
					t.Errorf("the output lacks %q:\n%s%s", want, stdout, stderr)
				}
			}
			if strings.Contains(stdout, "\x1b") {
				t.Error("stdout has an unescaped control character from the report")
			}
		})
	}
}

func TestCompareHasJSONAndYAMLOutput(t *testing.T) {
	t.Parallel()
	a := saveSampleReport(t, func(*loadreport.Report) {})
	_, stdout, _ := runCompare(t, a, a, "-o", "json")
	var c loadreport.Comparison
	if err := json.Unmarshal([]byte(stdout), &c); err != nil || len(c.Stages) != 4 || c.Stages[1].Changes[0].Trend != loadreport.TrendSame {
		t.Errorf("JSON error %v, comparison %+v; want 4 unchanged stages", err, c)
	}
	if _, stdout, _ = runCompare(t, a, a, "-o", "yaml"); !strings.Contains(stdout, "quantity: server_cpu_us") {
		t.Errorf("YAML output lacks server_cpu_us: %s", stdout)
	}
}
