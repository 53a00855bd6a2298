package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// retainCommand is the command that has stored records follow their policy.
type retainCommand struct {
	teamCommand
	retention                     warifuv1connect.RetentionServiceClient
	status, pause, resume, cancel bool
	wait                          bool
}

func newConsumersApplyRetention(sys *system) *cobra.Command {
	var c retainCommand
	cmd := &cobra.Command{
		Use: "apply-retention NAME", Short: "Have stored records follow the consumer's window and retention", Args: cobra.ExactArgs(1),
		ValidArgsFunction: c.client.completeFirst(c.client.completeConsumers),
		Long: `A policy that is changed holds for new records. This has those that are stored
follow its redelivery window and its retention; the rest of the policy they were
granted under stays. It counts first what changes, and asks where records are kept
for less long. The work is a job of the server, one at a time for each consumer:
--status shows it, and --pause, --resume and --cancel say what they do. What a job
that is cancelled has changed stays changed. --wait ends with exit code 1 unless the
job is done: it does not wait for one that is paused.`,
	}
	c.bind(sys, cmd)
	c.change.bindVersion(cmd)
	cmd.Flags().BoolVar(&c.status, "status", false, "show the newest job")
	cmd.Flags().BoolVar(&c.pause, "pause", false, "have the job wait")
	cmd.Flags().BoolVar(&c.resume, "resume", false, "have it go on")
	cmd.Flags().BoolVar(&c.cancel, "cancel", false, "end it")
	cmd.Flags().BoolVar(&c.wait, "wait", false, "wait until the job has ended, and fail unless it is done then")
	cmd.MarkFlagsMutuallyExclusive("status", "pause", "resume", "cancel")
	cmd.MarkFlagsMutuallyExclusive("wait", "pause")
	cmd.MarkFlagsMutuallyExclusive("wait", "cancel")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.out.validate(); err != nil {
			return err
		}
		conn, err := c.client.connection()
		if err != nil {
			return err
		}
		c.retention = warifuv1connect.NewRetentionServiceClient(conn)
		job, err := c.run(cmd.Context(), args[0])
		if err != nil || job == nil {
			return err
		}
		if c.wait && !c.change.dryRun {
			if job, err = c.await(cmd.Context(), job); err != nil {
				return err
			}
		}
		if err := c.printJob(job); err != nil {
			return err
		}
		if c.wait && !c.change.dryRun {
			return unfinished(job)
		}
		return nil
	}
	return cmd
}

// unfinished is the error of a job that was waited for and is not done.
func unfinished(job *warifuv1.RetentionJob) error {
	switch state := job.GetState(); {
	case state == warifuv1.JobState_JOB_STATE_DONE:
		return nil
	case job.GetPaused():
		return exit(exitFailed, errors.New("the job is paused: --resume has it go on"))
	default:
		return exit(exitFailed, fmt.Errorf("the job is %s: %s", word(state, "JOB_STATE_"), orDash(plain(job.GetError()))))
	}
}

// run does what the flags say; nil: it is printed already.
func (c *retainCommand) run(ctx context.Context, name string) (*warifuv1.RetentionJob, error) {
	if c.status {
		return c.job(ctx, name)
	}
	if err := c.change.prepare(); err != nil {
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
	return c.begin(ctx, name)
}

func (c *retainCommand) job(ctx context.Context, name string) (*warifuv1.RetentionJob, error) {
	a, err := call(ctx, &c.client, c.retention.GetRetentionJob, &warifuv1.GetRetentionJobRequest{Tenant: c.client.actsFor(), Consumer: name})
	return a.GetJob(), err
}

func (c *retainCommand) update(ctx context.Context, name string, action warifuv1.RetentionJobAction) (*warifuv1.RetentionJob, error) {
	a, err := call(ctx, &c.client, c.retention.UpdateRetentionJob, &warifuv1.UpdateRetentionJobRequest{
		Tenant: c.client.actsFor(), Consumer: name, Action: action, Change: c.change.change(c.change.expected, c.change.dryRun),
	})
	return a.GetJob(), err
}

// begin counts, asks, and starts the job.
func (c *retainCommand) begin(ctx context.Context, name string) (*warifuv1.RetentionJob, error) {
	effect, version, err := c.preview(ctx, name)
	if err != nil {
		return nil, err
	}
	if version, err = c.change.version(func() (int64, error) { return version, nil }); err != nil {
		return nil, err
	}
	if c.change.dryRun {
		row(c.sys.stderr, "dry run: nothing was changed")
		return nil, printMessage(c.sys, &c.out, effect, func(w io.Writer) { describeEffect(w, effect) })
	}
	row(c.sys.stderr, fmt.Sprintf("%d records: %d are kept longer, %d less long", effect.GetLooked(), effect.GetLonger(), effect.GetShorter()))
	var job *warifuv1.RetentionJob
	err = c.change.make(ctx, name, effect.GetShorter() > 0, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
		a, err := call(ctx, &c.client, c.retention.ApplyRetention, &warifuv1.ApplyRetentionRequest{
			Tenant: c.client.actsFor(), Consumer: name, Change: c.change.change(version, dryRun),
		})
		job = a.GetJob()
		return a.GetConsequence(), err
	})
	return job, err
}

// preview sums the pages.
func (c *retainCommand) preview(ctx context.Context, name string) (sum *warifuv1.RetentionEffect, version int64, err error) {
	sum = &warifuv1.RetentionEffect{}
	for token := ""; ; {
		a, err := call(ctx, &c.client, c.retention.PreviewRetention, &warifuv1.PreviewRetentionRequest{
			Tenant: c.client.actsFor(), Consumer: name, PageToken: token,
		})
		if err != nil {
			return nil, 0, err
		}
		addEffect(sum, a.GetEffect())
		if token == "" {
			version = a.GetVersion()
		}
		switch next := a.GetNextPageToken(); {
		case next == "":
			return sum, version, nil
		case next == token:
			return nil, 0, errSamePage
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
	row(w, "records", number(e.GetLooked()))
	row(w, "unchanged", number(e.GetUnchanged()))
	row(w, "kept longer", number(e.GetLonger()))
	row(w, "kept less long", number(e.GetShorter()))
	row(w, "same expiry", number(e.GetSameExpiry()))
	row(w, "")
	row(w, "BY UP TO", "LONGER", "LESS LONG")
	for _, s := range e.GetShifts() {
		by := "more"
		if s.GetUpTo() != nil {
			by = lengthText(s.GetUpTo().AsDuration())
		}
		row(w, by, number(s.GetLonger()), number(s.GetShorter()))
	}
}

// awaitPause is between two looks at a job.
const awaitPause = time.Second

// await waits until a job has ended, or waits itself.
func (c *retainCommand) await(ctx context.Context, job *warifuv1.RetentionJob) (*warifuv1.RetentionJob, error) {
	for !job.GetPaused() && (job.GetState() == warifuv1.JobState_JOB_STATE_PENDING || job.GetState() == warifuv1.JobState_JOB_STATE_RUNNING) {
		if err := pause(ctx, awaitPause); err != nil {
			return job, err
		}
		var err error
		if job, err = c.job(ctx, job.GetConsumer()); err != nil {
			return job, err
		}
	}
	return job, nil
}

func (c *retainCommand) printJob(j *warifuv1.RetentionJob) error {
	return printMessage(c.sys, &c.out, j, func(w io.Writer) {
		state := word(j.GetState(), "JOB_STATE_")
		if j.GetPaused() {
			state += ", paused"
		}
		row(w, "job", plain(j.GetId()))
		row(w, "consumer", plain(j.GetConsumer()))
		row(w, "state", state)
		row(w, "redelivery window", lengthText(j.GetRedeliveryWindow().AsDuration()))
		row(w, "retention", lengthText(j.GetRetention().AsDuration()))
		row(w, "looked at", number(j.GetLooked()))
		row(w, "changed", number(j.GetChanged()))
		row(w, "error", orDash(plain(j.GetError())))
		row(w, "updated", instant(j.GetUpdatedAt()))
	})
}
