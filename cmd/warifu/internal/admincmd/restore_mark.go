package admincmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
	"github.com/warifu/warifu/internal/restoremark"
)

// RestoreCommand returns `warifu restore`. Package storecmd provides `restore from`.
func RestoreCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore", Short: "Restore a backup and keep lost events from running again",
		Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `A restored store has no record of the events processed after its backup, so they could
run again. To prevent that, mark the restore before clients reconnect. 'restore from'
restores an embedded store and marks it. For a database, use 'restore mark'.

The mark affects events that have no record or were unfinished in the backup. Such an
event is granted only if its event_time is after the mark. Without an event_time, the
claim fails as unavailable (REASON_RESTORED) until you run 'restore accept'. Events
that are completed, held or in doubt are not affected.

Servers that detect lost commits set a provisional mark by themselves. The events that
it affects wait until you run 'restore accept' or 'restore withdraw'. FAIL_OPEN
consumers run those without a record unprotected.

All commands but 'from' call a server and require a platform admin key.`,
		Example: `  warifu restore from /mnt/backups/monday --data /var/lib/warifu --reason "disk failure"
  warifu restore status
  warifu restore accept --reason "checked the lost events with their producers"`,
	}
	cmd.AddCommand(newRestoreStatus(sys), newRestoreMark(sys), newRestoreAccept(sys), newRestoreWithdraw(sys))
	return cmd
}

type restoreCommand struct {
	baseCommand
	api warifuv1connect.PlatformAdminServiceClient
}

// currentMark connects to the server and returns the restore mark, which records that the store was
// restored from a backup. It returns nil if there is none.
func (c *restoreCommand) currentMark(ctx context.Context) (*warifuv1.Restore, error) {
	if err := c.out.Validate(); err != nil {
		return nil, err
	}
	conn, err := c.client.Connection()
	if err != nil {
		return nil, err
	}
	c.api = warifuv1connect.NewPlatformAdminServiceClient(conn)
	resp, err := client.Call(ctx, &c.client, c.api.GetRestore, &warifuv1.GetRestoreRequest{})
	return resp.GetRestore(), err
}

func (c *restoreCommand) print(r *warifuv1.Restore) error {
	if r == nil {
		output.Row(c.sys.Stderr, "no restore has been marked")
		r = &warifuv1.Restore{}
	}
	return client.PrintMessage(c.sys, &c.out, r, func(w io.Writer) {
		if r.GetVersion() == 0 && r.GetAt() == nil {
			return
		}
		output.Row(w, "state", output.Enum(r.GetState(), "RESTORE_STATE_"))
		if r.GetProvisional() && r.GetAcceptedAt() == nil {
			output.Row(w, "provisional", "events wait until you accept or withdraw the mark")
		}
		output.Row(w, "at", output.Time(r.GetAt()))
		output.Row(w, "restored to", output.Time(r.GetRestoredTo()))
		output.Row(w, "marked", fmt.Sprintf("%s by %s: %s", output.Time(r.GetMarkedAt()), output.OrDash(output.Plain(r.GetActor())), output.OrDash(output.Plain(r.GetReason()))))
		if r.GetAcceptedAt() != nil {
			output.Row(w, strings.ToLower(output.Enum(r.GetState(), "RESTORE_STATE_")), fmt.Sprintf("%s by %s: %s", output.Time(r.GetAcceptedAt()), output.OrDash(output.Plain(r.GetAcceptedBy())), output.OrDash(output.Plain(r.GetAcceptReason()))))
		}
		if r.GetSkew() != nil {
			output.Row(w, "skew", input.FormatDuration(r.GetSkew().AsDuration()))
		}
		output.Row(w, "version", output.Number(r.GetVersion()))
	})
}

func newRestoreStatus(sys *system.System) *cobra.Command {
	var c restoreCommand
	cmd := &cobra.Command{Use: "status", Short: "Show the current restore mark", Args: cobra.NoArgs, Example: "  warifu restore status"}
	c.bindBase(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		r, err := c.currentMark(cmd.Context())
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
		Use: "mark", Short: "Record that the store was restored from a backup", Args: cobra.NoArgs,
		Long: `Records that the store was restored from a backup, so the records of events created
until now may have been lost. The mark covers all tenants, and all servers apply it
within 5 s. Marking again moves the time of the mark and reopens an accepted restore.
See 'warifu restore --help' for the effect on claims.`,
		Example: `  warifu restore mark --restored-to 2027-01-31T02:00:00Z --reason "restored the nightly backup"
  warifu restore mark --at 5m --reason "restored; producer clocks may be ahead"`,
	}
	c.bindBase(sys, cmd)
	c.change.Bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.Flags().StringVar(&at, "at", "", "`time` up to which events may have been lost: "+futureForms+
		"; up to 1h ahead, to allow for producer clocks (default: the store's current time)")
	cmd.Flags().StringVar(&to, "restored-to", "", "`time` that the backup captured, for information only: "+pastForms)
	cmd.RunE = func(*cobra.Command, []string) error {
		req := &warifuv1.MarkRestoredRequest{}
		var err error
		if req.At, err = timeOrFromNow(sys.Now(), "--at", at); err != nil {
			return err
		}
		if req.RestoredTo, err = timeOrAgo(sys.Now(), "--restored-to", to); err != nil {
			return err
		}
		return c.changeMark(cmd.Context(), "mark", func(ctx context.Context, change *warifuv1.Change) (*warifuv1.Restore, *warifuv1.Consequence, error) {
			req.Change = change
			resp, err := client.Call(ctx, &c.client, c.api.MarkRestored, req)
			return resp.GetRestore(), resp.GetConsequence(), err
		})
	}
	return cmd
}

func newRestoreAccept(sys *system.System) *cobra.Command {
	var c restoreCommand
	var skew time.Duration
	cmd := &cobra.Command{
		Use: "accept", Short: "Accept that events lost in a restore may run again", Args: cobra.NoArgs,
		Long: `Accepts the data loss of a restore. Claims without an event_time are granted again, so
events whose records were lost may run twice. Run it after you have checked those
events with their producers, or if repeating them is harmless. Claims with an
event_time up to the mark plus the skew allowance return TOO_OLD, also those that
waited for a provisional mark. Shorten the allowance with --skew, so that events
created just after the mark run. The command fails if no mark is open, unless it
changes the skew of an accepted one.`,
		Example: `  warifu restore accept --reason "checked the lost events with their producers"
  warifu restore accept --skew 2s --reason "all producers use NTP"`,
	}
	c.bindBase(sys, cmd)
	c.change.Bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.Flags().DurationVar(&skew, "skew", 0, "how far the producers' clocks were ahead at most, up to 5m (default: each consumer's skew allowance)")
	cmd.RunE = func(*cobra.Command, []string) error {
		return c.settle(cmd.Context(), "accept", func(change *warifuv1.Change) *warifuv1.AcceptRestoreRequest {
			req := &warifuv1.AcceptRestoreRequest{Change: change}
			if cmd.Flags().Changed("skew") {
				req.Skew = durationpb.New(skew)
			}
			return req
		})
	}
	return cmd
}

func newRestoreWithdraw(sys *system.System) *cobra.Command {
	var c restoreCommand
	cmd := &cobra.Command{
		Use: "withdraw", Short: "Remove a restore mark because nothing was lost", Args: cobra.NoArgs,
		Long: `Removes the latest restore mark, so the events that waited for it run. The mark that it
replaced, if any, applies again. If records were lost after all, their events run twice.
The command fails if there is no mark, or if the latest one is already withdrawn.`,
		Example: `  warifu restore withdraw --reason "all servers were stopped during the dump"`,
	}
	c.bindBase(sys, cmd)
	c.change.Bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		return c.settle(cmd.Context(), "withdraw", func(change *warifuv1.Change) *warifuv1.AcceptRestoreRequest {
			return &warifuv1.AcceptRestoreRequest{Withdraw: change}
		})
	}
	return cmd
}

// settle accepts or withdraws the mark.
func (c *restoreCommand) settle(ctx context.Context, name string, request func(*warifuv1.Change) *warifuv1.AcceptRestoreRequest) error {
	return c.changeMark(ctx, name, func(ctx context.Context, change *warifuv1.Change) (*warifuv1.Restore, *warifuv1.Consequence, error) {
		if change.GetExpectedVersion() == 0 { // the server would only report the missing version
			return nil, nil, exit.With(exit.Precondition, restoremark.ErrNoMark)
		}
		resp, err := client.Call(ctx, &c.client, c.api.AcceptRestore, request(change))
		return resp.GetRestore(), resp.GetConsequence(), err
	})
}

// changeMark previews a change to the restore mark, asks for confirmation and applies it.
func (c *restoreCommand) changeMark(
	ctx context.Context, name string, send func(context.Context, *warifuv1.Change) (*warifuv1.Restore, *warifuv1.Consequence, error),
) error {
	if err := c.change.Prepare(); err != nil {
		return err
	}
	mark, err := c.currentMark(ctx)
	if err != nil {
		return err
	}
	version, err := c.change.Version(func() (int64, error) { return mark.GetVersion(), nil })
	if err != nil {
		return err
	}
	err = c.change.Apply(ctx, name, true, func(ctx context.Context, dryRun bool) (consequence *warifuv1.Consequence, err error) {
		mark, consequence, err = send(ctx, c.change.Message(version, dryRun))
		return consequence, err
	})
	if err != nil {
		return err
	}
	return c.print(mark)
}
