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
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/server"
)

func newPlanSize(sys *system.System) *cobra.Command {
	m, backlog := &warifuv1.PlanSizeRequest{}, &warifuv1.PlanBacklog{}
	var out output.Flag
	var store string
	cmd := &cobra.Command{
		Use: "size", Short: "Estimate the number of stored keys and the space they need", Args: cobra.NoArgs,
		Long: `Estimate the number of stored keys, their disk space, the size of the Bloom filter
and the required sweep rate. With --in-per-second, also estimate the backlog of a
queue that fills faster than it drains.

The default record size was measured on the embedded store and on PostgreSQL.
CockroachDB uses the PostgreSQL figure. The formulas are in docs/operate/retention.md.`,
		Example: `  warifu plan size --events-per-second 1000 --retention 36d --store postgresql
  warifu plan size --in-per-second 1200 --out-per-second 1000 --duration 10m --message-bytes 1024`,
	}
	out.Bind(cmd)
	f := cmd.Flags()
	f.Float64Var(&m.EventsPerSecond, "events-per-second", 0, "distinct events per second")
	f.Var(durationFlag{&m.Retention}, "retention", "how long records are kept")
	f.Var(durationFlag{&m.SweepGrace}, "sweep-grace", "minimum time that expired records are kept before deletion (default 1h)")
	f.StringVar(&store, "store", "embedded", "store to plan for: embedded, postgresql or cockroachdb")
	f.Float64Var(&m.RecordBytes, "record-bytes", 0, "size of a record without its result, in bytes (default: the store's reference size)")
	f.Float64Var(&m.ResultBytes, "result-bytes", 0, "average size of a stored result in bytes")
	f.Uint32Var(&m.Replication, "replication", 0, "number of copies that the store keeps (default 1, or 3 for cockroachdb)")
	f.Float64Var(&m.Overhead, "overhead", 0, "disk multiplier for data that is not yet compacted, 1-100 (default 1.5)")
	f.Float64Var(&m.FalsePositives, "false-positives", 0, "false positive rate of the Bloom filter (default 0.01)")
	f.Float64Var(&backlog.InPerSecond, "in-per-second", 0, "backlog estimate: messages that enter the queue per second")
	f.Float64Var(&backlog.OutPerSecond, "out-per-second", 0, "backlog estimate: messages that leave the queue per second")
	f.Var(durationFlag{&backlog.Duration}, "duration", "backlog estimate: how long these rates last")
	f.Float64Var(&backlog.MessageBytes, "message-bytes", 0, "backlog estimate: size of one message in bytes")
	_ = cmd.RegisterFlagCompletionFunc("store", cobra.FixedCompletions([]string{"embedded", "postgresql", "cockroachdb"}, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		value, known := warifuv1.PlanStore_value["PLAN_STORE_"+strings.ToUpper(store)]
		if m.Store = warifuv1.PlanStore(value); !known || value == 0 {
			return exit.Usagef("invalid --store %q; use one of embedded, postgresql, cockroachdb", store)
		}
		if f.Changed("in-per-second") || f.Changed("out-per-second") || f.Changed("duration") || f.Changed("message-bytes") {
			m.Backlog = backlog
		}
		return printPlan(sys, cmd, &out, func() (*warifuv1.PlanSizeResponse, error) { return server.PlanSize(m) }, tableOfSize)
	}
	return cmd
}

func tableOfSize(w io.Writer, res *warifuv1.PlanSizeResponse) {
	output.Row(w, "FIGURE", "VALUE", "", "EXPLANATION")
	for _, f := range res.GetFigures() {
		output.Row(w, f.GetName(), strings.TrimSpace(formatFigure(f.GetValue())+" "+f.GetUnit()), scaled(f), f.GetWhy())
	}
	output.Row(w, "")
	for _, f := range res.GetFigures() {
		if f.GetName() == "record_bytes" {
			output.Row(w, "record_bytes: "+f.GetSource())
		}
	}
}

// formatFigure prints every digit of v, without an exponent.
func formatFigure(v float64) string { return strconv.FormatFloat(v, 'f', -1, 64) }

// scaled formats a byte count of at least 1 KiB with a unit. It returns "" for other figures.
func scaled(f *warifuv1.PlanFigure) string {
	if f.GetUnit() != "B" || f.GetValue() < 1024 {
		return ""
	}
	return format.Size(f.GetValue())
}
