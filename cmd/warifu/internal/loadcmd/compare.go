package loadcmd

import (
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
	loadreport "github.com/warifu/warifu/loadtest/report"
)

type compareFlags struct {
	out       output.Flag
	tolerance string
	failAbove string
}

func newLoadtestCompare(sys *system.System) *cobra.Command {
	var f compareFlags
	cmd := &cobra.Command{
		Use: "compare A.json B.json", Short: "Compare two load test reports", Args: cobra.ExactArgs(2),
		Long: `Compares two reports from 'warifu loadtest run', stage by stage. Differences in
the setup, such as the machine or the scenario, are listed first because they can
explain a change that the build did not cause.

With --fail-above, the exit code is 1 if B is worse than A by more than that
percentage. The check covers each stage's achieved rate, intended p50 latency and
server CPU per claim, and the knee (the highest rate that the server sustained).
It skips warm-up stages and stages whose offered rates differ. A knee that B did
not reach is a lower bound, and never counts as a regression.`,
		Example: `  warifu loadtest compare before.json after.json
  warifu loadtest compare main.json branch.json --fail-above 20%`,
	}
	f.out.Bind(cmd)
	cmd.Flags().StringVar(&f.tolerance, "tolerance", "10%", `largest change that is reported as "same"`)
	cmd.Flags().StringVar(&f.failAbove, "fail-above", "", "exit with code 1 on a regression larger than this, such as 20% (default: no limit)")
	cmd.RunE = func(_ *cobra.Command, args []string) error { return f.run(sys, args[0], args[1]) }
	return cmd
}

func (f *compareFlags) run(sys *system.System, fileA, fileB string) error {
	if err := f.out.Validate(); err != nil {
		return err
	}
	tolerance, err := parsePercent("--tolerance", f.tolerance)
	if err != nil {
		return err
	}
	limit := math.Inf(1)
	if f.failAbove != "" {
		if limit, err = parsePercent("--fail-above", f.failAbove); err != nil {
			return err
		}
	}
	a, err := ReadWholeReport(fileA)
	if err != nil {
		return err
	}
	b, err := ReadWholeReport(fileB)
	if err != nil {
		return err
	}
	c := loadreport.Compare(a, b, tolerance)
	if err := f.out.Write(sys.Stdout, c, func(w io.Writer) { tableOfComparison(w, c) }); err != nil {
		return err
	}
	if worse := c.Regressions(limit); f.failAbove != "" && len(worse) > 0 {
		return fmt.Errorf("worse by more than %s:\n  %s", f.failAbove, plainLines(worse))
	}
	return nil
}

// parsePercent accepts "20%" or "0.2", and returns a fraction.
func parsePercent(flag, text string) (float64, error) {
	number, isPercent := strings.CutSuffix(text, "%")
	v, err := input.Float(number)
	if isPercent {
		v /= 100
	}
	if err != nil || !(v >= 0 && v <= 10) {
		return 0, exit.Usagef("%s %q: must be a percentage or a fraction from 0 to 1000%%, such as 20%% or 0.2", flag, text)
	}
	return v, nil
}

func plainLines(lines []string) string {
	safe := make([]string, len(lines))
	for i := range lines {
		safe[i] = output.Plain(lines[i])
	}
	return strings.Join(safe, "\n  ")
}

func tableOfComparison(w io.Writer, c *loadreport.Comparison) {
	if len(c.Differences) > 0 {
		output.Row(w, "THE RUNS DIFFER")
		for _, text := range c.Differences {
			output.Row(w, output.Plain(text))
		}
		output.Row(w, "")
	}
	output.Row(w, "STAGE", "", "A", "B", "CHANGE", "", "")
	for i := range c.Stages {
		s := &c.Stages[i]
		name := s.Title()
		if s.WarmUp {
			name += " (warm-up)"
		}
		for j := range s.Changes {
			changeRow(w, name, &s.Changes[j])
			name = ""
		}
	}
	if c.Knee != nil {
		changeRow(w, "knee", c.Knee)
	}
	thresholdRows(w, c)
	output.Row(w, "")
	output.Row(w, fmt.Sprintf("guarantee violations: %d in A, %d in B", c.Violations[0], c.Violations[1]))
	for side, names := range [][]string{c.OnlyA, c.OnlyB} {
		if len(names) > 0 {
			output.Row(w, fmt.Sprintf("only in %c: %s", 'A'+side, output.Plain(strings.Join(names, ", "))))
		}
	}
	for _, text := range c.Notes {
		output.Row(w, text)
	}
}

func changeRow(w io.Writer, name string, c *loadreport.Change) {
	a, b := c.Amounts()
	output.Row(w, output.Plain(name), string(c.Quantity), a, b, c.Percent(), string(c.Trend), output.Plain(c.Noise))
}

func thresholdRows(w io.Writer, c *loadreport.Comparison) {
	if len(c.Thresholds) > 0 {
		output.Row(w, "")
		output.Row(w, "THRESHOLD", "", "A", "B")
	}
	held := func(v *bool) string {
		switch {
		case v == nil:
			return "-"
		case *v:
			return "pass"
		}
		return "MISSED"
	}
	for i := range c.Thresholds {
		t := &c.Thresholds[i]
		output.Row(w, output.Plain(t.Text), "", held(t.A), held(t.B))
	}
}
