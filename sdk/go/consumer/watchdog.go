package consumer

import (
	"context"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const (
	watchInterval = time.Second
	// Messages with the same order key run one at a time. Once one has run for blockAfter, those
	// waiting behind it stop counting towards Config.Concurrency, so that other messages can run.
	blockAfter = 5 * time.Second
	// The interval between warnings about a slow message doubles from warnAfterMin to warnAfterMax.
	warnAfterMin = 30 * time.Second
	warnAfterMax = 10 * time.Minute
)

// watch runs until ctx ends. It logs slow messages, and logs when the consumer is paused because
// its handler has failed for several consecutive events. It also samples the consumer's health.
func (l *loop) watch(ctx context.Context) {
	var previous, logged <-chan struct{}
	var runs int64
	var drainWarnedAt, keyWarnedAt time.Time
	for backoff.Sleep(ctx, watchInterval) == nil {
		pause := l.detector.pause.Load()
		if logged != nil && logged != pause.ended() {
			l.cfg.Logger.InfoContext(ctx, "warifu: handler pause ended")
			logged = nil
		}
		// Log only a pause that lasts across two checks. A busy consumer with a few messages that
		// always fail pauses briefly and often.
		if pause.ended() != logged && pause.ended() == previous {
			l.cfg.Logger.WarnContext(ctx, "warifu: paused until the handler succeeds", "error", pause.cause)
			logged = pause.ended()
		}
		previous = pause.ended()
		inUserCode := false
		for _, s := range l.subscribers {
			if start := s.keyStart.Load(); start != nil && time.Since(*start) >= warnAfterMin && time.Since(keyWarnedAt) >= warnAfterMax {
				l.cfg.Logger.WarnContext(ctx, "warifu: the order key function has not returned, so no message is fetched")
				keyWarnedAt = time.Now()
			}
			j, running, busy := s.window.slowestHandler(time.Now())
			if inUserCode = inUserCode || busy; time.Since(drainWarnedAt) >= warnAfterMax && l.warnIfSlowerThanDrain(ctx, j, running) {
				drainWarnedAt = time.Now()
			}
			s.watchBlocker(ctx)
			if j, age := s.window.inspect(time.Now()); j != nil {
				free, _ := s.window.capacity(nil)
				j.log().WarnContext(ctx, "warifu: message is still unfinished",
					"age", age.Round(time.Second), "handler_running", j.handlerStart.Load() != nil, "fetching", free > 0)
			}
		}
		runs = l.observeStall(inUserCode, runs)
	}
}

// slowestHandler returns the job whose handler has run longest. It also reports whether any job is in
// a handler or a configured function.
func (w *window) slowestHandler(now time.Time) (slowest *job, running time.Duration, inUserCode bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for j := range w.held {
		start := j.handlerStart.Load()
		inUserCode = inUserCode || start != nil || j.eventID.Load() == nil && !j.place.waiting
		if start != nil && now.Sub(*start) > running {
			slowest, running = j, now.Sub(*start)
		}
	}
	return slowest, running, inUserCode
}

// inspect finds the slow jobs (messages in progress). The jobs queued behind them no longer count
// towards the concurrency limit. It returns the oldest slow job that is due a warning. One with a running
// handler comes first, because thousands of older ones can be waiting for a retry.
func (w *window) inspect(now time.Time) (overdue *job, oldest time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	overdueRuns := false
	for j := range w.held {
		p := &j.place
		age := min(now.Sub(p.firstAt), now.Sub(j.dueAt))
		if p.firstAt.IsZero() || age < blockAfter {
			continue
		}
		w.block(j)
		runs := j.handlerStart.Load() != nil
		precedes := runs && !overdueRuns || runs == overdueRuns && age > oldest
		if precedes && age-p.warnedAt >= min(max(p.warnedAt, warnAfterMin), warnAfterMax) {
			overdue, oldest, overdueRuns = j, age, runs
		}
	}
	if overdue != nil {
		overdue.place.warnedAt = oldest
	}
	return overdue, oldest
}
