package plancmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

func newPlanRetention(sys *system.System) *cobra.Command {
	var remote client.Flags
	var out output.Flag
	upstream := &warifuv1.PlanWindowRequest_Duration{}
	cmd := &cobra.Command{
		Use: "retention CONSUMER", Short: "How much of its window a consumer uses, and whether it should be another; asks the server",
		Args: cobra.ExactArgs(1), ValidArgsFunction: remote.CompleteFirst(remote.CompleteConsumers),
		Long: `Shows how long after their first claim events of a consumer came again, and what
follows for its window. Less is recommended only after a thousand redeliveries and
a whole window of watching, with twice the headroom, and never less than the window
of the upstream where that is given ('warifu plan window' works it out). One
redelivery that came after the window is enough to recommend more. The API key has
to have the scope read.`,
	}
	remote.Bind(sys, cmd)
	remote.BindTenant(cmd)
	out.Bind(cmd)
	cmd.Flags().Var(spanFlag{&upstream.Duration}, "upstream-window", "the window that the upstream's settings come to; default: not known")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := out.Validate(); err != nil {
			return err
		}
		conn, err := remote.Connection()
		if err != nil {
			return err
		}
		m := &warifuv1.PlanRetentionRequest{Tenant: remote.Tenant(), Consumer: args[0]}
		if upstream.Duration != nil {
			m.Upstream = &warifuv1.PlanWindowRequest{Upstream: upstream}
		}
		res, err := client.Call(cmd.Context(), &remote, warifuv1connect.NewPlanServiceClient(conn).PlanRetention, m)
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &out, res, func(w io.Writer) { tableOfRetention(w, res) })
	}
	return cmd
}

func tableOfRetention(w io.Writer, res *warifuv1.PlanRetentionResponse) {
	name := output.Plain(res.GetConsumer())
	if !res.GetDeclared() {
		name += " (not declared: with all others that are not)"
	}
	output.Row(w, "consumer", name)
	output.Row(w, "verdict", output.Enum(res.GetVerdict(), "RETENTION_VERDICT_"), output.Plain(res.GetWhy()))
	output.Row(w, "")
	output.Row(w, "", "IN FORCE", "RECOMMENDED")
	output.Row(w, "redelivery window", spanText(res.GetWindow()), spanText(res.GetRecommendedWindow()))
	output.Row(w, "retention", spanText(res.GetRetention()), spanText(res.GetRecommendedRetention()))
	tableOfRedeliveries(w, res.GetRedeliveries())
	for i, note := range res.GetNotes() {
		if i == 0 {
			output.Row(w, "")
		}
		output.Row(w, "note: "+output.Plain(note))
	}
}

func tableOfRedeliveries(w io.Writer, seen *warifuv1.Redeliveries) {
	if output.Row(w, ""); seen == nil {
		output.Row(w, "nothing was seen under this policy")
		return
	}
	by := "all servers"
	if !seen.GetShared() {
		by = "this server, since its start"
	}
	output.Row(w, "redeliveries", fmt.Sprint(seen.GetTotal()), "since "+output.Time(seen.GetSince())+", by "+by)
	output.Row(w, "half within", spanText(seen.GetP50()))
	output.Row(w, "99 % within", spanText(seen.GetP99()))
	output.Row(w, "99.9 % within", spanText(seen.GetP999()))
	output.Row(w, "oldest", spanText(seen.GetOldest()))
	output.Row(w, "after the window", fmt.Sprint(seen.GetAfterWindow()))
	output.Row(w, "too old", fmt.Sprint(seen.GetTooOld()))
	if seen.GetTooOld() > 0 {
		output.Row(w, "beyond the horizon", spanText(seen.GetTooOldBeyond()), "the oldest of them")
	}
	if n := seen.GetTooOldForThePast(); n > 0 {
		output.Row(w, "too old for the past", fmt.Sprint(n), "retention was shorter then, or the store was restored")
	}
	output.Row(w, "")
	output.Row(w, "AGE", "REDELIVERIES")
	for _, b := range seen.GetBuckets() {
		age := "more"
		if b.GetUpTo() != nil {
			age = "under " + spanText(b.GetUpTo())
		}
		output.Row(w, age, fmt.Sprint(b.GetCount()))
	}
}
