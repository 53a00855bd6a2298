package loadcmd

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	loadreport "github.com/warifu/warifu/loadtest/report"
)

// compareFlags are those of 'warifu loadtest compare'.
type compareFlags struct {
	out       output.Flag
	tolerance string
	failAbove string
}

func newLoadtestCompare(sys *system.System) *cobra.Command {
	var f compareFlags
	cmd := &cobra.Command{
		Use: "compare A.json B.json", Short: "What changed from one load test to another", Args: cobra.ExactArgs(2),
		Long: `Holds two reports of 'warifu loadtest run' against each other, stage by stage.
What differs between the runs themselves is named first: figures of another
machine or scenario say nothing about a build.

With --fail-above it is exit code 1 when a stage of B achieves less than that of
A, takes longer (intended p50) or costs the server more CPU for a claim, by more
than that share, or when the knee is that much lower. Steps that were offered
other rates are not held against each other.`,
		Example: `  warifu loadtest compare before.json after.json
  warifu loadtest compare main.json branch.json --fail-above 20%`,
	}
	f.out.Bind(cmd)
	cmd.Flags().StringVar(&f.tolerance, "tolerance", "10%", "the change that is taken for the same")
	cmd.Flags().StringVar(&f.failAbove, "fail-above", "", "the change for the worse that is exit code 1; default: none")
	cmd.RunE = func(_ *cobra.Command, args []string) error { return f.run(sys, args[0], args[1]) }
	return cmd
}

func (f *compareFlags) run(sys *system.System, fileA, fileB string) error {
	if err := f.out.Validate(); err != nil {
		return err
	}
	tolerance, err := percent("--tolerance", f.tolerance)
	if err != nil {
		return err
	}
	limit := math.Inf(1)
	if f.failAbove != "" {
		if limit, err = percent("--fail-above", f.failAbove); err != nil {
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

// percent reads 20% or 0.2.
func percent(flag, text string) (float64, error) {
	number, whole := strings.CutSuffix(text, "%")
	v, err := strconv.ParseFloat(number, 64)
	if whole {
		v /= 100
	}
	if err != nil || !(v >= 0 && v <= 10) {
		return 0, exit.Usagef("%s %q: it is a share, like 20%% or 0.2", flag, text)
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
	output.Row(w, fmt.Sprintf("broken promises: %d and %d", c.Violations[0], c.Violations[1]))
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
