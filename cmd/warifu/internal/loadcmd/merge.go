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
	var f runFlags
	cmd := &cobra.Command{
		Use: "merge A.json B.json …", Short: "Merge the reports of a multi-process load test", Args: cobra.RangeArgs(2, loadreport.ProcessesMax),
		Long: `Merges the reports of all processes of one run ('warifu loadtest run --of') and
checks the result against the scenario's thresholds. Server metrics come from
process 0. The exit code is 1 if a guarantee was violated, a threshold was missed
or the run was interrupted.

Pass exactly one report per process. The reports must have the same scenario, run
ID, seed and Warifu version. Scenarios with a ramp cannot be merged.`,
		Example: `  warifu loadtest merge a.json b.json --out merged`,
	}
	cmd.Flags().StringVar(&f.out, "out", "report", "path of the report files, without .html or .json")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		merged, err := mergeFiles(args)
		if err != nil {
			return err
		}
		return f.publish(sys, merged)
	}
	return cmd
}

// mergeFiles merges per-process reports and evaluates the thresholds on the result.
func mergeFiles(files []string) (*loadreport.Report, error) {
	parts := make([]*loadreport.Report, len(files))
	for i, file := range files {
		r, err := readReport(file)
		if err != nil {
			return nil, err
		}
		parts[i] = r
	}
	merged, err := loadreport.Merge(parts)
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("%w; nothing was written", err))
	}
	loadrun.Judge(merged)
	return merged, nil
}
