package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

func newClaimsExplain(sys *system.System) *cobra.Command {
	var remote client.Flags
	var out output.Flag
	var consumer string
	cmd := &cobra.Command{
		Use: "explain EVENT_ID", Short: "Show what happened to an event", Args: cobra.ExactArgs(1),
		Long: `Shows the history of an event for every consumer that has seen it: each attempt and
how it ended, operator actions, duplicates and rejected deliveries. It also shows the
event's steps, its crashes and its next run. Duplicates and rejections can take a few
seconds to appear. The exit code is 5 if nothing is found.

The argument can also be the reference of an unfinished claim: the idempotency key of
an HTTP request, or a webhook sender's event ID.`,
		Example: `  warifu claims explain order-4711
  warifu claims explain order-4711 --consumer payments --tenant shop -o json`,
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	remote.Bind(sys, cmd)
	remote.BindTenant(cmd)
	out.Bind(cmd)
	cmd.Flags().StringVar(&consumer, "consumer", "", "only the history for this consumer")
	_ = cmd.RegisterFlagCompletionFunc("consumer", remote.CompleteConsumers)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := out.Validate(); err != nil {
			return err
		}
		all, err := explain(cmd.Context(), &remote, sys.Stderr, consumer, args[0])
		if err != nil {
			return err
		}
		if len(all.GetHistories()) == 0 {
			return exit.With(exit.NotFound, fmt.Errorf("no history found for event %s; IDs must match exactly, a reference finds only unfinished claims, and history expires with the record%s",
				output.Plain(args[0]), droppedNotice(all)))
		}
		return client.PrintMessage(sys, &out, all, func(w io.Writer) {
			for i, h := range all.GetHistories() {
				if i > 0 {
					output.Row(w)
				}
				printHistory(w, h)
			}
			if notice := droppedNotice(all); notice != "" {
				output.Row(w, notice)
			}
		})
	}
	return cmd
}

// explain returns the histories of an event ID, and of the unfinished claims that have it as their
// reference. It reports an incomplete search to warnings.
func explain(ctx context.Context, remote *client.Flags, warnings io.Writer, consumer, id string) (*warifuv1.ExplainEventResponse, error) {
	c, err := remote.Connection()
	if err != nil {
		return nil, err
	}
	api := warifuv1connect.NewHistoryServiceClient(c)
	all := &warifuv1.ExplainEventResponse{}
	add := func(consumer, eventID string) error {
		histories, _, err := client.Collect(0, func(_ uint32, token string) (*warifuv1.ExplainEventResponse, error) {
			page, err := client.Call(ctx, remote, api.ExplainEvent,
				&warifuv1.ExplainEventRequest{Tenant: remote.Tenant(), EventId: eventID, Consumer: consumer, PageToken: token})
			if until := page.GetDeliveriesDroppedUntil(); until.AsTime().After(all.GetDeliveriesDroppedUntil().AsTime()) {
				all.DeliveriesDroppedUntil = until
			}
			return page, err
		}, (*warifuv1.ExplainEventResponse).GetHistories)
		all.Histories = append(all.Histories, histories...)
		return err
	}
	if err := add(consumer, id); err != nil {
		return nil, err
	}
	matches, err := findByReference(ctx, remote, consumer, id)
	switch {
	case errors.Is(err, errPartialSearch):
		output.Row(warnings, "Note: "+err.Error())
	case err != nil && len(all.GetHistories())+len(matches) > 0:
		output.Row(warnings, "Note: the search by reference failed: "+output.Plain(err.Error()))
	case err != nil:
		return nil, err
	}
	for _, r := range matches {
		if r.GetEventId() == id {
			continue
		}
		if err := add(r.GetConsumer(), r.GetEventId()); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// droppedNotice returns a warning if the server dropped history entries, and otherwise "".
func droppedNotice(r *warifuv1.ExplainEventResponse) string {
	if r.GetDeliveriesDroppedUntil() == nil {
		return ""
	}
	return "\nNote: the tenant reached its history limit, so duplicates and rejections up to " + output.Time(r.GetDeliveriesDroppedUntil()) + " may be missing."
}

func printHistory(w io.Writer, h *warifuv1.EventHistory) {
	state := output.Enum(h.GetRecord().GetState(), "STATE_")
	if h.GetRecord().GetState() == warifuv1.State_STATE_ABSENT {
		state = "no record"
	} else if h.GetRecord().GetFailed() {
		state += " (failed)"
	}
	output.Row(w, output.Plain(h.GetConsumer())+": "+state)
	if r := h.GetRecord(); r.GetOperation() != "" || r.GetReference() != "" {
		output.Row(w, "  event ID", output.Plain(r.GetEventId()))
		printDescription(w, "  ", r)
	}
	output.Row(w, "  "+output.Plain(h.GetSummary()))
	if h.GetTruncated() {
		output.Row(w, "  Note: the history is truncated, because the event has too many entries.")
	}
	if h.GetPartial() {
		output.Row(w, "  Note: the history is partial, because a server that keeps no history wrote the record.")
	}
	output.Row(w)
	if printSteps(w, "  ", h.GetRecord()); len(h.GetRecord().GetSteps()) > 0 {
		output.Row(w)
	}
	for _, entry := range h.GetEntries() {
		headline, details := describeEntry(entry)
		output.Row(w, "  "+output.Time(entry.GetTime()), headline)
		for _, line := range details {
			if line != "" {
				output.Row(w, "", "  "+line)
			}
		}
	}
}

// describeEntry returns an entry's headline and its detail lines, which may be empty.
func describeEntry(entry *warifuv1.HistoryEntry) (headline string, details []string) {
	switch kind := entry.GetKind().(type) {
	case *warifuv1.HistoryEntry_Attempt:
		a := kind.Attempt
		headline = fmt.Sprintf("attempt %d: %s", a.GetNumber(), lowerWords(output.Enum(a.GetStatus(), "ATTEMPT_STATUS_")))
		if a.GetEndTime() != nil {
			headline += " at " + output.Time(a.GetEndTime())
		}
		return headline, []string{describeCaller(a.GetCaller())}
	case *warifuv1.HistoryEntry_OperatorAction:
		a := kind.OperatorAction
		return "operator action: " + lowerWords(output.Enum(a.GetVerb(), "OPERATOR_VERB_")),
			[]string{labelled("by", keyText(a.GetKeyName(), a.GetActor())), labelled("reason:", output.Plain(a.GetReason()))}
	case *warifuv1.HistoryEntry_Deliveries:
		d := kind.Deliveries
		headline = "1 delivery: " + output.Enum(d.GetDecision(), "DECISION_")
		if d.GetCount() != 1 {
			headline = fmt.Sprintf("%d deliveries: %s, latest at %s", d.GetCount(), output.Enum(d.GetDecision(), "DECISION_"), output.Time(d.GetLastTime()))
		}
		details = []string{describeObserved(d), describeCaller(d.GetCaller())}
		if d.GetDecision() == warifuv1.Decision_DECISION_TOO_OLD && d.GetEventTime() != nil {
			details = append(details, "event time "+output.Time(d.GetEventTime()))
		}
		return headline, details
	}
	return "unknown entry; upgrade warifu to see it", nil
}

func describeObserved(d *warifuv1.Deliveries) string {
	switch d.GetObservedCount() {
	case 0:
		return ""
	case d.GetCount():
		return "only observed: the handler ran"
	}
	return fmt.Sprintf("%d of them only observed: the handler ran", d.GetObservedCount())
}

func describeCaller(c *warifuv1.Caller) string {
	parts := []string{
		labelled("worker", output.Plain(c.GetWorker())), labelled("key", keyText(c.GetKeyName(), c.GetKeyId())), labelled("trace", output.Plain(c.GetTraceId())),
	}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ", ")
}

func keyText(name, id string) string {
	if name == "" {
		return output.Plain(id)
	}
	return output.Plain(name) + " (" + output.Plain(id) + ")"
}

func labelled(label, value string) string {
	if value == "" {
		return ""
	}
	return label + " " + value
}

// lowerWords turns LEASE_EXPIRED into "lease expired".
func lowerWords(enum string) string { return strings.ToLower(strings.ReplaceAll(enum, "_", " ")) }
