package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
	"github.com/warifu/warifu/internal/input"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

type applyRetentionCommand struct {
	tenantAdminCommand
	retention                     warifuv1connect.RetentionServiceClient
	status, pause, resume, cancel bool
	wait, noCount                 bool
}

func newConsumersApplyRetention(sys *system.System) *cobra.Command {
	var c applyRetentionCommand
	cmd := &cobra.Command{
		Use: "apply-retention NAME", Short: "Apply a consumer's current redelivery window and retention to existing records", Args: cobra.ExactArgs(1),
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteConsumers),
		Long: `A longer retention reaches existing records by itself, through a job that this command
can show and pause. Other changes affect only new records. This command applies the
current redelivery window and retention to all existing records. They keep the rest
of the policy that they were granted under. The command first counts the affected
records, and asks for confirmation if any would expire sooner. The count reads all of
the consumer's records. --no-count skips it, and the command then always asks.

The server does the work in a background job, one at a time for each consumer.
Cancelling a job does not undo its changes. With --wait, the exit code is 1 if the
job fails, is cancelled or is paused.`,
		Example: `  warifu consumers apply-retention payments --dry-run
  warifu consumers apply-retention payments --wait --reason "retention is now 14 days"
  warifu consumers apply-retention payments --status`,
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.Flags().BoolVar(&c.status, "status", false, "show the latest job")
	cmd.Flags().BoolVar(&c.pause, "pause", false, "pause the job")
	cmd.Flags().BoolVar(&c.resume, "resume", false, "resume the paused job")
	cmd.Flags().BoolVar(&c.cancel, "cancel", false, "cancel the job")
	cmd.Flags().BoolVar(&c.wait, "wait", false, "wait for the job to stop, and fail unless it succeeded")
	cmd.Flags().BoolVar(&c.noCount, "no-count", false, "start the job without counting the affected records first")
	cmd.MarkFlagsMutuallyExclusive("status", "pause", "resume", "cancel")
	cmd.MarkFlagsMutuallyExclusive("no-count", "dry-run")
	cmd.MarkFlagsMutuallyExclusive("wait", "pause")
	cmd.MarkFlagsMutuallyExclusive("wait", "cancel")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.out.Validate(); err != nil {
			return err
		}
		conn, err := c.client.Connection()
		if err != nil {
			return err
		}
		c.retention = warifuv1connect.NewRetentionServiceClient(conn)
		job, err := c.run(cmd.Context(), args[0])
		if err != nil || job == nil {
			return err
		}
		if c.wait && !c.change.DryRun {
			if job, err = c.await(cmd.Context(), job); err != nil {
				return err
			}
		}
		if err := c.printJob(job); err != nil {
			return err
		}
		if c.wait && !c.change.DryRun {
			return jobError(job)
		}
		return nil
	}
	return cmd
}

// jobError returns the result of --wait: an error unless the server's background job succeeded.
func jobError(job *warifuv1.RetentionJob) error {
	switch state := job.GetState(); {
	case state == warifuv1.JobState_JOB_STATE_DONE:
		return nil
	case job.GetPaused():
		return exit.With(exit.Failed, errors.New("the job is paused; pass --resume to continue it"))
	default:
		return exit.With(exit.Failed, fmt.Errorf("the job is %s: %s", output.Enum(state, "JOB_STATE_"), output.OrDash(output.Plain(job.GetError()))))
	}
}

// run performs the selected action. It returns no job if it has printed a dry-run preview.
func (c *applyRetentionCommand) run(ctx context.Context, name string) (*warifuv1.RetentionJob, error) {
	if c.status {
		return c.job(ctx, name)
	}
	if err := c.change.Prepare(); err != nil {
		return nil, err
	}
	switch {
	case c.pause:
		return c.update(ctx, name, warifuv1.RetentionJobAction_RETENTION_JOB_ACTION_PAUSE)
	case c.resume:
		return c.update(ctx, name, warifuv1.RetentionJobAction_RETENTION_JOB_ACTION_RESUME)
	case c.cancel:
		return c.update(ctx, name, warifuv1.RetentionJobAction_RETENTION_JOB_ACTION_CANCEL)
	}
	return c.start(ctx, name)
}

func (c *applyRetentionCommand) job(ctx context.Context, name string) (*warifuv1.RetentionJob, error) {
	resp, err := client.Call(ctx, &c.client, c.retention.GetRetentionJob, &warifuv1.GetRetentionJobRequest{Tenant: c.client.Tenant(), Consumer: name})
	return resp.GetJob(), err
}

func (c *applyRetentionCommand) update(ctx context.Context, name string, action warifuv1.RetentionJobAction) (*warifuv1.RetentionJob, error) {
	resp, err := client.Call(ctx, &c.client, c.retention.UpdateRetentionJob, &warifuv1.UpdateRetentionJobRequest{
		Tenant: c.client.Tenant(), Consumer: name, Action: action, Change: c.change.Message(c.change.ExpectedVersion, c.change.DryRun),
	})
	return resp.GetJob(), err
}

func (c *applyRetentionCommand) start(ctx context.Context, name string) (*warifuv1.RetentionJob, error) {
	effect, version, err := c.preview(ctx, name)
	if err != nil {
		return nil, err
	}
	if version, err = c.change.Version(func() (int64, error) { return version, nil }); err != nil {
		return nil, err
	}
	if c.change.DryRun {
		output.Row(c.sys.Stderr, "dry run: nothing was changed")
		return nil, client.PrintMessage(c.sys, &c.out, effect, func(w io.Writer) { describeEffect(w, effect) })
	}
	if c.noCount {
		output.Row(c.sys.Stderr, "the records were not counted; some may expire sooner")
	} else {
		output.Row(c.sys.Stderr, effectSummary(effect))
	}
	if effect.GetLonger() > 0 {
		output.Row(c.sys.Stderr, "a record that expires before the job reaches it is not extended")
	}
	var job *warifuv1.RetentionJob
	err = c.change.Apply(ctx, name, c.noCount || effect.GetShorter() > 0, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
		resp, err := client.Call(ctx, &c.client, c.retention.ApplyRetention, &warifuv1.ApplyRetentionRequest{
			Tenant: c.client.Tenant(), Consumer: name, Change: c.change.Message(version, dryRun),
		})
		job = resp.GetJob()
		return resp.GetConsequence(), err
	})
	return job, err
}

func effectSummary(e *warifuv1.RetentionEffect) string {
	return fmt.Sprintf("%d records: %d will expire later, %d sooner", e.GetLooked(), e.GetLonger(), e.GetShorter())
}

// preview counts the records that the job would change. It also returns the consumer's version,
// for which the first page is enough.
func (c *applyRetentionCommand) preview(ctx context.Context, name string) (sum *warifuv1.RetentionEffect, version int64, err error) {
	sum = &warifuv1.RetentionEffect{}
	work := task.Start(c.sys, "counting", "nothing has been changed; --no-count starts the job without this count")
	defer work.Stop()
	for token := ""; ; {
		resp, err := client.Call(ctx, &c.client, c.retention.PreviewRetention, &warifuv1.PreviewRetentionRequest{
			Tenant: c.client.Tenant(), Consumer: name, PageToken: token,
		})
		if err != nil {
			return nil, 0, err
		}
		addEffect(sum, resp.GetEffect())
		work.Setf("counted %s", effectSummary(sum))
		if token == "" {
			version = resp.GetVersion()
		}
		switch next := resp.GetNextPageToken(); {
		case next == "", c.noCount:
			return sum, version, nil
		case next == token:
			return nil, 0, client.ErrSamePage
		default:
			token = next
		}
	}
}

func addEffect(sum, e *warifuv1.RetentionEffect) {
	sum.Looked += e.GetLooked()
	sum.Unchanged += e.GetUnchanged()
	sum.Longer += e.GetLonger()
	sum.Shorter += e.GetShorter()
	sum.SameExpiry += e.GetSameExpiry()
	if sum.Shifts == nil {
		sum.Shifts = e.GetShifts()
		return
	}
	for i, s := range e.GetShifts() {
		if i < len(sum.GetShifts()) {
			sum.Shifts[i].Longer += s.GetLonger()
			sum.Shifts[i].Shorter += s.GetShorter()
		}
	}
}

func describeEffect(w io.Writer, e *warifuv1.RetentionEffect) {
	output.Row(w, "records", output.Number(e.GetLooked()))
	output.Row(w, "unchanged", output.Number(e.GetUnchanged()))
	output.Row(w, "expire later", output.Number(e.GetLonger()))
	output.Row(w, "expire sooner", output.Number(e.GetShorter()))
	output.Row(w, "same expiry", output.Number(e.GetSameExpiry()))
	output.Row(w, "")
	output.Row(w, "BY UP TO", "LATER", "SOONER")
	for _, s := range e.GetShifts() {
		by := "more"
		if s.GetUpTo() != nil {
			by = input.FormatDuration(s.GetUpTo().AsDuration())
		}
		output.Row(w, by, output.Number(s.GetLonger()), output.Number(s.GetShorter()))
	}
}

const jobPollInterval = time.Second

// await polls until the job has finished or is paused.
func (c *applyRetentionCommand) await(ctx context.Context, job *warifuv1.RetentionJob) (*warifuv1.RetentionJob, error) {
	work := task.Start(c.sys, "waiting for the job", "the job continues on the server; --status --wait follows it, and --pause or --cancel stops it")
	defer work.Stop()
	for !job.GetPaused() && (job.GetState() == warifuv1.JobState_JOB_STATE_PENDING || job.GetState() == warifuv1.JobState_JOB_STATE_RUNNING) {
		work.Setf("the job has scanned %d records and changed %d", job.GetLooked(), job.GetChanged())
		if err := backoff.Sleep(ctx, jobPollInterval); err != nil {
			return job, err
		}
		var err error
		if job, err = c.job(ctx, job.GetConsumer()); err != nil {
			return job, err
		}
	}
	return job, nil
}

func (c *applyRetentionCommand) printJob(j *warifuv1.RetentionJob) error {
	return client.PrintMessage(c.sys, &c.out, j, func(w io.Writer) {
		state := output.Enum(j.GetState(), "JOB_STATE_")
		if j.GetPaused() {
			state += ", paused"
		}
		output.Row(w, "job", output.Plain(j.GetId()))
		output.Row(w, "consumer", output.Plain(j.GetConsumer()))
		output.Row(w, "state", state)
		output.Row(w, "redelivery window", input.FormatDuration(j.GetRedeliveryWindow().AsDuration()))
		output.Row(w, "retention", input.FormatDuration(j.GetRetention().AsDuration()))
		output.Row(w, "scanned", output.Number(j.GetLooked()))
		output.Row(w, "changed", output.Number(j.GetChanged()))
		output.Row(w, "error", output.OrDash(output.Plain(j.GetError())))
		output.Row(w, "updated", output.Time(j.GetUpdatedAt()))
	})
}
