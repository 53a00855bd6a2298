package consumer

import (
	"cmp"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/internal/outage"
)

// detector shares one [outage.State] among a worker's jobs.
type detector struct {
	policy outage.Policy
	clock  atomic.Int64
	turn   chan struct{}         // a lock, held for the message that probes next
	pause  atomic.Pointer[pause] // nil while the worker is healthy

	mu    sync.Mutex
	state outage.State
}

type pause struct {
	resumed  chan struct{}
	interval time.Duration // between probes
	failedAt time.Time     // of the latest probe
	cause    error
}

// ended returns a channel that is closed when the pause ends, or nil if there is none.
func (p *pause) ended() <-chan struct{} {
	if p == nil {
		return nil
	}
	return p.resumed
}

func newDetector(cfg *Config) *detector {
	policy := outage.Policy{Detect: cfg.MaxPause >= 0, RetryDelay: cfg.RetryDelay, PauseMax: cfg.MaxPause}
	return &detector{policy: policy, turn: make(chan struct{}, 1)}
}

func (d *detector) tick() int64 { return d.clock.Add(1) }

func (d *detector) step(t *outage.Trail, in outage.Input, cause error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.state, *t = outage.Step(d.policy, d.state, *t, in)
	switch p := d.pause.Load(); {
	case d.state.Interval == 0 && p != nil:
		d.pause.Store(nil)
		close(p.resumed)
	case d.state.Interval > 0 && p == nil:
		d.pause.Store(&pause{make(chan struct{}), d.state.Interval, in.Now, cause})
	case d.state.Interval > 0 && t.InPause:
		d.pause.Store(&pause{p.resumed, d.state.Interval, in.Now, cause})
	}
}

// beginTrail returns when an attempt starts, by the detector's clock. The first attempt at a source
// message starts when the message is ready to run.
func (j *job) beginTrail() int64 {
	ready := j.readyTick
	j.readyTick = 0
	if s := &j.state.Schedule; ready != 0 && !s.Next.IsZero() {
		j.detector.mu.Lock()
		defer j.detector.mu.Unlock()
		j.trail.WasAtFault = s.AtFault || s.Failures > 0 && j.detector.state.WorkedAt.After(s.Since)
	}
	if ready == 0 || j.Parked {
		return j.detector.tick()
	}
	return ready
}

// reportRun tells the detector how an attempt has ended, and adds its answer to the input.
func (j *job) reportRun(in *delivery.Input, startTick int64) {
	run := outage.Input{StartedAt: in.At, StartTick: startTick, Succeeded: in.Applied}
	switch {
	case in.Kind == delivery.Failed, in.Kind == delivery.Unavailable:
		run.ID, run.Now, run.Tick = cmp.Or(j.identity.ID, j.anonymous), time.Now(), j.detector.tick()
		run.Unavailable, run.OutcomeUnknown = in.Kind == delivery.Unavailable, in.OutcomeUnknown
		run.TimedOut = errors.Is(j.cause, ErrHandlerTimeout)
	case !in.Applied:
		return
	}
	j.detector.step(&j.trail, run, j.cause)
	in.Counts, in.AtFault = j.trail.Counts, j.trail.AtFault
}

// awaitProbe waits for the message's turn to probe, or for the pause to end.
func (j *job) awaitProbe() delivery.InputKind {
	p := j.detector.pause.Load()
	if p == nil {
		return delivery.Elapsed
	}
	j.stats.paused.Add(1)
	defer j.stats.paused.Add(-1)
	select {
	case j.detector.turn <- struct{}{}:
		defer func() { <-j.detector.turn }()
	case <-p.resumed:
	case <-j.Revoked:
	case <-j.stopping.Done():
	}
	return j.wait(j.stopping.Done(), p.interval, p.resumed)
}
