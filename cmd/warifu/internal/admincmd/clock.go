package admincmd

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// ClockCommand returns `warifu clock`.
func ClockCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "clock", Short: "Show and correct store time after a clock jump",
		Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `Leases and records expire by store time. It follows the clock of the embedded store's
host or of the database, unless that clock jumps by more than an hour. If the clock is
wrong, correct it. If it is right, use 'confirm' or 'repair'.

These commands call a server and require a platform admin key.`,
		Example: "  warifu clock status",
	}
	cmd.AddCommand(newClockStatus(sys), newClockConfirm(sys), newClockRepair(sys))
	return cmd
}

func newClockStatus(sys *system.System) *cobra.Command {
	var c clockCommand
	cmd := &cobra.Command{Use: "status", Short: "Compare store time with the store's clock", Example: "  warifu clock status"}
	return c.bind(sys, cmd, func(ctx context.Context) (*warifuv1.Clock, error) {
		res, err := client.Call(ctx, &c.client, c.api.GetClock, &warifuv1.GetClockRequest{})
		return res.GetClock(), err
	})
}

func newClockConfirm(sys *system.System) *cobra.Command {
	var c clockCommand
	cmd := &cobra.Command{
		Use: "confirm", Short: "Accept a clock that jumped ahead",
		Long: `Moves store time forward to the clock without the wait of ten minutes. Leases and
records from before the jump age by its size, so check the clock first.`,
		Example: `  warifu clock confirm --reason "the host was suspended"`,
	}
	return c.bindChange(sys, cmd, func(ctx context.Context, change *warifuv1.Change) (clockChanged, error) {
		return client.Call(ctx, &c.client, c.api.ConfirmClock, &warifuv1.ConfirmClockRequest{Change: change})
	})
}

func newClockRepair(sys *system.System) *cobra.Command {
	var c clockCommand
	cmd := &cobra.Command{
		Use: "repair", Short: "Move store time back to a corrected clock",
		Long: `Moves store time back to the clock after the store ran with a clock that was ahead.
All stored records are kept, and fencing tokens keep increasing.`,
		Example: `  warifu clock repair --reason "the host booted with a wrong date"`,
	}
	return c.bindChange(sys, cmd, func(ctx context.Context, change *warifuv1.Change) (clockChanged, error) {
		return client.Call(ctx, &c.client, c.api.RepairClock, &warifuv1.RepairClockRequest{Change: change})
	})
}

type clockCommand struct {
	client client.Flags
	api    warifuv1connect.ClockServiceClient
}

type clockChanged interface {
	GetClock() *warifuv1.Clock
	GetConsequence() *warifuv1.Consequence
}

func (c *clockCommand) bind(sys *system.System, cmd *cobra.Command, call func(context.Context) (*warifuv1.Clock, error)) *cobra.Command {
	var out output.Flag
	c.client.Bind(sys, cmd)
	out.Bind(cmd)
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := out.Validate(); err != nil {
			return err
		}
		conn, err := c.client.Connection()
		if err != nil {
			return err
		}
		c.api = warifuv1connect.NewClockServiceClient(conn)
		clock, err := call(cmd.Context())
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &out, clock, func(w io.Writer) {
			output.Row(w, "state", output.Enum(clock.GetState(), "CLOCK_STATE_"))
			output.Row(w, "store time", output.Time(clock.GetStoreTime()))
			output.Row(w, "clock", output.Time(clock.GetClockTime()))
		})
	}
	return cmd
}

// bindChange is like bind, but previews the change and asks for confirmation first.
func (c *clockCommand) bindChange(sys *system.System, cmd *cobra.Command, send func(context.Context, *warifuv1.Change) (clockChanged, error)) *cobra.Command {
	var change client.ChangeFlags
	change.Bind(sys, cmd)
	return c.bind(sys, cmd, func(ctx context.Context) (clock *warifuv1.Clock, err error) {
		if err := change.Prepare(); err != nil {
			return nil, err
		}
		err = change.Apply(ctx, cmd.Name(), true, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			res, err := send(ctx, change.Message(0, dryRun))
			clock = res.GetClock()
			return res.GetConsequence(), err
		})
		return clock, err
	})
}
