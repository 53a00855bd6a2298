package warifu

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/resend"
)

const (
	// reportWait is how long a caller waits for its report, so that the report is normally durable
	// before the message is acknowledged.
	reportWait = 100 * time.Millisecond
	// journalWait is how long a caller waits for the journal to store a report that the server has not taken.
	journalWait    = 500 * time.Millisecond
	reportBytesMax = 64 << 20
	reportAgeMax   = 24 * time.Hour
	// The pause after a round that delivers no report doubles between these bounds. While the client
	// closes, it stays at the minimum.
	reportPauseMin = 250 * time.Millisecond
	reportPauseMax = 5 * time.Second
)

var errReportsFull = errors.New("too many reports are waiting for the server")

// observer delivers reports. Each is sent at once. One that fails joins the queue, which resends a
// batch at a time, so that a server that refuses them gets little load.
type observer struct {
	client *Client
	tally  *tally
	queue  *resend.Queue[*report, *report] // has a reservation for each undelivered report
	// slow means that the latest report took too long or met an outage. Callers then do not wait.
	slow atomic.Bool
	// Reports use ctx in place of a round's context, so that close lets those in flight finish.
	ctx        context.Context //nolint:containedctx // canceled by close
	cancel     context.CancelFunc
	firstTries sync.WaitGroup

	mu struct {
		sync.Mutex
		closed bool
	}
}

var reportPause = resend.Pause{Min: reportPauseMin, Max: reportPauseMax, Jitter: 0.5}

func newObserver(c *Client, log *slog.Logger) *observer {
	o := &observer{client: c, tally: &tally{log: log}}
	o.queue = resend.New[*report, *report](resend.Policy{SizeMax: reportBytesMax, FirstPause: reportPause, Send: o.round})
	o.ctx, o.cancel = context.WithCancel(context.Background())
	return o
}

// submit sends a report in the background. It waits briefly until the report is delivered or journaled.
func (o *observer) submit(ctx context.Context, r *report) {
	r.ranAt, r.bytes = time.Now(), r.size()
	serverWait, safe := reportWait, make(chan struct{})
	if o.slow.Load() {
		serverWait = 0
	}
	if err := o.start(r, func() { o.tryFirst(r, serverWait, sync.OnceFunc(func() { close(safe) })) }); err != nil {
		o.tally.note(problemDropped, r.event().Consumer, err)
		return
	}
	timer := time.NewTimer(serverWait + journalWait)
	defer timer.Stop()
	select {
	case <-safe:
	case <-ctx.Done():
	case <-timer.C:
	}
}

// tryFirst journals the report if its first try outlasts the wait, because that try may hang. It calls
// release when the caller need wait no longer.
func (o *observer) tryFirst(r *report, wait time.Duration, release func()) {
	defer release()
	if wait == 0 {
		o.journal(r)
		release()
		o.tryOrQueue(r)
		return
	}
	journaled := make(chan struct{})
	timer := time.AfterFunc(wait, func() {
		defer close(journaled)
		o.slow.Store(true)
		o.journal(r)
		release()
	})
	o.tryOrQueue(r)
	if !timer.Stop() {
		<-journaled
	}
}

func (o *observer) tryOrQueue(r *report) {
	if !o.try(r) {
		o.queue.Add(r, r, 0)
	}
}

func (o *observer) start(r *report, send func()) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.mu.closed:
		return ErrClosed
	case !o.queue.Reserve(r.bytes):
		return errReportsFull
	}
	o.tally.waiting.Add(1)
	o.firstTries.Go(send)
	return nil
}

// try sends a report once, with a call's usual retries. It returns false if the report must be resent.
func (o *observer) try(r *report) (ended bool) {
	start, consumer := time.Now(), r.event().Consumer
	decision, err := o.client.sendReport(o.ctx, r)
	o.slow.Store(time.Since(start) > reportWait || isOutage(err))
	switch {
	case err == nil && decision != InProgress && decision != Unprotected:
		o.tally.decided(decision, consumer)
	case err != nil && hopeless(err):
		o.tally.note(problemUnusable, consumer, err)
	case time.Since(r.ranAt) > reportAgeMax:
		o.tally.note(problemDropped, consumer, cmp.Or(err.orNil(), ErrInProgress))
	default:
		// After IN_PROGRESS, the enforcing worker that holds the event may yet release it.
		if err != nil && o.ctx.Err() == nil {
			r.due = time.Now().Add(min(err.RetryAfter, reportPauseMax))
			o.tally.note(problemUnsent, consumer, err)
		}
		o.journal(r)
		return false
	}
	o.end(r)
	return true
}

func (o *observer) journal(r *report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended {
		return
	}
	// The journal bounds its own wait, and must still take the reports that close has interrupted.
	if err := o.client.journalReport(context.WithoutCancel(o.ctx), r); err != nil {
		o.tally.note(problemUnjournaled, r.event().Consumer, err)
	}
}

func (o *observer) end(r *report) {
	r.mu.Lock()
	r.ended = true
	r.mu.Unlock()
	if r.journaled.Any() {
		_ = o.client.unprotected.journal.Settled(r.journaled) // after an error it may be sent again, which is harmless
	}
	o.queue.Remove(r, r)
	o.queue.Unreserve(r.bytes)
	o.tally.waiting.Add(-1)
}

// round resends one batch of the reports that are due.
func (o *observer) round(_ context.Context, round resend.Round) resend.Result {
	if o.ctx.Err() != nil {
		return resend.Result{Pause: reportPause, EndDrain: true}
	}
	now := time.Now()
	var ended atomic.Bool
	var wg sync.WaitGroup
	for _, r := range o.queue.Next(itemsMaxDefault, func(r *report) bool { return !r.due.After(now) }) {
		wg.Go(func() {
			if o.try(r) {
				ended.Store(true)
			}
		})
	}
	wg.Wait()
	switch {
	case ended.Load():
		return resend.Result{ResetBackoff: true}
	case round.Draining:
		return resend.Result{Pause: resend.Fixed(reportPauseMin)}
	}
	return resend.Result{Pause: reportPause}
}

// close delivers reports for at most the timeout. It drops the rest, unless the journal has them.
func (o *observer) close(timeout time.Duration) {
	o.mu.Lock()
	o.mu.closed = true
	o.mu.Unlock()
	defer o.cancel()
	defer time.AfterFunc(timeout, o.cancel).Stop()
	_ = o.queue.Drain(timeout) // try has counted the errors
	o.firstTries.Wait()
	dropped := 0
	for _, r := range o.queue.All() {
		o.queue.Remove(r, r)
		if !r.journaled.Any() {
			dropped++
		}
	}
	o.tally.closed(dropped)
}
