package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

func newPlanRetention(sys *system) *cobra.Command {
	var c teamCommand
	upstream := &warifuv1.PlanWindowRequest_Duration{}
	cmd := &cobra.Command{
		Use: "retention CONSUMER", Short: "How much of its window a consumer uses, and whether it should be another; asks the server",
		Args: cobra.ExactArgs(1), ValidArgsFunction: c.client.completeFirst(c.client.completeConsumers),
		Long: `Shows how long after their first claim events of a consumer came again, and what
follows for its window. Less is recommended only after a thousand redeliveries and
a whole window of watching, with twice the headroom, and never less than the window
of the upstream where that is given ('warifu plan window' works it out). One
redelivery that came after the window is enough to recommend more. The API key has
to have the scope read.`,
	}
	c.bindRead(sys, cmd)
	cmd.Flags().Var(spanFlag{&upstream.Duration}, "upstream-window", "the window that the upstream's settings come to; default: not known")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.out.validate(); err != nil {
			return err
		}
		conn, err := c.client.connection()
		if err != nil {
			return err
		}
		m := &warifuv1.PlanRetentionRequest{Tenant: c.client.actsFor(), Consumer: args[0]}
		if upstream.Duration != nil {
			m.Upstream = &warifuv1.PlanWindowRequest{Upstream: upstream}
		}
		res, err := call(cmd.Context(), &c.client, warifuv1connect.NewPlanServiceClient(conn).PlanRetention, m)
		if err != nil {
			return err
		}
		return printMessage(sys, &c.out, res, func(w io.Writer) { tableOfRetention(w, res) })
	}
	return cmd
}

func tableOfRetention(w io.Writer, res *warifuv1.PlanRetentionResponse) {
	name := plain(res.GetConsumer())
	if !res.GetDeclared() {
		name += " (not declared: with all others that are not)"
	}
	row(w, "consumer", name)
	row(w, "verdict", word(res.GetVerdict(), "RETENTION_VERDICT_"), plain(res.GetWhy()))
	row(w, "")
	row(w, "", "IN FORCE", "RECOMMENDED")
	row(w, "redelivery window", spanText(res.GetWindow()), spanText(res.GetRecommendedWindow()))
	row(w, "retention", spanText(res.GetRetention()), spanText(res.GetRecommendedRetention()))
	tableOfRedeliveries(w, res.GetRedeliveries())
	for i, note := range res.GetNotes() {
		if i == 0 {
			row(w, "")
		}
		row(w, "note: "+plain(note))
	}
}

func tableOfRedeliveries(w io.Writer, seen *warifuv1.Redeliveries) {
	if row(w, ""); seen == nil {
		row(w, "nothing was seen under this policy")
		return
	}
	by := "all servers"
	if !seen.GetShared() {
		by = "this server, since its start"
	}
	row(w, "redeliveries", fmt.Sprint(seen.GetTotal()), "since "+instant(seen.GetSince())+", by "+by)
	row(w, "half within", spanText(seen.GetP50()))
	row(w, "99 % within", spanText(seen.GetP99()))
	row(w, "99.9 % within", spanText(seen.GetP999()))
	row(w, "oldest", spanText(seen.GetOldest()))
	row(w, "after the window", fmt.Sprint(seen.GetAfterWindow()))
	row(w, "too old", fmt.Sprint(seen.GetTooOld()))
	if seen.GetTooOld() > 0 {
		row(w, "beyond the horizon", spanText(seen.GetTooOldBeyond()), "the oldest of them")
	}
	if n := seen.GetTooOldForThePast(); n > 0 {
		row(w, "too old for the past", fmt.Sprint(n), "retention was shorter then, or the store was restored")
	}
	row(w, "")
	row(w, "AGE", "REDELIVERIES")
	for _, b := range seen.GetBuckets() {
		age := "more"
		if b.GetUpTo() != nil {
			age = "under " + spanText(b.GetUpTo())
		}
		row(w, age, fmt.Sprint(b.GetCount()))
	}
}
