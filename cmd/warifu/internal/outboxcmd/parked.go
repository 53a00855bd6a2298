// Package outboxcmd has the commands that manage parked events in an application's outbox. An event
// is parked when the relay gives up on publishing it.
package outboxcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

const pageSize = 500

// Commands returns the list, retry and discard subcommands of `warifu outbox`.
func Commands(sys *system.System) []*cobra.Command {
	return []*cobra.Command{newList(sys), newRetry(sys), newDiscard(sys)}
}

type parkedEvent struct {
	ID       string    `json:"id"`
	Key      string    `json:"key"`
	Topic    string    `json:"topic"`
	Attempts int       `json:"attempts"`
	Error    string    `json:"error"`
	Time     time.Time `json:"time"`
	ParkedAt time.Time `json:"parked_at"`
}

func newList(sys *system.System) *cobra.Command {
	var s session
	cmd := &cobra.Command{
		Use: "list", Short: "List parked events", Args: cobra.NoArgs,
		Long:    "Lists the events that a relay could not publish, in ID order, with their last error.",
		Example: "  warifu outbox list --database postgres://localhost/shop",
	}
	after := cmd.Flags().String("after", "", "start after this event `ID`")
	limit := cmd.Flags().Int("limit", 100, "maximum number of events")
	return s.bind(cmd, func(ctx context.Context, _ []string) error {
		if *limit < 1 {
			return exit.Usagef("--limit must be at least 1")
		}
		events := []parkedEvent{}
		for e, err := range s.parked(ctx, *after) {
			if err != nil {
				return err
			}
			if len(events) == *limit {
				output.Row(sys.Stderr, "there are more; continue with --after "+output.Plain(output.ShellWord(events[*limit-1].ID)))
				break
			}
			events = append(events, parkedEvent(e))
		}
		return s.out.Write(sys.Stdout, map[string]any{"events": events}, func(w io.Writer) {
			output.Row(w, "ID", "KEY", "TOPIC", "ATTEMPTS", "PARKED", "ERROR")
			for _, e := range events {
				output.Row(w, output.Plain(e.ID), output.OrDash(output.Plain(e.Key)), output.OrDash(output.Plain(e.Topic)),
					strconv.Itoa(e.Attempts), e.ParkedAt.Format(time.RFC3339), output.Plain(e.Error))
			}
		})
	})
}

func newRetry(sys *system.System) *cobra.Command {
	return bindChange(sys, &cobra.Command{
		Use: "retry [ID...]", Short: "Have the relay publish parked events again",
		Long: `Resets the attempts of parked events. A running relay publishes each before the waiting
events of its key. Select events by ID, with --topic or with --all.`,
		Example: "  warifu outbox retry order-42 --database sqlite:shop.db\n  warifu outbox retry --topic orders --database-file /run/secrets/database-url",
	}, "retried", (*outbox.Outbox).Requeue, new(true))
}

func newDiscard(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "discard [ID...]", Short: "Discard parked events without publishing them",
		Long: `Discards parked events, which unblocks the later events of their keys. This cannot be
undone, so it needs --yes. Select events by ID, with --topic or with --all.`,
		Example: "  warifu outbox discard order-42 --database sqlite:shop.db --yes",
	}
	return bindChange(sys, cmd, "discarded", (*outbox.Outbox).Skip, cmd.Flags().BoolP("yes", "y", false, "confirm the change"))
}

type change func(box *outbox.Outbox, ctx context.Context, db sqltx.Tx, id string) error

func bindChange(sys *system.System, cmd *cobra.Command, pastTense string, apply change, confirmed *bool) *cobra.Command {
	var s session
	all := cmd.Flags().Bool("all", false, "select all parked events")
	cmd.Args = func(cmd *cobra.Command, ids []string) error {
		// An empty --topic, such as an unset shell variable, must not select everything.
		if (len(ids) > 0) == (*all || s.topic != "") || cmd.Flags().Changed("topic") && s.topic == "" {
			return exit.Usagef("pass either event IDs, a non-empty --topic or --all")
		}
		return nil
	}
	return s.bind(cmd, func(ctx context.Context, ids []string) error {
		// Collect the IDs first, so that events parked while this command runs are left alone.
		ids, err := s.selection(ctx, ids)
		if err != nil {
			return err
		}
		if !*confirmed {
			return exit.With(exit.Declined, fmt.Errorf("the selected events (%d) would never be published; pass --yes to confirm; nothing was changed", len(ids)))
		}
		changed, err := s.change(ctx, ids, apply)
		return errors.Join(err, s.out.Write(sys.Stdout, map[string]any{pastTense: changed}, func(w io.Writer) {
			output.Row(w, fmt.Sprintf("%s %d of %d", pastTense, len(changed), len(ids)))
		}))
	})
}

func (s *session) selection(ctx context.Context, ids []string) ([]string, error) {
	if len(ids) > 0 {
		return slices.Compact(slices.Sorted(slices.Values(ids))), nil
	}
	for e, err := range s.parked(ctx, "") {
		if err != nil {
			return nil, err
		}
		ids = append(ids, e.ID)
	}
	return ids, nil
}

// change retries or discards each event and returns the IDs that it changed. It continues past
// events that are not parked, and stops at a database error.
func (s *session) change(ctx context.Context, ids []string, apply change) ([]string, error) {
	changed := []string{}
	var notParked []error
	for _, id := range ids {
		callCtx, cancel := context.WithTimeout(ctx, timeout)
		err := apply(s.box, callCtx, s.db, id)
		cancel()
		switch {
		case err == nil:
			changed = append(changed, id)
		case errors.Is(err, outbox.ErrNotParked):
			notParked = append(notParked, err)
		default:
			return changed, err
		}
	}
	if len(notParked) > 0 {
		return changed, exit.With(exit.NotFound, errors.Join(notParked...))
	}
	return changed, nil
}

func (s *session) parked(ctx context.Context, after string) iter.Seq2[outbox.ParkedEvent, error] {
	return func(yield func(outbox.ParkedEvent, error) bool) {
		for more := true; more; {
			callCtx, cancel := context.WithTimeout(ctx, timeout)
			page, err := s.box.Parked(callCtx, s.db, after, pageSize)
			if cancel(); err != nil {
				yield(outbox.ParkedEvent{}, fmt.Errorf("%w; check --database and --table", err))
				return
			}
			for _, e := range page {
				if after = e.ID; (s.topic == "" || e.Topic == s.topic) && !yield(e, nil) {
					return
				}
			}
			more = len(page) > 0
		}
	}
}
