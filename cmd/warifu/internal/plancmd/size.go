package plancmd

import (
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server"
)

func newPlanSize(sys *system.System) *cobra.Command {
	m, backlog := &warifuv1.PlanSizeRequest{}, &warifuv1.PlanBacklog{}
	var out output.Flag
	var store string
	cmd := &cobra.Command{
		Use: "size", Short: "How many keys are remembered, and what they take", Args: cobra.NoArgs,
		Long: `Works out how many keys are remembered, what they take on disk, how large a filter
is and how fast a sweep has to be; and, with --in-per-second, what waits in a
queue that takes in more than it gives out. What a record takes is measured for
the embedded store and for PostgreSQL; -o json says how. The formulas are in
docs/retention.md.`,
	}
	out.Bind(cmd)
	f := cmd.Flags()
	f.Float64Var(&m.EventsPerSecond, "events-per-second", 0, "distinct events")
	f.Var(spanFlag{&m.Retention}, "retention", "how long keys are remembered")
	f.Var(spanFlag{&m.SweepGrace}, "sweep-grace", "how long expired records stay at least; default 1h")
	f.StringVar(&store, "store", "embedded", "embedded, postgresql or cockroachdb")
	f.Float64Var(&m.RecordBytes, "record-bytes", 0, "what a record takes, results left out; 0: what was measured for the store")
	f.Float64Var(&m.ResultBytes, "result-bytes", 0, "what results add on average")
	f.Uint32Var(&m.Replication, "replication", 0, "copies; 0: 1, and 3 for cockroachdb")
	f.Float64Var(&m.Overhead, "overhead", 0, "1-100; 0: 1.5")
	f.Float64Var(&m.FalsePositives, "false-positives", 0, "share of new keys that the filter takes for seen; 0: 0.01")
	f.Float64Var(&backlog.InPerSecond, "in-per-second", 0, "what a queue takes in")
	f.Float64Var(&backlog.OutPerSecond, "out-per-second", 0, "what it gives out")
	f.Var(spanFlag{&backlog.Duration}, "duration", "for how long it takes in more")
	f.Float64Var(&backlog.MessageBytes, "message-bytes", 0, "of one message that waits")
	_ = cmd.RegisterFlagCompletionFunc("store", cobra.FixedCompletions([]string{"embedded", "postgresql", "cockroachdb"}, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		value, known := warifuv1.PlanStore_value["PLAN_STORE_"+strings.ToUpper(store)]
		if m.Store = warifuv1.PlanStore(value); !known || value == 0 {
			return exit.Usagef("--store %q: it is one of embedded, postgresql, cockroachdb", store)
		}
		if f.Changed("in-per-second") || f.Changed("out-per-second") || f.Changed("duration") || f.Changed("message-bytes") {
			m.Backlog = backlog
		}
		return planned(sys, cmd, &out, func() (*warifuv1.PlanSizeResponse, error) { return server.PlanSize(m) }, tableOfSize)
	}
	return cmd
}

func tableOfSize(w io.Writer, res *warifuv1.PlanSizeResponse) {
	output.Row(w, "FIGURE", "VALUE", "", "WHY")
	for _, f := range res.GetFigures() {
		output.Row(w, f.GetName(), strings.TrimSpace(figure(f.GetValue())+" "+f.GetUnit()), scaled(f), f.GetWhy())
	}
	output.Row(w, "")
	for _, f := range res.GetFigures() {
		if f.GetName() == "record_bytes" {
			output.Row(w, "record_bytes: "+f.GetSource())
		}
	}
}

// figure is a number digit by digit, which %g would round.
func figure(v float64) string { return strconv.FormatFloat(v, 'f', -1, 64) }

// scaled is a size in bytes in the unit that disks are sold in, or nothing where
// that says no more.
func scaled(f *warifuv1.PlanFigure) string {
	v, n := f.GetValue(), 0
	units := []string{"B", "kB", "MB", "GB", "TB", "PB"}
	for ; v >= 1000 && n < len(units)-1; n++ {
		v /= 1000
	}
	if f.GetUnit() != "B" || n == 0 {
		return ""
	}
	return strconv.FormatFloat(v, 'g', 3, 64) + " " + units[n]
}
