package warifu

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/internal/backoff"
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

// observer delivers reports. Each is sent at once. One that fails joins a backlog, which a single
// goroutine resends a batch at a time, so that a server that refuses them gets little load.
type observer struct {
	client *Client
	tally  *tally
	// slow means that the latest report took too long or met an outage. Callers then do not wait.
	slow    atomic.Bool
	ctx     context.Context //nolint:containedctx // canceled by close
	cancel  context.CancelFunc
	closing chan struct{}
	running sync.WaitGroup

	mu struct {
		sync.Mutex
		backlog           []*report
		bytes             int // of all undelivered reports
		resending, closed bool
	}
}

func newObserver(c *Client, log *slog.Logger) *observer {
	o := &observer{client: c, tally: &tally{log: log}, closing: make(chan struct{})}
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
		o.try(r)
		return
	}
	journaled := make(chan struct{})
	timer := time.AfterFunc(wait, func() {
		defer close(journaled)
		o.slow.Store(true)
		o.journal(r)
		release()
	})
	if o.try(r); !timer.Stop() {
		<-journaled
	}
}

func (o *observer) start(r *report, send func()) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.mu.closed:
		return ErrClosed
	case o.mu.bytes+r.bytes > reportBytesMax:
		return errReportsFull
	}
	o.mu.bytes += r.bytes
	o.tally.waiting.Add(1)
	o.running.Go(send)
	return nil
}

// try sends a report once, with a call's usual retries. It returns false if the report joined the backlog.
func (o *observer) try(r *report) (ended bool) {
	start, consumer := time.Now(), r.event().Consumer
	decision, err := o.client.sendReport(o.ctx, r)
	o.slow.Store(time.Since(start) > reportWait || err != nil && isOutage(err))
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
		o.postpone(r)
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
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.bytes -= r.bytes
	o.tally.waiting.Add(-1)
}

func (o *observer) postpone(r *report) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.backlog = append(o.mu.backlog, r)
	if !o.mu.resending {
		o.mu.resending = true
		o.running.Go(o.resend)
	}
}

// resend runs rounds until the backlog is empty or the observer is canceled.
func (o *observer) resend() {
	closing := o.closing
	for idle := 1; ; idle++ {
		if idle > 0 {
			pause := reportPauseMin
			if closing != nil {
				pause = backoff.EqualJitter(reportPauseMin, reportPauseMax, idle-1, rand.Float64())
			}
			select {
			case <-time.After(pause):
			case <-closing:
				closing = nil
			case <-o.ctx.Done():
				return
			}
		}
		var ended atomic.Bool
		var round sync.WaitGroup
		for _, r := range o.takeDue() {
			round.Go(func() {
				if o.try(r) {
					ended.Store(true)
				}
			})
		}
		round.Wait()
		if o.stopIfEmpty() {
			return
		}
		if ended.Load() {
			idle = -1
		}
	}
}

// takeDue removes one batch from the front of the backlog.
func (o *observer) takeDue() (due []*report) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	o.mu.backlog = slices.DeleteFunc(o.mu.backlog, func(r *report) bool {
		take := len(due) < itemsMaxDefault && !r.due.After(now)
		if take {
			due = append(due, r)
		}
		return take
	})
	return due
}

func (o *observer) stopIfEmpty() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.resending = len(o.mu.backlog) > 0
	return !o.mu.resending
}

// close delivers reports for at most the timeout. It drops the rest, unless the journal has them.
func (o *observer) close(timeout time.Duration) {
	o.mu.Lock()
	o.mu.closed = true
	o.mu.Unlock()
	close(o.closing)
	defer o.cancel()
	defer time.AfterFunc(timeout, o.cancel).Stop()
	o.running.Wait()
	dropped := 0
	for _, r := range o.mu.backlog {
		if !r.journaled.Any() {
			dropped++
		}
	}
	o.mu.backlog = nil
	o.tally.closed(dropped)
}
