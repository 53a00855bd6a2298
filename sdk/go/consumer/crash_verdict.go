package consumer

import (
	"context"
	"fmt"
	"strconv"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// A lost response can duplicate a parked copy, and only the first duplicate to arrive sees the expired
// marker of a crash. Each other one would kill a further worker. The worker therefore records its
// verdict as a dummy event, which the others read.

// The suffixes of a verdict's event ID.
const (
	verdictIsolate    = "/alone"
	verdictPark       = "/parked"
	verdictDeadLetter = "/dead"
	verdictHold       = "/held"  // the message waits in place
	verdictLastTry    = "/tried" // its last try, after the retry period, has begun
)

// admit reports whether the handler may run under g, given what earlier deliveries have recorded.
func (h *serviceHandler) admit(ctx context.Context, a *attempt, e *warifu.Event, g *warifu.Grant) bool {
	admitted, j := a.admitGrant(ctx, g), a.job
	switch {
	case j == nil || j.ran || g.Unprotected || j.onLastTry():
		return admitted
	case !admitted:
		if j.suspicion == crashedAgain { // the release of g hides the expired lease from the next worker
			h.shareVerdict(ctx, j, e, verdictIsolate, true)
		}
		return false
	case j.noCrashSince || g.Attempt <= parkAtCrashes:
		return true
	case j.suspicion == unsuspected && !h.shareVerdict(ctx, j, e, verdictIsolate, false).IsZero():
		j.suspicion = crashedAgain
		return a.admit()
	}
	return j.suspicion == unsuspected || !h.inheritsVerdict(ctx, a, e)
}

// judgeIsolatedRun declines the run if an earlier one has crashed. After an error, the handler must not run:
// its crash would not count.
func (h *serviceHandler) judgeIsolatedRun(ctx context.Context, a *attempt, e *warifu.Event, crashed bool) error {
	j := a.job
	switch {
	case j.DeadLetters:
	case j.onLastTry():
		if j.retryPolicy().period > 0 { // before the last try, an expired marker is left from a duplicate or a lost release
			triedAt, err := h.exchangeVerdict(ctx, e, lastTryVerdict(decodeLineage(j.parkedHeader()), j.schedule.attempt), true)
			if err != nil && !isRefused(err) {
				return err
			}
			crashed = crashed && (err != nil || !triedAt.IsZero())
		}
		if j.quarantined() {
			crashed = !h.shareVerdict(ctx, j, e, verdictDeadLetter, crashed).IsZero() || crashed
		}
	case crashed:
		h.shareVerdict(ctx, j, e, verdictPark, true)
	}
	if a.declined = ctx.Err() != nil; crashed {
		a.confirmCrash()
	}
	return nil
}

// lastTryVerdict names the last try of one copy. A worker that stops during an outage leaves an expired marker,
// which must convict neither a duplicate, which has another root, nor the survivor, which has a later attempt.
func lastTryVerdict(l lineage, parkedAtAttempt uint32) string {
	if l.generation == 0 {
		return verdictLastTry
	}
	return fmt.Sprintf("%s%xx%d", verdictLastTry, l.root, parkedAtAttempt)
}

// inheritsVerdict declines the run of a message whose duplicate or earlier delivery waits as a suspect.
func (h *serviceHandler) inheritsVerdict(ctx context.Context, a *attempt, e *warifu.Event) bool {
	j := a.job
	period := j.retryPolicy().period
	if j.DeadLetters || period == 0 {
		return false
	}
	parkedAt := h.shareVerdict(ctx, j, e, verdictPark, false)
	if parkedAt.IsZero() || time.Since(parkedAt) >= period && h.shareVerdict(ctx, j, e, verdictHold, false).IsZero() {
		return false
	}
	a.confirmCrash()
	return true
}

// shareVerdict is exchangeVerdict where an error can at worst let a duplicate crash one more worker.
func (h *serviceHandler) shareVerdict(ctx context.Context, j *job, e *warifu.Event, suffix string, reached bool) time.Time {
	at, err := h.exchangeVerdict(ctx, e, suffix, reached)
	if err != nil {
		j.log().WarnContext(ctx, "warifu: a crash verdict was not shared", "error", err)
	}
	return at
}

// exchangeVerdict returns when an earlier call recorded the verdict, or zero. It records it if reached is true.
func (h *serviceHandler) exchangeVerdict(ctx context.Context, e *warifu.Event, suffix string, reached bool) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	var done *warifu.Completion
	if reached {
		done = &warifu.Completion{Body: verdictBody(time.Now())}
	}
	stored, err := h.doDummy(ctx, crashEvent(e, suffix), done)
	if stored.CompletedAt.IsZero() {
		return time.Time{}, err
	}
	return verdictTime(stored.Body, stored.CompletedAt), err
}

// crashEvent returns the marker of e or, with a suffix, a verdict.
func crashEvent(e *warifu.Event, suffix string) warifu.Event {
	return warifu.Event{Consumer: e.Consumer, ID: crashMarkerID(e) + suffix, Digests: e.Digests, Time: e.Time}
}

func verdictBody(at time.Time) []byte { return strconv.AppendInt(nil, at.UnixMilli(), 10) }

// verdictTime prefers the time in the body, because the store's clock may differ from the workers', which
// measure the period.
func verdictTime(body []byte, fallback time.Time) time.Time {
	if at, err := strconv.ParseInt(string(body), 10, 64); err == nil {
		return time.UnixMilli(at)
	}
	return fallback
}
