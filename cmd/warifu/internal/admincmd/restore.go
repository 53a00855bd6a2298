package admincmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// RestoreCommand returns `warifu restore` with the subcommands that call a server.
func RestoreCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore", Short: "Restore an embedded store, and say that a store was restored from a backup", GroupID: cmdline.GroupAdmin, Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `A store that was restored from a backup has lost what was handled since, and would
have it handled again. Mark the restore before clients come back: then events that
the store does not have, or that were unfinished in the backup, are granted only where
their event_time says that they were made later. Those without one are answered
"unavailable" (REASON_RESTORED) until the restore is accepted. What is completed, held
or in doubt is answered as ever.`,
	}
	cmd.AddCommand(newRestoreStatus(sys), newRestoreMark(sys), newRestoreAccept(sys))
	return cmd
}

// restoreCommand is a command about restores.
type restoreCommand struct {
	sys    *system.System
	client client.Flags
	change client.ChangeFlags
	out    output.Flag
	api    warifuv1connect.PlatformAdminServiceClient
}

func (c *restoreCommand) bind(sys *system.System, cmd *cobra.Command) {
	c.sys = sys
	c.client.Bind(sys, cmd)
	c.out.Bind(cmd)
}

// find checks the flags, finds the service and returns what is marked now; nil where
// nothing is.
func (c *restoreCommand) find(ctx context.Context) (*warifuv1.Restore, error) {
	if err := c.out.Validate(); err != nil {
		return nil, err
	}
	conn, err := c.client.Connection()
	if err != nil {
		return nil, err
	}
	c.api = warifuv1connect.NewPlatformAdminServiceClient(conn)
	a, err := client.Call(ctx, &c.client, c.api.GetRestore, &warifuv1.GetRestoreRequest{})
	return a.GetRestore(), err
}

func (c *restoreCommand) print(r *warifuv1.Restore) error {
	if r == nil {
		output.Row(c.sys.Stderr, "no restore was marked")
		r = &warifuv1.Restore{}
	}
	return client.PrintMessage(c.sys, &c.out, r, func(w io.Writer) {
		if r.GetVersion() == 0 && r.GetAt() == nil {
			return
		}
		output.Row(w, "state", output.Enum(r.GetState(), "RESTORE_STATE_"))
		output.Row(w, "at", output.Time(r.GetAt()))
		output.Row(w, "restored to", output.Time(r.GetRestoredTo()))
		output.Row(w, "marked", fmt.Sprintf("%s by %s: %s", output.Time(r.GetMarkedAt()), output.OrDash(output.Plain(r.GetActor())), output.OrDash(output.Plain(r.GetReason()))))
		if r.GetAcceptedAt() != nil {
			output.Row(w, "accepted", fmt.Sprintf("%s by %s: %s", output.Time(r.GetAcceptedAt()), output.OrDash(output.Plain(r.GetAcceptedBy())), output.OrDash(output.Plain(r.GetAcceptReason()))))
		}
		output.Row(w, "version", output.Number(r.GetVersion()))
	})
}

func newRestoreStatus(sys *system.System) *cobra.Command {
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

func newRestoreMark(sys *system.System) *cobra.Command {
	var c restoreCommand
	var at, to string
	cmd := &cobra.Command{
		Use: "mark", Short: "Say that the store was restored", Args: cobra.NoArgs,
		Long: `Says that the store was restored from a backup, and that whatever was made until
now may have been known and lost. It holds for all tenants, and all servers know it
within 5 s. Marking again moves the instant, and opens what was accepted.`,
	}
	c.bind(sys, cmd)
	c.change.Bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.Flags().StringVar(&at, "at", "", "until when events may have been known and lost, an instant or a time from now: at most an hour ahead, for clocks that are ahead; default: the store's time")
	cmd.Flags().StringVar(&to, "restored-to", "", "what the backup was of, an instant or a time ago; it is noted and nothing depends on it")
	cmd.RunE = func(*cobra.Command, []string) error {
		m := &warifuv1.MarkRestoredRequest{}
		var err error
		if m.At, err = timeOrFromNow(sys.Now(), "--at", at); err != nil {
			return err
		}
		if m.RestoredTo, err = timeOrAgo(sys.Now(), "--restored-to", to); err != nil {
			return err
		}
		return c.make(cmd.Context(), "mark", func(ctx context.Context, change *warifuv1.Change) (*warifuv1.Restore, *warifuv1.Consequence, error) {
			m.Change = change
			a, err := client.Call(ctx, &c.client, c.api.MarkRestored, m)
			return a.GetRestore(), a.GetConsequence(), err
		})
	}
	return cmd
}

func newRestoreAccept(sys *system.System) *cobra.Command {
	var c restoreCommand
	cmd := &cobra.Command{
		Use: "accept", Short: "Accept that what was lost may be handled again", Args: cobra.NoArgs,
		Long: `Accepts that events which were handled and lost are handled again when they are
claimed without event_time: after their effects were compared with their senders, or
because they do no harm twice. Those with an event_time of before the mark stay
TOO_OLD.`,
	}
	c.bind(sys, cmd)
	c.change.Bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		return c.make(cmd.Context(), "accept", func(ctx context.Context, change *warifuv1.Change) (*warifuv1.Restore, *warifuv1.Consequence, error) {
			if change.GetExpectedVersion() == 0 {
				output.Row(sys.Stderr, "no restore was marked")
				return nil, nil, nil
			}
			a, err := client.Call(ctx, &c.client, c.api.AcceptRestore, &warifuv1.AcceptRestoreRequest{Change: change})
			return a.GetRestore(), a.GetConsequence(), err
		})
	}
	return cmd
}

// make changes what is marked, after it was shown what that means.
func (c *restoreCommand) make(
	ctx context.Context, name string, send func(context.Context, *warifuv1.Change) (*warifuv1.Restore, *warifuv1.Consequence, error),
) error {
	if err := c.change.Prepare(); err != nil {
		return err
	}
	now, err := c.find(ctx)
	if err != nil {
		return err
	}
	version, err := c.change.Version(func() (int64, error) { return now.GetVersion(), nil })
	if err != nil {
		return err
	}
	err = c.change.Apply(ctx, name, true, func(ctx context.Context, dryRun bool) (what *warifuv1.Consequence, err error) {
		now, what, err = send(ctx, c.change.Message(version, dryRun))
		return what, err
	})
	if err != nil {
		return err
	}
	return c.print(now)
}
