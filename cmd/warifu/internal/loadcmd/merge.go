package loadcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	loadreport "github.com/warifu/warifu/loadtest/report"
	loadrun "github.com/warifu/warifu/loadtest/run"
)

func newLoadtestMerge(sys *system.System) *cobra.Command {
	var f loadFlags
	cmd := &cobra.Command{
		Use: "merge A.json B.json …", Short: "Make one report of those of several processes", Args: cobra.RangeArgs(2, loadreport.ProcessesMax),
		Long: `Merges the reports of all processes of one run ('warifu loadtest run --of'), and
judges the whole by the scenario's thresholds. What is known of the server is what
process 0 has read. A broken promise or a missed threshold is exit code 1.

Refused are reports of other scenarios, runs, seeds or versions, two of the same
process, fewer than there were processes, and ramps.`,
		Example: `  warifu loadtest merge a.json b.json --out merged`,
	}
	cmd.Flags().StringVar(&f.out, "out", "report", "the report's files, without .html and .json")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		m, err := mergeFiles(args)
		if err != nil {
			return err
		}
		return f.publish(sys, m)
	}
	return cmd
}

// mergeFiles reads the parts of a run and judges the whole.
func mergeFiles(files []string) (*loadreport.Report, error) {
	parts := make([]*loadreport.Report, len(files))
	for i, file := range files {
		r, err := readReport(file)
		if err != nil {
			return nil, err
		}
		parts[i] = r
	}
	m, err := loadreport.Merge(parts)
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("%w; nothing was written", err))
	}
	loadrun.Judge(m)
	return m, nil
}
