package plancmd

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/loadcmd"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/loadtest/measured"
	"github.com/warifu/warifu/retention/capacity"
	"github.com/warifu/warifu/retention/size"
)

// capacityFlags are those of 'warifu plan capacity'.
type capacityFlags struct {
	from       string
	out        string
	demand     capacity.Demand
	window     time.Duration
	duplicates float64
	result     float64
	spare      int
	databaseUS float64
}

// outputMarkdown is for meetings.
const outputMarkdown = "markdown"

func newPlanCapacity(sys *system.System) *cobra.Command {
	var f capacityFlags
	cmd := &cobra.Command{
		Use: "capacity", Short: "What to buy for a load, from what a load test measured", Args: cobra.NoArgs,
		Long: `Works out servers, memory, disk, IOPS, connections, sweep rate and filter for a
peak, from the report of 'warifu loadtest run' (loadtest/scenarios/calibrate.yaml
is made for it), the retention formulas (docs/retention.md), and the ratios that
CockroachDB's makers publish. Every figure has its arithmetic beside it, and says
whether it was measured or is extrapolated.

A peak is claims a second, duplicates included. Completions come with them.`,
		Example: `  warifu plan capacity --from report.json --peak 20000 --peak-factor 4 --retention 14d
  warifu plan capacity --from report.json --peak 20000 --window 7d --store cockroachdb -o markdown`,
	}
	flags := cmd.Flags()
	flags.StringVar(&f.from, "from", "", "the report of a load test (JSON)")
	flags.StringVarP(&f.out, "output", "o", output.Table, "table, json, yaml or markdown")
	flags.Float64Var(&f.demand.Peak, "peak", 0, "claims a second at the busiest moment")
	flags.Float64Var(&f.demand.PeakFactor, "peak-factor", 0, "peak ÷ average; 0: 3")
	flags.Float64Var(&f.duplicates, "duplicates", 0, "share of claims that are redeliveries, 0-1; default: as measured")
	flags.Var(daysFlag{&f.demand.Retention}, "retention", "how long events are remembered")
	flags.Var(daysFlag{&f.window}, "window", "the redelivery window, in the place of --retention: twice as long")
	flags.Var(daysFlag{&f.demand.SweepGrace}, "sweep-grace", "how long expired records stay at least; default 1h")
	flags.Float64Var(&f.result, "result-bytes", 0, "of a stored result on average; default: as measured")
	flags.StringVar(&f.demand.Store, "store", "", "embedded, postgresql or cockroachdb; default: the load test's")
	flags.Float64Var(&f.demand.RecordBytes, "record-bytes", 0, "what a record takes without its result; 0: as measured")
	flags.IntVar(&f.demand.Copies, "copies", 0, "that the store keeps; 0: 1, and 3 for cockroachdb")
	flags.Float64Var(&f.demand.Overhead, "overhead", 0, "1-100: what is not compacted yet; 0: 1.5")
	flags.Float64Var(&f.demand.FalsePositives, "false-positives", 0, "share of new keys that the filter takes for seen; 0: 0.01")
	flags.Float64Var(&f.demand.VCPUsPerReplica, "vcpus-per-replica", 0, "the size of a server; 0: 4")
	flags.Float64Var(&f.demand.Utilisation, "utilisation", 0, "how busy cores may be at peak; 0: 0.6")
	flags.IntVar(&f.spare, "spare", 0, "servers that may be gone at peak; default 1, and 0 for embedded")
	flags.Float64Var(&f.databaseUS, "database-cpu", 0, "µs of the database's CPU for a claim; 0: as measured")
	flags.Var(daysFlag{&f.demand.TripTime}, "trip-time", "how long a call of the database takes where it will run; 0: as measured")
	flags.IntVar(&f.demand.VCPUsPerNode, "vcpus-per-node", 0, "the size of a node of the database; 0: 8")
	_ = cmd.RegisterFlagCompletionFunc("store", cobra.FixedCompletions([]string{capacity.StoreEmbedded, capacity.StorePostgreSQL, capacity.StoreCockroachDB}, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions([]string{output.Table, output.JSON, output.YAML, outputMarkdown}, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return f.run(sys, cmd) }
	return cmd
}

// windowFactor is how many windows are remembered where no retention is given.
const windowFactor = 2

func (f *capacityFlags) run(sys *system.System, cmd *cobra.Command) error {
	out := output.Flag{Format: f.out}
	if f.out != outputMarkdown {
		if err := out.Validate(); err != nil {
			return exit.Usagef("--output %q: it is one of table, json, yaml, markdown", f.out)
		}
	}
	if f.from == "" {
		return exit.Usagef("--from is missing: the report of `warifu loadtest run`, JSON")
	}
	f.take(cmd)
	r, err := loadcmd.ReadWholeReport(f.from)
	if err != nil {
		return err
	}
	m, err := measured.Of(r)
	if err != nil {
		return exit.With(exit.Usage, fmt.Errorf("%s: %w", f.from, err))
	}
	plan, err := capacity.Of(f.demand, m)
	if err != nil {
		return refusedPlan(cmd, err)
	}
	if f.out == outputMarkdown {
		return plan.Markdown(sys.Stdout)
	}
	return out.Write(sys.Stdout, plan, func(w io.Writer) { tableOfCapacity(w, plan) })
}

// take has what was given, and not what was left out.
func (f *capacityFlags) take(cmd *cobra.Command) {
	given := cmd.Flags().Changed
	if given("duplicates") {
		f.demand.Duplicates = &f.duplicates
	}
	if given("result-bytes") {
		f.demand.ResultBytes = &f.result
	}
	if given("spare") {
		f.demand.Spare = &f.spare
	}
	if f.demand.Retention == 0 {
		f.demand.Retention = windowFactor * f.window
	}
	f.demand.DatabaseCPU = f.databaseUS / 1e6
}

// refusedPlan names flags in the place of settings.
func refusedPlan(cmd *cobra.Command, err error) error {
	var lines []string
	for _, one := range unjoined(err) {
		if setting, ok := errors.AsType[*size.SettingError](one); ok {
			lines = append(lines, flagOf(cmd, setting.Setting)+": "+setting.Why)
		} else {
			lines = append(lines, one.Error())
		}
	}
	return exit.Usagef("%s", strings.Join(lines, "\n  "))
}

// unjoined takes errors.Join apart.
func unjoined(err error) []error {
	if many, ok := err.(interface{ Unwrap() []error }); ok {
		return many.Unwrap()
	}
	return []error{err}
}

func tableOfCapacity(w io.Writer, p *capacity.Plan) {
	output.Row(w, "BUY", "")
	for _, line := range p.Summary() {
		output.Row(w, line[0], line[1])
	}
	for _, s := range p.Sections {
		output.Row(w, "")
		output.Row(w, strings.ToUpper(s.Name), "VALUE", "BASIS", "HOW")
		for _, f := range s.Figures {
			output.Row(w, f.Name, capacity.Amount(f.Value, string(f.Unit)), string(f.Basis), output.Plain(f.Why))
		}
	}
	if len(p.Warnings) > 0 {
		output.Row(w, "")
		output.Row(w, "MIND")
		for _, text := range p.Warnings {
			output.Row(w, output.Plain(text))
		}
	}
	output.Row(w, "")
	output.Row(w, "measured: "+output.Plain(p.From.About))
}

// daysFlag is a duration with days: 14d, 36h.
type daysFlag struct{ to *time.Duration }

func (f daysFlag) Set(text string) error {
	d, err := cmdline.ParseDuration(text)
	if err != nil {
		return err
	}
	*f.to = d
	return nil
}

func (f daysFlag) String() string {
	if f.to == nil || *f.to == 0 {
		return ""
	}
	return f.to.String()
}

func (daysFlag) Type() string { return "duration" }
