package consumer

import (
	"context"
	"strconv"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// A lost response can duplicate a parked copy, and only the first duplicate to arrive sees the expired
// marker of a crash. Each other one would kill a further worker. The worker therefore records its
// verdict as a dummy event, which the others read.

// The suffixes of a verdict's event ID.
const (
	verdictPark       = "/parked"
	verdictDeadLetter = "/dead"
)

// judgeIsolatedRun declines the run if an earlier one has crashed.
func (h *serviceHandler) judgeIsolatedRun(ctx context.Context, a *attempt, e *warifu.Event, crashed bool) {
	switch j := a.job; {
	case j.DeadLetters:
	case j.quarantined():
		crashed = !h.shareVerdict(ctx, j, e, verdictDeadLetter, crashed).IsZero() || crashed
	case crashed:
		h.shareVerdict(ctx, j, e, verdictPark, true)
	}
	if a.declined = ctx.Err() != nil; crashed {
		a.confirmCrash()
	}
}

// inheritsVerdict declines the run of a parked copy whose duplicate now waits as a suspect.
func (h *serviceHandler) inheritsVerdict(ctx context.Context, a *attempt, e *warifu.Event, g *warifu.Grant) bool {
	j := a.job
	if j == nil || !j.Parked || j.quarantined() || j.ran || j.noCrashSince || g.Attempt <= parkAtCrashes {
		return false
	}
	if time.Since(h.shareVerdict(ctx, j, e, verdictPark, false)) >= j.retryPolicy().period {
		return false
	}
	a.confirmCrash()
	return true
}

// shareVerdict returns when an earlier call recorded the verdict, or zero. It records it if reached is
// true. After an error, a duplicate may crash one more worker.
func (h *serviceHandler) shareVerdict(ctx context.Context, j *job, e *warifu.Event, suffix string, reached bool) time.Time {
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	verdict := warifu.Event{Consumer: e.Consumer, ID: crashMarkerID(e) + suffix, Digests: e.Digests, Time: e.Time}
	var done *warifu.Completion
	if reached {
		done = &warifu.Completion{Body: strconv.AppendInt(nil, time.Now().UnixMilli(), 10)}
	}
	stored, err := h.doDummy(ctx, verdict, done)
	if err != nil {
		j.log().WarnContext(ctx, "warifu: a crash verdict was not shared", "error", err)
	}
	// The store's clock may differ from the workers', which measure the period.
	if at, err := strconv.ParseInt(string(stored.Body), 10, 64); err == nil && !stored.CompletedAt.IsZero() {
		return time.UnixMilli(at)
	}
	return stored.CompletedAt
}
