package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

type sweepService struct{ *Admin }

// Time limits for RunSweep and PreviewSweep, which must return before the RPC deadline.
const (
	sweepTimeDefault, sweepTimeMin, sweepTimeMax = 4 * time.Second, time.Millisecond, 30 * time.Second
	limitSweepTime                               = "1ms-30s, or unset for 4s"
)

var errNoSweeper = fault.New(warifuv1.Reason_REASON_PRECONDITION, "sweeping is not enabled on this server")

func (ss *sweepService) sweepCaller(ctx context.Context) (*caller, error) {
	actor, err := ss.resolveCaller(ctx, "")
	if err == nil && ss.cfg.Sweeper == nil {
		err = errNoSweeper
	}
	return actor, err
}

// GetSweep returns the sweep progress of all shards.
func (ss *sweepService) GetSweep(ctx context.Context, _ *warifuv1.GetSweepRequest) (*warifuv1.GetSweepResponse, error) {
	if _, err := ss.sweepCaller(ctx); err != nil {
		return nil, err
	}
	s, err := ss.status(ctx)
	return &warifuv1.GetSweepResponse{Sweeps: s}, err
}

func (ss *sweepService) status(ctx context.Context) (*warifuv1.Sweeps, error) {
	st, err := ss.cfg.Sweeper.Status(ctx)
	if err != nil {
		return nil, readFault(err)
	}
	return sweepsMessage(&st), nil
}

// PauseSweep pauses sweeps on all servers.
func (ss *sweepService) PauseSweep(ctx context.Context, m *warifuv1.PauseSweepRequest) (*warifuv1.PauseSweepResponse, error) {
	s, err := ss.pauseOrResume(ctx, m.GetChange(), false, func(e registry.AuditEntry) error {
		_, err := ss.cfg.Sweeper.Pause(ctx, e)
		return err
	})
	return &warifuv1.PauseSweepResponse{Sweeps: s}, err
}

// ResumeSweep resumes paused sweeps.
func (ss *sweepService) ResumeSweep(ctx context.Context, m *warifuv1.ResumeSweepRequest) (*warifuv1.ResumeSweepResponse, error) {
	s, err := ss.pauseOrResume(ctx, m.GetChange(), true, func(e registry.AuditEntry) error { return ss.cfg.Sweeper.Resume(ctx, e) })
	return &warifuv1.ResumeSweepResponse{Sweeps: s}, err
}

// pauseOrResume validates the request and runs the callback, unless sweeps are already in the
// requested state. A request to resume must carry the version of the current pause, so that an
// operator cannot lift a newer pause by accident.
func (ss *sweepService) pauseOrResume(ctx context.Context, c *warifuv1.Change, resume bool, apply func(registry.AuditEntry) error) (*warifuv1.Sweeps, error) {
	if err := validateChange(c, resume); err != nil {
		return nil, err
	}
	actor, err := ss.sweepCaller(ctx)
	if err != nil {
		return nil, err
	}
	current, err := ss.status(ctx)
	if err != nil {
		return nil, err
	}
	paused := current.GetPause() != nil
	if paused && (resume || c.GetExpectedVersion() != 0) || !paused && !resume {
		if err := checkVersion(c, current.GetVersion()); err != nil {
			return nil, err
		}
	}
	if paused != resume || c.GetDryRun() {
		return current, nil
	}
	if err := apply(actor.auditEntry("", "sweep", c, nil, nil)); err != nil {
		return nil, writeFault(err)
	}
	return afterCommit(ss.status(ctx))
}

// RunSweep deletes expired records immediately, within the requested time limit.
func (ss *sweepService) RunSweep(ctx context.Context, m *warifuv1.RunSweepRequest) (*warifuv1.RunSweepResponse, error) {
	if _, err := ss.sweepCaller(ctx); err != nil {
		return nil, err
	}
	bounded, cancel, err := withSweepTimeout(ctx, m.GetTimeMax())
	if err != nil {
		return nil, err
	}
	defer cancel()
	done, err := ss.cfg.Sweeper.RunOnce(bounded)
	if err := sweepFault(ctx, bounded, err); err != nil {
		return nil, err
	}
	return &warifuv1.RunSweepResponse{
		Looked: done.Looked, Deleted: done.Deleted, Shards: uint32(done.Shards), Held: uint32(done.Held), Complete: done.Complete && err == nil, //nolint:gosec // shard counts are small
	}, nil
}

// PreviewSweep counts the records that a sweep would delete.
func (ss *sweepService) PreviewSweep(ctx context.Context, m *warifuv1.PreviewSweepRequest) (*warifuv1.PreviewSweepResponse, error) {
	if _, err := ss.sweepCaller(ctx); err != nil {
		return nil, err
	}
	bounded, cancel, err := withSweepTimeout(ctx, m.GetTimeMax())
	if err != nil {
		return nil, err
	}
	defer cancel()
	p, err := ss.cfg.Sweeper.Preview(bounded)
	if err := sweepFault(ctx, bounded, err); err != nil {
		return nil, err
	}
	return &warifuv1.PreviewSweepResponse{Due: p.Due, Looked: p.Looked, OldestDueAt: optionalTimestamp(p.OldestDue), Complete: p.Complete && err == nil}, nil
}

func withSweepTimeout(ctx context.Context, d *durationpb.Duration) (context.Context, context.CancelFunc, error) {
	limit := sweepTimeDefault
	if d != nil {
		if limit = d.AsDuration(); d.CheckValid() != nil || limit < sweepTimeMin || limit > sweepTimeMax {
			return nil, nil, fault.Invalid("time_max", limitSweepTime)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	return ctx, cancel, nil
}

// sweepFault maps a sweep error to an API error. Reaching the requested time limit is not an error,
// and the caller returns the partial result.
func sweepFault(ctx, bounded context.Context, err error) error {
	switch {
	case err == nil, pastDeadline(bounded) && ctx.Err() == nil:
		return nil
	case errors.Is(err, sweep.ErrPaused):
		return fault.New(warifuv1.Reason_REASON_PRECONDITION, "sweeps are paused; resume them first")
	case errors.Is(err, storage.ErrClockSuspect):
		return fault.New(warifuv1.Reason_REASON_CLOCK_SUSPECT, "the store's clock jumped and is not confirmed yet, so the sweep deletes nothing; retry later").WithCause(err)
	}
	return readFault(fmt.Errorf("sweep: %w", err))
}

// pastDeadline reads the clock, because a store call's own timer can fire before that of ctx.
func pastDeadline(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) <= 0 //nolint:forbidigo // context deadlines use the real clock
}

var sweepStates = map[sweep.State]warifuv1.SweepState{
	sweep.Idle: warifuv1.SweepState_SWEEP_STATE_IDLE, sweep.Running: warifuv1.SweepState_SWEEP_STATE_RUNNING,
	sweep.Paused: warifuv1.SweepState_SWEEP_STATE_PAUSED, sweep.ClockSuspect: warifuv1.SweepState_SWEEP_STATE_CLOCK_SUSPECT,
	sweep.Failing: warifuv1.SweepState_SWEEP_STATE_FAILING,
}

func sweepsMessage(st *sweep.Status) *warifuv1.Sweeps {
	out := &warifuv1.Sweeps{Now: optionalTimestamp(st.Now), Grace: durationpb.New(st.Grace)}
	if p := st.Paused; p != nil {
		out.Pause = &warifuv1.SweepPause{Actor: p.Actor, Reason: p.Reason, Since: optionalTimestamp(p.Since)}
		out.Version = int64(p.Since)
	}
	for i := range st.Shards {
		s := &st.Shards[i]
		out.Shards = append(out.Shards, &warifuv1.SweepShard{
			Shard: uint32(s.Shard), State: sweepStates[s.State], Error: s.Error, Owner: s.Owner, //nolint:gosec // shard numbers are small
			BeganAt: optionalTimestamp(s.Began), DoneAt: optionalTimestamp(s.Done), Looked: s.Looked, Deleted: s.Deleted, RunDeleted: s.Run,
			Lag: durationpb.New(s.Lag), Backlog: s.Backlog, ExpiringPerSecond: s.Expiring, OldestDueAt: optionalTimestamp(s.OldestDue),
		})
	}
	return out
}
