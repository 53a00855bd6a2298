package admincmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
	"github.com/warifu/warifu/internal/input"
)

// SweepCommand returns `warifu sweep`.
func SweepCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "sweep", Short: "Monitor and control the deletion of expired records",
		Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `The sweep is the background task that deletes expired records. Claim decisions never
depend on it, so a paused or late sweep only costs storage space. These commands
require a platform admin key.`,
		Example: `  warifu sweep status
  warifu sweep run`,
	}
	cmd.AddCommand(newSweepStatus(sys), newSweepRun(sys), newSweepPreview(sys), newSweepPause(sys), newSweepResume(sys))
	return cmd
}

type sweepCommand struct {
	baseCommand
	api warifuv1connect.RetentionAdminServiceClient
}

func (c *sweepCommand) connect() error {
	if err := c.out.Validate(); err != nil {
		return err
	}
	conn, err := c.client.Connection()
	if err != nil {
		return err
	}
	c.api = warifuv1connect.NewRetentionAdminServiceClient(conn)
	return nil
}

func (c *sweepCommand) get(ctx context.Context) (*warifuv1.Sweeps, error) {
	resp, err := client.Call(ctx, &c.client, c.api.GetSweep, &warifuv1.GetSweepRequest{})
	return resp.GetSweeps(), err
}

func (c *sweepCommand) print(s *warifuv1.Sweeps) error {
	return client.PrintMessage(c.sys, &c.out, s, func(w io.Writer) {
		if p := s.GetPause(); p != nil {
			output.Row(w, fmt.Sprintf("paused since %s by %s: %s", output.Time(p.GetSince()), output.OrDash(output.Plain(p.GetActor())), output.OrDash(output.Plain(p.GetReason()))))
		}
		output.Row(w, "SHARD", "STATE", "LAG", "BACKLOG", "DELETED", "IN LAST RUN", "EXPIRING/S", "FINISHED", "ERROR")
		for _, shard := range s.GetShards() {
			output.Row(w, output.Number(int64(shard.GetShard())), output.Enum(shard.GetState(), "SWEEP_STATE_"), input.FormatDuration(shard.GetLag().AsDuration().Round(time.Second)), output.Number(shard.GetBacklog()),
				output.Number(shard.GetDeleted()), output.Number(shard.GetRunDeleted()), fmt.Sprintf("%.1f", shard.GetExpiringPerSecond()), output.Time(shard.GetDoneAt()), output.OrDash(output.Plain(shard.GetError())))
		}
	})
}

func newSweepStatus(sys *system.System) *cobra.Command {
	var c sweepCommand
	cmd := &cobra.Command{
		Use: "status", Short: "Show the sweep's progress on each shard, across all servers", Args: cobra.NoArgs,
		Example: "  warifu sweep status",
	}
	c.bindBase(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.connect(); err != nil {
			return err
		}
		s, err := c.get(cmd.Context())
		if err != nil {
			return err
		}
		return c.print(s)
	}
	return cmd
}

// timeMax returns the server's time budget for one call, so that it responds within --timeout.
func (c *sweepCommand) timeMax() *durationpb.Duration {
	const limit, marginDivisor = 30 * time.Second, 4 // leave a quarter of the timeout for the network
	return durationpb.New(min(limit, max(time.Millisecond, c.client.Timeout-c.client.Timeout/marginDivisor)))
}

type sweepTotals struct {
	Looked   int64 `json:"looked"`
	Deleted  int64 `json:"deleted"`
	Held     int64 `json:"held"`
	Complete bool  `json:"complete"`
}

func newSweepRun(sys *system.System) *cobra.Command {
	var c sweepCommand
	cmd := &cobra.Command{
		Use: "run", Short: "Sweep now, until no records are due for deletion", Args: cobra.NoArgs,
		Long: `Sweeps all shards now and returns when no records are due for deletion. It sends as many
requests as that takes, each limited by --timeout. If a sweep is already running, the
command waits for it. Claims take priority over the sweep.`,
		Example: "  warifu sweep run --timeout 30s",
	}
	c.bindBase(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.connect(); err != nil {
			return err
		}
		work := task.Start(sys, "sweeping", "run the command again to continue, or leave the rest to the background sweep")
		defer work.Stop()
		var sum sweepTotals
		for !sum.Complete {
			resp, err := client.Call(cmd.Context(), &c.client, c.api.RunSweep, &warifuv1.RunSweepRequest{TimeMax: c.timeMax()})
			if err != nil {
				return err
			}
			sum.Looked += resp.GetLooked()
			sum.Deleted += resp.GetDeleted()
			sum.Held, sum.Complete = int64(resp.GetHeld()), resp.GetComplete()
			work.Setf("sweeping: %d records deleted", sum.Deleted)
		}
		return c.out.Write(sys.Stdout, sum, func(w io.Writer) {
			output.Row(w, "scanned", output.Number(sum.Looked))
			output.Row(w, "deleted", output.Number(sum.Deleted))
			output.Row(w, "shards swept by other servers", output.Number(sum.Held))
		})
	}
	return cmd
}

func newSweepPreview(sys *system.System) *cobra.Command {
	var c sweepCommand
	cmd := &cobra.Command{
		Use: "preview", Short: "Count the records that a sweep would delete now", Args: cobra.NoArgs,
		Example: "  warifu sweep preview",
	}
	c.bindBase(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.connect(); err != nil {
			return err
		}
		work := task.Start(sys, "counting for at most "+input.FormatDuration(c.timeMax().AsDuration()), "a shorter --timeout gives a lower bound sooner")
		defer work.Stop()
		p, err := client.Call(cmd.Context(), &c.client, c.api.PreviewSweep, &warifuv1.PreviewSweepRequest{TimeMax: c.timeMax()})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, p, func(w io.Writer) {
			due := output.Number(p.GetDue())
			if !p.GetComplete() {
				due = "at least " + due
			}
			output.Row(w, "due", due)
			output.Row(w, "scanned", output.Number(p.GetLooked()))
			output.Row(w, "oldest expiry", output.Time(p.GetOldestDueAt()))
		})
	}
	return cmd
}

func newSweepPause(sys *system.System) *cobra.Command {
	return newSweepChange(sys, "pause", "Pause the sweep on all servers until it is resumed", `  warifu sweep pause --reason "database maintenance"`,
		func(ctx context.Context, c *sweepCommand, _ int64, dryRun bool) (*warifuv1.Sweeps, error) {
			resp, err := client.Call(ctx, &c.client, c.api.PauseSweep, &warifuv1.PauseSweepRequest{Change: c.change.Message(0, dryRun)})
			return resp.GetSweeps(), err
		})
}

func newSweepResume(sys *system.System) *cobra.Command {
	return newSweepChange(sys, "resume", "Resume a paused sweep", `  warifu sweep resume --reason "maintenance is finished"`,
		func(ctx context.Context, c *sweepCommand, version int64, dryRun bool) (*warifuv1.Sweeps, error) {
			resp, err := client.Call(ctx, &c.client, c.api.ResumeSweep, &warifuv1.ResumeSweepRequest{Change: c.change.Message(version, dryRun)})
			return resp.GetSweeps(), err
		})
}

func newSweepChange(
	sys *system.System, name, short, example string, send func(context.Context, *sweepCommand, int64, bool) (*warifuv1.Sweeps, error),
) *cobra.Command {
	var c sweepCommand
	cmd := &cobra.Command{Use: name, Short: short, Example: example, Args: cobra.NoArgs}
	c.bindBase(sys, cmd)
	c.change.Bind(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.connect(); err != nil {
			return err
		}
		if err := c.change.Prepare(); err != nil {
			return err
		}
		sweeps, err := c.get(cmd.Context())
		if err != nil {
			return err
		}
		if sweeps.GetVersion() == 0 && name == "resume" {
			output.Row(sys.Stderr, "the sweep is not paused")
			return c.print(sweeps)
		}
		err = c.change.Apply(cmd.Context(), name, false, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			sweeps, err = send(ctx, &c, sweeps.GetVersion(), dryRun)
			return nil, err
		})
		if err != nil {
			return err
		}
		return c.print(sweeps)
	}
	return cmd
}
