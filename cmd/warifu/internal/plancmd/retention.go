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
		Use: "retention CONSUMER", Short: "Recommend a consumer's window and retention from observed redeliveries",
		Args: cobra.ExactArgs(1), ValidArgsFunction: remote.CompleteFirst(remote.CompleteConsumers),
		Long: `Show how long after their first claim a consumer's events were redelivered, and
recommend a redelivery window and retention. This command queries the server and
needs an API key with the read scope.

One redelivery after the window is enough to recommend a longer window. A shorter
window is recommended only after 1,000 redeliveries and one full window of
observation. It is at least twice the 99.9th percentile of the observed delays,
and at least --upstream-window, which 'warifu plan window' calculates.`,
		Example: `  warifu plan retention orders
  warifu plan retention orders --upstream-window 4d12h -o json`,
	}
	remote.Bind(sys, cmd)
	remote.BindTenant(cmd)
	out.Bind(cmd)
	cmd.Flags().Var(durationFlag{&upstream.Duration}, "upstream-window", "redelivery window of the upstream; the recommendation is never shorter")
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
		name += " (not declared; the figures cover all undeclared consumers)"
	}
	output.Row(w, "consumer", name)
	output.Row(w, "verdict", output.Enum(res.GetVerdict(), "RETENTION_VERDICT_"), output.Plain(res.GetWhy()))
	output.Row(w, "")
	output.Row(w, "", "CURRENT", "RECOMMENDED")
	output.Row(w, "redelivery window", formatDuration(res.GetWindow()), formatDuration(res.GetRecommendedWindow()))
	output.Row(w, "retention", formatDuration(res.GetRetention()), formatDuration(res.GetRecommendedRetention()))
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
		output.Row(w, "no redeliveries were observed under this policy")
		return
	}
	by := "all servers"
	if !seen.GetShared() {
		by = "this server since it started"
	}
	output.Row(w, "redeliveries", fmt.Sprint(seen.GetTotal()), "since "+output.Time(seen.GetSince())+", counted by "+by)
	output.Row(w, "50 % within", formatDuration(seen.GetP50()))
	output.Row(w, "99 % within", formatDuration(seen.GetP99()))
	output.Row(w, "99.9 % within", formatDuration(seen.GetP999()))
	output.Row(w, "longest delay", formatDuration(seen.GetOldest()))
	output.Row(w, "after the window", fmt.Sprint(seen.GetAfterWindow()))
	output.Row(w, "too old", fmt.Sprint(seen.GetTooOld()))
	if seen.GetTooOld() > 0 {
		output.Row(w, "too old by up to", formatDuration(seen.GetTooOldBeyond()), "time past the age limit")
	}
	if n := seen.GetTooOldForThePast(); n > 0 {
		output.Row(w, "too old (earlier limit)", fmt.Sprint(n), "caused by an earlier, shorter retention or by a restore")
	}
	output.Row(w, "")
	output.Row(w, "AGE", "REDELIVERIES")
	for _, b := range seen.GetBuckets() {
		age := "longer"
		if b.GetUpTo() != nil {
			age = "under " + formatDuration(b.GetUpTo())
		}
		output.Row(w, age, fmt.Sprint(b.GetCount()))
	}
}
