package consumer

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/bulk"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/internal/progress"
)

const (
	// How long an isolated handler may block other messages. A single crash is usually not the
	// message's fault, so the first isolation is brief.
	briefIsolation = 5 * time.Second
	fullIsolation  = 30 * time.Second
	// A worker counts as recently started until it has run freshRuns times as many events as it works on at once, or
	// received freshDeliveries messages.
	freshRuns       = 4
	freshDeliveries = 10_000
)

var errCrashed = errors.New("attempts at this event keep ending without an outcome; its handler probably kills the worker")

// attempt links one Handler.Handle call to its job. If Handle is called directly, outside a
// consumer, it uses a zero attempt.
type attempt struct {
	job         *job
	invocation  *invocation // set instead of job when a Batch makes the call
	message     Message     // a copy, because an abandoned handler may still read it
	result      Attempt
	startedAt   time.Time // when it had its slot
	ranBefore   bool      // the handler has run earlier in this delivery
	afterOutage bool      // its latest failure was an Unavailable error
	claim       delivery.Effect
	member      *bulk.Member[task] // nil unless the attempt is one of a batch

	// mu lets a wrapping handler call Handle from other goroutines, and even after it has returned.
	mu    sync.Mutex
	ended bool

	// The handler sets these, with update.
	records        recordStore
	outcomeUnknown bool
	rolledBack     bool // an inbox has undone a failed run
	// anySchemeMatches means that the consumer's policy accepts digests with no scheme in common.
	anySchemeMatches bool
	lookupErr        error
	// found is the record's progress. It is valid if the claim was deferred, or a run has failed under a gated grant.
	found           progress.Progress
	deferred, gated bool
}

func attemptOf(m *Message) *attempt {
	if m == nil || m.attempt == nil {
		return &attempt{}
	}
	return m.attempt
}

// claim calls the handler once it has a slot. Losing the message later does not cancel the handler: the
// lease protects the event, and an interruption would leave the effect in doubt.
func (j *job) claim(ctx context.Context, effect delivery.Effect, in *delivery.Input) {
	startTick := j.beginTrail()
	in.Kind = delivery.Interrupted
	a := &attempt{job: j, message: j.Message, claim: effect, ranBefore: j.state.Ran, afterOutage: isUnavailable(j.handlerErr)}
	a.message.attempt = a
	e := j.event()
	if !a.perform(ctx, &e) {
		return
	}
	in.At, j.records = a.startedAt, a.records
	result := &a.result
	if a.gated && !result.Failed && j.unreported != nil { // the lease was lost, or a wrapping handler has dropped the error
		j.sendReport(ctx)
	}
	if j.requalify(ctx, a, result) {
		in.Kind = delivery.Outdated
		return
	}
	in.Kind, in.Delay = classify(&e, result, in.At), retryAfter(result.Err)
	// A wrapping handler may go on after a failure. The record that has deferred its next claim has the schedule.
	if a.deferred && (in.Kind == delivery.InProgress || in.Kind == delivery.Failed && a.gated && j.unreported == nil) {
		j.deferral(&a.found, in)
		return
	}
	in.Applied = result.Result.Applied
	in.Ran = in.Applied || result.Failed && a.lookupErr == nil
	in.OutcomeUnknown = a.outcomeUnknown
	j.noteResult(in, result)
	if result.Failed {
		j.finished, j.handlerErr = nil, result.Err
		// A wrapping handler's later claim sends the report without a schedule. The delivery then counts alone.
		if in.Gated = a.gated && j.unreported != nil; in.Gated {
			j.addProgress(&a.found, in)
		}
		in.Costly = errors.Is(result.Err, ErrHandlerTimeout) || !a.rolledBack && !warifu.IsRetryable(result.Err)
	}
	j.reportRun(in, startTick)
}

func (j *job) deferral(found *progress.Progress, in *delivery.Input) {
	if found.Crashes > 0 && j.awaitUnreadCopies(found) {
		in.Kind = delivery.Outdated
		return
	}
	in.Kind, in.Delay = delivery.Deferred, found.DueIn
	j.addProgress(found, in)
	j.cause = j.handlerErr // without one, the copies get the error of an earlier delivery
	if found.Crashes > 0 {
		j.cause = errCrashed
	}
}

func (j *job) addProgress(found *progress.Progress, in *delivery.Input) {
	in.Attempt, in.Crashes, in.Age, in.GivenUp = found.Attempt, found.Crashes, found.Age, found.GivenUp
	in.Schedule = delivery.DecodeSchedule(found.Note, time.Now(), j.rules.RetryPeriod)
}

func (j *job) noteResult(in *delivery.Input, a *Attempt) {
	// A look at the record before the run is due must not replace the error for which the message waits.
	if looked := in.Kind == delivery.InProgress || in.Kind == delivery.Undecided; !looked || !j.state.Schedule.Next.After(time.Now()) {
		j.setCause(in, a.Err)
	}
	j.stats.count(a)
	if in.Ran {
		j.handlerRuns.Add(1)
	}
	if a.Result.Applied {
		j.applied = &a.Result.Stored
	}
	if a.Result.Accepted {
		warnIfInvalidCompletion(j.log, a)
		j.result = &a.Result.Stored
		j.accepted.Add(1)
	}
}

func (j *job) setCause(in *delivery.Input, err error) {
	j.cause = err
	in.Unreachable = errors.Is(err, warifu.ErrUnavailable)
	if in.Kind == delivery.Misconfigured && !errors.Is(err, ErrConfig) {
		j.cause = ConfigError("%w", err)
	}
}

// perform sets the attempt's result. It returns false if the job must give up first.
func (a *attempt) perform(ctx context.Context, e *warifu.Event) bool {
	switch j := a.job; {
	case j.ahead != nil:
		a.result, a.startedAt, j.ahead = *j.ahead, time.Now(), nil
		return true
	case j.sharesBatch(a.claim):
		return a.handleInBatch(ctx, e)
	default:
		return j.acquireHandler() && a.handle(ctx, e)
	}
}

func (j *job) acquireHandler() bool {
	select {
	case j.handlers <- struct{}{}: // the full select would also lock two channels that all jobs share
		return true
	default:
	}
	select {
	case j.handlers <- struct{}{}:
		return true
	case <-j.Revoked:
	case <-j.stopping.Done():
	}
	return false
}

// handle takes the isolation locks, and calls the handler unless the job must give up. It frees the slot.
func (a *attempt) handle(ctx context.Context, e *warifu.Event) (called bool) {
	j := a.job
	defer func() { <-j.handlers }()
	a.startedAt = time.Now()
	var settling time.Duration
	switch a.claim.Isolation {
	case delivery.Shared:
		defer j.lastTry.enter(j.stopping)()
		defer j.isolation.enter(j.stopping)()
	case delivery.Briefly:
		defer j.lastTry.enter(j.stopping)()
		defer j.isolateBriefly()()
	case delivery.Alone:
		defer j.lastTry.enter(j.stopping)()
		defer j.isolation.enterAlone(j.stopping, fullIsolation)()
		settling = j.untilSettled()
	case delivery.LastTry: // another handler's crash would dead-letter the message
		defer j.lastTry.enterAlone(j.stopping, max(fullIsolation, j.cfg.StallTimeout))()
		defer j.isolation.enterAlone(j.stopping, fullIsolation)()
		settling = j.untilSettled()
	}
	defer a.update(func() { a.ended = true })
	if j.wait(j.stopping.Done(), settling, nil) == delivery.Interrupted {
		return false
	}
	a.result = j.cfg.Handler.Handle(ctx, *e, &a.message)
	return true
}

// isolateBriefly waits only briefly for its turn, because a crash can interrupt many events.
func (l *loop) isolateBriefly() (leave func()) {
	turn, cancel := context.WithTimeout(l.stopping, 2*briefIsolation)
	defer cancel()
	return l.isolation.enterAlone(turn, briefIsolation)
}

func (l *loop) untilSettled() time.Duration {
	return time.Until(*cmp.Or(l.settledAt.Load(), &time.Time{}))
}

// update makes a handler's change to the attempt or its job, unless the attempt has ended.
func (a *attempt) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.ended {
		change()
	}
}
