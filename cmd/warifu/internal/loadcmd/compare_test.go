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

func compared(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = execute(newLoadtestCompare, &out, &errs, args)
	return code, out.String(), errs.String()
}

// saved writes the sample, changed, into a file.
func saved(t *testing.T, change func(*loadreport.Report)) string {
	t.Helper()
	r := reporttest.Sample()
	change(r)
	name := filepath.Join(t.TempDir(), "report.json")
	if err := writeReport(name, r.Write); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestLoadtestCompare(t *testing.T) {
	t.Parallel()
	a := saved(t, func(*loadreport.Report) {})
	dear := saved(t, func(r *loadreport.Report) {
		r.Stages[1].Costs.ServerCPU *= 1.5
		r.Generator.Commit, r.Stages[2].Name = "f00d\x1b[2J", "other"
	})
	text := filepath.Join(t.TempDir(), "text.json")
	if err := os.WriteFile(text, []byte("no report"), 0o600); err != nil {
		t.Fatal(err)
	}
	later := filepath.Join(t.TempDir(), "later.json")
	if err := os.WriteFile(later, []byte(`{"version": 99}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name string
		args []string
		code int
		says []string
	}{
		{"the same", []string{a, a, "--fail-above", "1%"}, 0, []string{"steady", "intended_p99", "+0 %", "same", "violations: 0 in A, 0 in B", "Results vary between runs"}},
		{"dearer", []string{a, dear}, 0, []string{"server_cpu_us", "25 µs", "37.5 µs", "+50 %", "worse", "commit:", `\x1b`, "only in A: ramp 1", "only in B: other 1"}},
		{"dearer than is allowed", []string{a, dear, "--fail-above", "20%"}, 1, []string{"worse by more than 20%", "steady: server_cpu_us 25 µs → 37.5 µs (+50 %)"}},
		{"as dear as is allowed", []string{a, dear, "--fail-above", "0.6"}, 0, []string{"+50 %"}},
		{"within the tolerance", []string{a, dear, "--tolerance", "60%"}, 0, []string{"+50 %   same"}},
		{"cheaper", []string{dear, a, "--fail-above", "20%"}, 0, []string{"better"}},
		{"no such file", []string{a, a + "x"}, 2, []string{"no such file"}},
		{"no report", []string{a, text}, 2, []string{"text.json", "not a valid load test report"}},
		{"of a later version", []string{later, a}, 2, []string{"later.json", "version 99, not 1"}},
		{"no share", []string{a, a, "--fail-above", "lots"}, 2, []string{"--fail-above", "20% or 0.2"}},
		{"no number", []string{a, a, "--tolerance", "NaN"}, 2, []string{"--tolerance"}},
		{"another output", []string{a, a, "-o", "html"}, 2, []string{"--output"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			code, stdout, stderr := compared(t, c.args...)
			if code != c.code {
				t.Fatalf("exit code %d, want %d: %s", code, c.code, stderr)
			}
			for _, want := range c.says {
				if !strings.Contains(stdout+stderr, want) {
					t.Errorf("it does not say %q:\n%s%s", want, stdout, stderr)
				}
			}
			if strings.Contains(stdout, "\x1b") {
				t.Error("a report's text reaches the terminal as it is")
			}
		})
	}
}

func TestLoadtestCompareForPrograms(t *testing.T) {
	t.Parallel()
	a := saved(t, func(*loadreport.Report) {})
	_, stdout, _ := compared(t, a, a, "-o", "json")
	var c loadreport.Comparison
	if err := json.Unmarshal([]byte(stdout), &c); err != nil || len(c.Stages) != 4 || c.Stages[1].Changes[0].Trend != loadreport.TrendSame {
		t.Errorf("%v: %+v", err, c)
	}
	if _, stdout, _ = compared(t, a, a, "-o", "yaml"); !strings.Contains(stdout, "quantity: server_cpu_us") {
		t.Errorf("YAML is %s", stdout)
	}
}
