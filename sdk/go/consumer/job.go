package consumer

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.opentelemetry.io/otel/propagation"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/identity"
)

// job takes one delivery from fetch to settlement.
type job struct {
	*subscriber
	*Delivery
	previous <-chan struct{} // closed when the preceding job of the order key ends
	done     chan struct{}
	paused   bool
	identity identity.Identity
	result   *warifu.Stored
}

func (j *job) run(ctx, work context.Context) {
	stopHeartbeat := startHeartbeat(j.AckTimeout/3, func() { j.call(work, "keep alive", j.Receipt.KeepAlive) })
	settled := j.process(ctx, j.traced(work))
	j.setPaused(nil)
	stopHeartbeat()
	switch {
	case j.revoked():
	case settled:
		j.call(identity.NewContext(work, &j.identity), "acknowledge", func(ctx context.Context) error { return j.Receipt.Ack(ctx, j.result) })
	default:
		j.call(work, "release", j.Receipt.Release)
	}
}

// process reports whether the message may be acknowledged. It gives up only when
// ctx ends or the delivery is revoked. Both also stop the jobs queued behind it, so
// none of them overtakes this one.
func (j *job) process(ctx, work context.Context) bool {
	var due time.Duration
	if j.Parked {
		j.Message.Topic = j.Message.Header(HeaderTopic)
		due = untilDue(j.Message.Header(HeaderRetryAt), time.Now(), j.cfg.ParkDelay)
	}
	reason, err := j.identify()
	if errors.Is(err, ErrConfig) {
		j.stop(err)
	}
	if j.previous != nil {
		<-j.previous
	}
	if err != nil {
		return j.deadLetterUnusable(ctx, work, reason, err)
	}
	j.warnIfRenamed()
	event := warifu.Event{Consumer: j.cfg.Name, ID: j.identity.ID, Digests: j.identity.Digests, Time: j.identity.Time}
	return j.wait(ctx, due, nil) && j.handle(ctx, work, &event)
}

func (j *job) deadLetterUnusable(ctx, work context.Context, reason Reason, cause error) bool {
	if !j.wait(ctx, guardGrace, j.guard.seen) {
		return false
	}
	if err := j.guard.check(cause); err != nil {
		j.stop(err)
		return false
	}
	return j.forward(ctx, work, DeadLetter, reason, cause)
}

func (j *job) handle(ctx, work context.Context, e *warifu.Event) bool {
	for failures, waits := 0, 0; ; {
		attempt, ok := j.attempt(ctx, work, e)
		if !ok {
			return false
		}
		next, reason := decide(e, &attempt, failures+1 >= j.cfg.MaxAttempts)
		j.stats.count(&attempt)
		if next != actionPause {
			j.setPaused(nil)
		}
		var d time.Duration
		switch next {
		case actionAck:
			j.result = &attempt.Result.Stored
			return true
		case actionDeadLetter:
			// A handler that failed because the drain timed out gets another delivery.
			return work.Err() == nil && j.forward(ctx, work, DeadLetter, reason, attempt.Err)
		case actionPark:
			return j.forward(ctx, work, Parking, reason, attempt.Err)
		case actionStop:
			j.stop(ConfigError("%w", attempt.Err))
		case actionRetry:
			j.cfg.Logger.WarnContext(work, "warifu: handler failed", "attempt", failures+1, "error", attempt.Err)
			d = delay(j.cfg.RetryDelay, retryDelayMax, failures, rand.Float64())
			failures, waits = failures+1, 0
		case actionWait:
			d = delay(pollDelayMin, pollDelayMax, waits, rand.Float64())
			waits++
		case actionPause:
			j.setPaused(&attempt)
			j.Message.onGrant = func() { j.setPaused(nil) }
			d = max(retryAfter(attempt.Err), delay(pauseDelayMin, pauseDelayMax, waits, rand.Float64()))
			waits++
		}
		if !j.wait(ctx, d, nil) {
			return false
		}
	}
}

// attempt calls the handler. Revocation does not cancel a running handler: its lease
// protects the event, and interrupting it would leave the effect in doubt.
func (j *job) attempt(ctx, work context.Context, e *warifu.Event) (Attempt, bool) {
	j.handlers <- struct{}{}
	defer func() { <-j.handlers }()
	if ctx.Err() != nil || j.revoked() {
		return Attempt{}, false
	}
	return j.cfg.Handler.Handle(work, *e, &j.Message), true
}

// forward publishes a copy of the message, and retries until the broker confirms it.
func (j *job) forward(ctx, work context.Context, to Destination, reason Reason, cause error) bool {
	headers := map[string]string{
		HeaderReason: string(reason), HeaderError: headerText(cause.Error()), HeaderTopic: j.Message.Topic, HeaderIdentity: j.identity.Encode(),
	}
	if to == Parking {
		headers[HeaderRetryAt] = strconv.FormatInt(time.Now().Add(j.cfg.ParkDelay).UnixMilli(), 10)
		headers[HeaderIdentity] += dueField + headers[HeaderRetryAt]
	}
	send := func(ctx context.Context) error { return j.Receipt.Forward(ctx, to, headers) }
	if j.revoked() {
		return false
	}
	for n := 0; !j.call(work, "forward", send); n++ {
		if !j.wait(ctx, delay(pauseDelayMin, pauseDelayMax, n, rand.Float64()), nil) {
			return false
		}
	}
	switch {
	case to == DeadLetter:
		j.stats.deadLettered.Add(1)
		j.cfg.Logger.ErrorContext(work, "warifu: message dead-lettered", "reason", reason, "error", cause)
	case !j.Parked:
		j.stats.parked.Add(1)
		j.cfg.Logger.WarnContext(work, "warifu: message parked until its event is resolved")
	}
	return true
}

// setPaused stops fetching because of this attempt, or lifts the pause if it is nil.
func (j *job) setPaused(cause *Attempt) {
	switch {
	case j.paused == (cause != nil):
	case cause == nil:
		j.addPaused(-1)
	case j.addPaused(1) == 1:
		j.cfg.Logger.Warn("warifu: fetching paused until claims succeed", "error", cause.Err)
	}
	j.paused = cause != nil
}

// wait sleeps for d or until early is closed. It returns false if the job must give up.
func (j *job) wait(ctx context.Context, d time.Duration, early <-chan struct{}) bool {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-early:
		case <-j.Revoked:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil && !j.revoked()
}

func (j *job) revoked() bool { return isClosed(j.Revoked) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// traced continues the producer's W3C trace.
func (j *job) traced(ctx context.Context) context.Context {
	parent := j.Message.Header("traceparent")
	if parent == "" {
		return ctx
	}
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{"traceparent": parent, "tracestate": j.Message.Header("tracestate")})
}

// untilDue is capped at limit, because another machine's clock wrote retryAt.
func untilDue(retryAt string, now time.Time, limit time.Duration) time.Duration {
	ms, err := strconv.ParseInt(retryAt, 10, 64)
	if err != nil {
		return 0
	}
	return min(time.UnixMilli(ms).Sub(now), limit)
}

const headerBytesMax = 1 << 10

// headerText makes text valid as a header value on every broker.
func headerText(text string) string {
	text = strings.ToValidUTF8(text[:min(len(text), headerBytesMax)], "")
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
}
