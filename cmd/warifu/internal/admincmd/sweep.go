package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

func newSweep(sys *system) *cobra.Command {
	cmd := &cobra.Command{
		Use: "sweep", Short: "Look after the deletion of expired records; needs a key of the platform", GroupID: groupAdmin, Args: cobra.NoArgs, RunE: needsCommand,
		Long: `Servers delete expired records by themselves, beside traffic. No answer to a
claim depends on it: sweeps that are off, or late, cost space and nothing else.`,
	}
	cmd.AddCommand(newSweepStatus(sys), newSweepRun(sys), newSweepPreview(sys), newSweepPause(sys), newSweepResume(sys))
	return cmd
}

// sweepCommand is a command about sweeps.
type sweepCommand struct {
	sys    *system
	client clientFlags
	change changeFlags
	out    output
	api    warifuv1connect.RetentionAdminServiceClient
}

func (c *sweepCommand) bind(sys *system, cmd *cobra.Command) {
	c.sys = sys
	c.client.bind(sys, cmd)
	c.out.bind(cmd)
}

// find checks the output flag and finds the service.
func (c *sweepCommand) find() error {
	if err := c.out.validate(); err != nil {
		return err
	}
	conn, err := c.client.connection()
	if err != nil {
		return err
	}
	c.api = warifuv1connect.NewRetentionAdminServiceClient(conn)
	return nil
}

func (c *sweepCommand) get(ctx context.Context) (*warifuv1.Sweeps, error) {
	a, err := call(ctx, &c.client, c.api.GetSweep, &warifuv1.GetSweepRequest{})
	return a.GetSweeps(), err
}

func (c *sweepCommand) print(s *warifuv1.Sweeps) error {
	return printMessage(c.sys, &c.out, s, func(w io.Writer) {
		if p := s.GetPause(); p != nil {
			row(w, fmt.Sprintf("paused since %s by %s: %s", instant(p.GetSince()), orDash(plain(p.GetActor())), orDash(plain(p.GetReason()))))
		}
		row(w, "SHARD", "STATE", "LAG", "BACKLOG", "DELETED", "LAST RUN", "EXPIRING/S", "LAST END", "ERROR")
		for _, x := range s.GetShards() {
			row(w, number(int64(x.GetShard())), word(x.GetState(), "SWEEP_STATE_"), x.GetLag().AsDuration().Round(time.Second).String(), number(x.GetBacklog()),
				number(x.GetDeleted()), number(x.GetRunDeleted()), fmt.Sprintf("%.1f", x.GetExpiringPerSecond()), instant(x.GetDoneAt()), orDash(plain(x.GetError())))
		}
	})
}

func newSweepStatus(sys *system) *cobra.Command {
	var c sweepCommand
	cmd := &cobra.Command{Use: "status", Short: "Show how far sweeps are, of all servers", Args: cobra.NoArgs}
	c.bind(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.find(); err != nil {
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

// timeMax is how long the server may take for one call, so that its answer comes
// before the client has given up.
func (c *sweepCommand) timeMax() *durationpb.Duration {
	const most, share = 30 * time.Second, 4 // of the timeout a quarter is for the way
	return durationpb.New(min(most, max(time.Millisecond, c.client.timeout-c.client.timeout/share)))
}

// sweepSum is what all calls of a run did.
type sweepSum struct {
	Looked   int64 `json:"looked"`
	Deleted  int64 `json:"deleted"`
	Held     int64 `json:"held"`
	Complete bool  `json:"complete"`
}

func newSweepRun(sys *system) *cobra.Command {
	var c sweepCommand
	cmd := &cobra.Command{
		Use: "run", Short: "Sweep everything now, to its end", Args: cobra.NoArgs,
		Long: `Sweeps everything now, in calls of at most --timeout, until nothing more is due. A
sweep that goes on already is waited for. It yields to traffic.`,
	}
	c.bind(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.find(); err != nil {
			return err
		}
		var sum sweepSum
		for !sum.Complete {
			a, err := call(cmd.Context(), &c.client, c.api.RunSweep, &warifuv1.RunSweepRequest{TimeMax: c.timeMax()})
			if err != nil {
				return err
			}
			sum.Looked += a.GetLooked()
			sum.Deleted += a.GetDeleted()
			sum.Held, sum.Complete = int64(a.GetHeld()), a.GetComplete()
		}
		return c.out.write(sys.stdout, sum, func(w io.Writer) {
			row(w, "looked at", number(sum.Looked))
			row(w, "deleted", number(sum.Deleted))
			row(w, "shards of other servers", number(sum.Held))
		})
	}
	return cmd
}

func newSweepPreview(sys *system) *cobra.Command {
	var c sweepCommand
	cmd := &cobra.Command{Use: "preview", Short: "Count what a sweep would delete now, and delete nothing", Args: cobra.NoArgs}
	c.bind(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.find(); err != nil {
			return err
		}
		p, err := call(cmd.Context(), &c.client, c.api.PreviewSweep, &warifuv1.PreviewSweepRequest{TimeMax: c.timeMax()})
		if err != nil {
			return err
		}
		return printMessage(sys, &c.out, p, func(w io.Writer) {
			due := number(p.GetDue())
			if !p.GetComplete() {
				due = "at least " + due
			}
			row(w, "due", due)
			row(w, "looked at", number(p.GetLooked()))
			row(w, "oldest expiry", instant(p.GetOldestDueAt()))
		})
	}
	return cmd
}

func newSweepPause(sys *system) *cobra.Command {
	return newSweepChange(sys, "pause", "Stop the sweeps of all servers until they are resumed",
		func(ctx context.Context, c *sweepCommand, _ int64, dryRun bool) (*warifuv1.Sweeps, error) {
			a, err := call(ctx, &c.client, c.api.PauseSweep, &warifuv1.PauseSweepRequest{Change: c.change.change(0, dryRun)})
			return a.GetSweeps(), err
		})
}

func newSweepResume(sys *system) *cobra.Command {
	return newSweepChange(sys, "resume", "Let sweeps go on",
		func(ctx context.Context, c *sweepCommand, version int64, dryRun bool) (*warifuv1.Sweeps, error) {
			a, err := call(ctx, &c.client, c.api.ResumeSweep, &warifuv1.ResumeSweepRequest{Change: c.change.change(version, dryRun)})
			return a.GetSweeps(), err
		})
}

func newSweepChange(
	sys *system, name, short string, send func(context.Context, *sweepCommand, int64, bool) (*warifuv1.Sweeps, error),
) *cobra.Command {
	var c sweepCommand
	cmd := &cobra.Command{Use: name, Short: short, Args: cobra.NoArgs}
	c.bind(sys, cmd)
	c.change.bind(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.find(); err != nil {
			return err
		}
		if err := c.change.prepare(); err != nil {
			return err
		}
		now, err := c.get(cmd.Context())
		if err != nil {
			return err
		}
		if now.GetVersion() == 0 && name == "resume" {
			row(sys.stderr, "sweeps are not paused")
			return c.print(now)
		}
		err = c.change.make(cmd.Context(), name, false, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			now, err = send(ctx, &c, now.GetVersion(), dryRun)
			return nil, err
		})
		if err != nil {
			return err
		}
		return c.print(now)
	}
	return cmd
}
