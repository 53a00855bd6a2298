package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

func newRestore(sys *system) *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore", Short: "Restore an embedded store, and say that a store was restored from a backup", GroupID: groupAdmin, Args: cobra.NoArgs, RunE: needsCommand,
		Long: `A store that was restored from a backup has lost what was handled since, and would
have it handled again. Mark the restore before clients come back: then events that
the store does not have, or that were unfinished in the backup, are granted only where
their event_time says that they were made later. Those without one are answered
"unavailable" (REASON_RESTORED) until the restore is accepted. What is completed, held
or in doubt is answered as ever.`,
	}
	cmd.AddCommand(newRestoreFrom(sys), newRestoreStatus(sys), newRestoreMark(sys), newRestoreAccept(sys))
	return cmd
}

// restoreCommand is a command about restores.
type restoreCommand struct {
	sys    *system
	client clientFlags
	change changeFlags
	out    output
	api    warifuv1connect.PlatformAdminServiceClient
}

func (c *restoreCommand) bind(sys *system, cmd *cobra.Command) {
	c.sys = sys
	c.client.bind(sys, cmd)
	c.out.bind(cmd)
}

// find checks the flags, finds the service and returns what is marked now; nil where
// nothing is.
func (c *restoreCommand) find(ctx context.Context) (*warifuv1.Restore, error) {
	if err := c.out.validate(); err != nil {
		return nil, err
	}
	conn, err := c.client.connection()
	if err != nil {
		return nil, err
	}
	c.api = warifuv1connect.NewPlatformAdminServiceClient(conn)
	a, err := call(ctx, &c.client, c.api.GetRestore, &warifuv1.GetRestoreRequest{})
	return a.GetRestore(), err
}

func (c *restoreCommand) print(r *warifuv1.Restore) error {
	if r == nil {
		row(c.sys.stderr, "no restore was marked")
		r = &warifuv1.Restore{}
	}
	return printMessage(c.sys, &c.out, r, func(w io.Writer) {
		if r.GetVersion() == 0 && r.GetAt() == nil {
			return
		}
		row(w, "state", word(r.GetState(), "RESTORE_STATE_"))
		row(w, "at", instant(r.GetAt()))
		row(w, "restored to", instant(r.GetRestoredTo()))
		row(w, "marked", fmt.Sprintf("%s by %s: %s", instant(r.GetMarkedAt()), orDash(plain(r.GetActor())), orDash(plain(r.GetReason()))))
		if r.GetAcceptedAt() != nil {
			row(w, "accepted", fmt.Sprintf("%s by %s: %s", instant(r.GetAcceptedAt()), orDash(plain(r.GetAcceptedBy())), orDash(plain(r.GetAcceptReason()))))
		}
		row(w, "version", number(r.GetVersion()))
	})
}

func newRestoreStatus(sys *system) *cobra.Command {
	var c restoreCommand
	cmd := &cobra.Command{Use: "status", Short: "Show the restore that is marked", Args: cobra.NoArgs}
	c.bind(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		r, err := c.find(cmd.Context())
		if err != nil {
			return err
		}
		return c.print(r)
	}
	return cmd
}

func newRestoreMark(sys *system) *cobra.Command {
	var c restoreCommand
	var at, to string
	cmd := &cobra.Command{
		Use: "mark", Short: "Say that the store was restored", Args: cobra.NoArgs,
		Long: `Says that the store was restored from a backup, and that whatever was made until
now may have been known and lost. It holds for all tenants, and all servers know it
within 5 s. Marking again moves the instant, and opens what was accepted.`,
	}
	c.bind(sys, cmd)
	c.change.bind(sys, cmd)
	c.change.bindVersion(cmd)
	cmd.Flags().StringVar(&at, "at", "", "until when events may have been known and lost, an instant or a time from now: at most an hour ahead, for clocks that are ahead; default: the store's time")
	cmd.Flags().StringVar(&to, "restored-to", "", "what the backup was of, an instant or a time ago; it is noted and nothing depends on it")
	cmd.RunE = func(*cobra.Command, []string) error {
		m := &warifuv1.MarkRestoredRequest{}
		var err error
		if m.At, err = instantOrLater(sys.now(), "--at", at); err != nil {
			return err
		}
		if m.RestoredTo, err = instantOrAgo(sys.now(), "--restored-to", to); err != nil {
			return err
		}
		return c.make(cmd.Context(), "mark", func(ctx context.Context, change *warifuv1.Change) (*warifuv1.Restore, *warifuv1.Consequence, error) {
			m.Change = change
			a, err := call(ctx, &c.client, c.api.MarkRestored, m)
			return a.GetRestore(), a.GetConsequence(), err
		})
	}
	return cmd
}

func newRestoreAccept(sys *system) *cobra.Command {
	var c restoreCommand
	cmd := &cobra.Command{
		Use: "accept", Short: "Accept that what was lost may be handled again", Args: cobra.NoArgs,
		Long: `Accepts that events which were handled and lost are handled again when they are
claimed without event_time: after their effects were compared with their senders, or
because they do no harm twice. Those with an event_time of before the mark stay
TOO_OLD.`,
	}
	c.bind(sys, cmd)
	c.change.bind(sys, cmd)
	c.change.bindVersion(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		return c.make(cmd.Context(), "accept", func(ctx context.Context, change *warifuv1.Change) (*warifuv1.Restore, *warifuv1.Consequence, error) {
			if change.GetExpectedVersion() == 0 {
				row(sys.stderr, "no restore was marked")
				return nil, nil, nil
			}
			a, err := call(ctx, &c.client, c.api.AcceptRestore, &warifuv1.AcceptRestoreRequest{Change: change})
			return a.GetRestore(), a.GetConsequence(), err
		})
	}
	return cmd
}

// make changes what is marked, after it was shown what that means.
func (c *restoreCommand) make(
	ctx context.Context, name string, send func(context.Context, *warifuv1.Change) (*warifuv1.Restore, *warifuv1.Consequence, error),
) error {
	if err := c.change.prepare(); err != nil {
		return err
	}
	now, err := c.find(ctx)
	if err != nil {
		return err
	}
	version, err := c.change.version(func() (int64, error) { return now.GetVersion(), nil })
	if err != nil {
		return err
	}
	err = c.change.make(ctx, name, true, func(ctx context.Context, dryRun bool) (what *warifuv1.Consequence, err error) {
		now, what, err = send(ctx, c.change.change(version, dryRun))
		return what, err
	})
	if err != nil {
		return err
	}
	return c.print(now)
}
