package consumer

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/propagation"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/internal/identity"
	"github.com/warifu/warifu/sdk/go/internal/outage"
)

// job performs the effects of one delivery. Package delivery makes the decisions.
type job struct {
	*subscriber
	Delivery
	state    delivery.State
	dueAt    time.Time // when the message arrived or, for a parked copy, when to retry it
	place    place
	identity identity.Identity
	// anonymous stands in for the event ID in the worker's own tables, if an observed message has none.
	anonymous string
	reuse     *reuse // nil unless the event ID may need to be qualified
	lineage   lineage
	heartbeat heartbeat
	// reopenGate is nil unless the delivery keeps other messages from being read.
	reopenGate func()
	readTurn   *readTurn // nil unless the first read is recorded, and is still to come

	arrival  int64    // orders the messages of a batch
	gathered bool     // it has joined a batch before
	alone    bool     // its batch has failed, so it runs by itself
	ahead    *Attempt // the result of a batch that has taken the message along, until its own attempt

	trail     outage.Trail
	readyTick int64 // when the message became ready to run; 0 after its first attempt

	records    recordStore // nil until a Service or Inbox handler has been called
	cause      error       // of the latest failure
	handlerErr error       // of the latest failed run
	oversize   error       // why the latest copy did not fit
	result     *warifu.Stored
	applied    *warifu.Stored // what the handler returned, even if Warifu has not accepted it
	// carried has arrived with the message, and finished comes from a run on this worker.
	carried, finished *carriedCompletion
	unreported        *failureReport // nil unless the record lacks a failure

	// These are atomic because the watchdog goroutine, which reports stuck jobs, reads them.
	eventID      atomic.Pointer[string]    // nil until the message is identified
	handlerStart atomic.Pointer[time.Time] // nil unless the handler is running
}

// run takes the delivery to its end. work outlives the loop's stop by up to Config.DrainTimeout.
func (j *job) run(work context.Context) {
	j.heartbeat.start(j.AckTimeout/3, func() { _ = j.call(work, "keep alive", j.Receipt.KeepAlive) })
	if j.readTurn != nil {
		j.beginRecordedRead(work)
	}
	if j.reopenGate != nil {
		defer j.reopenGate()
	}
	settled := j.drive(j.Message.traced(work)) == delivery.Acknowledge
	j.unlockLineage()
	j.forgetCompletion()
	if !settled && j.stopping.Err() != nil {
		j.awaitFetchEnd()
	}
	j.heartbeat.stop()
	// After an error here, the broker redelivers the message, and deduplication absorbs that.
	switch {
	case isClosed(j.Revoked):
		j.ackRevoked(work, settled)
	case settled:
		j.ack(work)
	default:
		_ = j.call(work, "release", j.Receipt.Release)
	}
}

// drive steps the delivery to its last effect, which it returns.
func (j *job) drive(ctx context.Context) delivery.EffectKind {
	for in := (&delivery.Input{Kind: delivery.Arrived}); ; {
		effect := j.step(ctx, in)
		*in = delivery.Input{}
		switch effect.Kind {
		case delivery.Read:
			j.readWhenOpen(in)
		case delivery.AwaitTurn:
			j.awaitTurn(effect.Delay, in)
		case delivery.CheckIDs:
			in.Kind = j.checkIDs()
		case delivery.Wait:
			in.Kind = j.waitFor(effect)
		case delivery.WaitInDrain:
			in.Kind = j.wait(j.aborted, effect.Delay, nil)
		case delivery.AwaitProbe:
			in.Kind = j.awaitProbe()
		case delivery.Claim:
			j.claim(ctx, effect, in)
		case delivery.Save:
			in.Kind = j.save(ctx, effect.GiveUp)
		case delivery.Park, delivery.DeadLetter, delivery.PutBack:
			j.publish(ctx, effect.Kind, in)
		case delivery.Acknowledge, delivery.Requeue:
			return effect.Kind
		}
	}
}

// step adds the worker's situation to the input, and performs the step's signals.
func (j *job) step(ctx context.Context, in *delivery.Input) delivery.Effect {
	in.Now, in.Random = time.Now(), rand.Float64()
	in.Stopping = j.stopping.Err() != nil && j.ahead == nil // a message that has run is acknowledged, even in a drain
	in.Cancelled, in.Revoked = ctx.Err() != nil, isClosed(j.Revoked)
	in.Paused, in.Accepted = j.place.paused, j.accepted.Load()
	in.Behind = j.place.turn != nil && !j.place.keyUnknown && !isClosed(j.place.turn)
	in.Superseded, in.Finished = j.lineage.superseded(), j.finished != nil && (!in.Revoked || j.settings.CopiesRevoked)
	pause := j.detector.pause.Load()
	in.Outage = j.trail.InPause || pause != nil // the pause may have ended just now
	in.StillFailing = pause != nil && in.Now.Sub(pause.failedAt) < delivery.RetryDelayMax
	in.Crowded = j.cause != nil && j.window.crowded(j)
	in.Fresh = j.fresh()
	in.Unreported = j.unreported != nil

	var effects delivery.Effects
	j.state, effects = delivery.Step(&j.rules, &j.state, in)
	for s := delivery.Signal(1); s <= effects.Signals; s <<= 1 {
		if effects.Signals&s != 0 {
			j.signal(ctx, s)
		}
	}
	return effects.Next
}

func (l *loop) fresh() bool {
	return l.handlerRuns.Load() < int64(freshRuns*l.cfg.inFlight()) && l.stats.received.Load() < freshDeliveries
}

func (j *job) signal(ctx context.Context, s delivery.Signal) {
	switch s {
	case delivery.PauseFetching, delivery.ResumeFetching:
		j.setPaused(s == delivery.PauseFetching)
	case delivery.AllowProbe:
		j.window.allowProbe()
	case delivery.Yield:
		j.window.yield(j)
	case delivery.DelayIsolation:
		j.settledAt.Store(new(time.Now().Add(delivery.SettleTime)))
	case delivery.KeepSchedule:
		j.schedules.put(j.eventName(), j.state.Schedule, waitingMax)
	case delivery.StopWorker:
		j.stop(j.cause)
	default:
		j.logSignal(ctx, s)
	}
}

func (j *job) setPaused(paused bool) {
	switch {
	case paused == j.place.paused:
	case !paused:
		j.window.addPaused(-1)
	case j.window.addPaused(1) == 1:
		j.logPause()
	}
	j.place.paused = paused
}

func (j *job) awaitTurn(limit time.Duration, in *delivery.Input) {
	in.Kind = delivery.Elapsed
	switch {
	case j.place.turn == nil:
	case limit > 0:
		j.wait(j.aborted, limit, j.place.turn)
	default:
		j.offer()
		select {
		case <-j.place.turn:
		case <-j.Revoked:
		}
		j.withdrawOffer()
		j.readyTick = j.detector.tick()
	}
	if limit == 0 {
		in.Delay, in.Schedule = time.Until(j.dueAt), j.earlierSchedule()
	}
}

// earlierSchedule returns the schedule of the delivery that this one replaces.
func (j *job) earlierSchedule() delivery.Schedule {
	if !j.state.Schedule.Next.IsZero() {
		return delivery.Schedule{}
	}
	schedule, kept := j.schedules.take(j.eventName())
	if !kept && j.Parked {
		return j.parkedSchedule()
	}
	return schedule
}

func (j *job) parkedSchedule() delivery.Schedule {
	return delivery.DecodeSchedule(j.parkedHeader(), time.Now(), j.rules.RetryPeriod)
}

func (j *job) waitFor(effect delivery.Effect) delivery.InputKind {
	if effect.Watched {
		return j.waitWatched(effect.Delay)
	}
	return j.wait(j.stopping.Done(), effect.Delay, nil)
}

// wait sleeps for d, or until early is closed. Both interrupt and a revocation interrupt it.
func (j *job) wait(interrupt <-chan struct{}, d time.Duration, early <-chan struct{}) delivery.InputKind {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-early:
		case <-j.Revoked:
		case <-interrupt:
		}
	}
	if isClosed(interrupt) || isClosed(j.Revoked) {
		return delivery.Interrupted
	}
	return delivery.Elapsed
}

func (j *job) call(ctx context.Context, operation string, fn func(context.Context) error) error {
	return j.callBroker(ctx, j.log, operation, fn)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// traced continues the producer's W3C trace.
func (m *Message) traced(ctx context.Context) context.Context {
	parent := m.Header("traceparent")
	if parent == "" {
		return ctx
	}
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{"traceparent": parent, "tracestate": m.Header("tracestate")})
}
