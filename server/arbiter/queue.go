package arbiter

import (
	"context"
	"fmt"
	"iter"
	"math"
	"runtime"
	"sync"
	"time"

	"github.com/warifu/warifu/internal/txgroup"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// lane is a bounded queue of calls, which sender goroutines drain and send to the store in batches.
// A call has one or more items, each with a request Q and a result A. Processing a batch is one
// pass, and a call with unfinished items is queued for another. If the lane is idle, a caller may
// send its call inline, on its own goroutine.
//
// Claims, transitions (such as completions), saves and lookups have separate lanes, so that completions
// never queue behind a backlog of claims.
type lane[Q, A any] struct {
	action   string // names the lane in errors and traces
	itemsMax int
	senders  int // concurrency limit, unless a full batch is queued
	timeout  time.Duration
	trace    func(context.Context, string, iter.Seq[context.Context], int) (context.Context, func()) // may be nil
	// fallbackErr replaces unrecognized errors. It is ErrUnknown for a lane that writes, and
	// ErrUnavailable for one that only reads.
	fallbackErr error
	key         func(*Q) *claim.Key
	fail        func(*A, error)
	count       laneCounters
	calls       sync.Pool            // holds *call[Q, A]
	workReady   sync.Cond            // signaled when a call is queued or the lane closes
	clock       func() time.Duration // Config.PacingClock
	holdTimer   *time.Timer          // calls expireHold
	follower    follower             // may be nil
	followTimer *time.Timer          // calls unfollow

	// These are set together, or not at all. See addSide.
	side       *lane[Q, A]
	quarantine *quarantine
	errOf      func(*A) error

	// inlineBatch and inlineWork belong to the caller that set mu.inline.
	inlineBatch *batch[Q, A]
	inlineWork  func(context.Context, *batch[Q, A])

	mu struct {
		sync.Mutex
		state   laneState
		inline  bool          // a caller is sending on its own goroutine
		sending int           // number of active senders
		items   int           // number of items in queue
		queue   []*call[Q, A] // in order of arrival
		retries []*call[Q, A] // calls that need another pass; served before queue
		holder  *batch[Q, A]  // the batch in flight that the next one waits for, if any
		latency latencyWindow

		crowded    int             // how many more batches share with the follower
		following  bool            // calls wait for an invitation
		invitation *txgroup.Member // for the next batch, from the leader
	}
}

type laneState uint8

const (
	laneIdle laneState = iota // Run has not begun
	laneOpen
	laneClosed // queued calls are still processed
)

// call holds one caller's requests and results.
type call[Q, A any] struct {
	ctx  context.Context //nolint:containedctx // used for cancellation checks and tracing, not for store calls
	reqs []Q
	out  []A
	done chan struct{} // signaled when every item has a result
	// watchTimer delays selecting on ctx.Done, which is costly and which most calls never need.
	watchTimer *time.Timer
	sent       bool // a sender has taken the call; guarded by lane.mu

	// Only the sender that holds the call may use these fields.
	remaining    int     // number of unfinished items
	pending      []int32 // their indexes, set between passes
	lostRaces    int     // passes in which a concurrent write forced an item to retry
	lostThisPass bool

	oneReq [1]Q // backing arrays of reqs and out, so that doOne need not allocate
	oneOut [1]A
}

func newLane[Q, A any](action string, cfg *Config, fallbackErr error, key func(*Q) *claim.Key, fail func(*A, error)) *lane[Q, A] {
	l := &lane[Q, A]{
		action: action, itemsMax: cfg.QueueItemsMax, senders: cfg.Senders, timeout: cfg.StoreTimeout, trace: cfg.Trace,
		fallbackErr: fallbackErr, key: key, fail: fail, clock: cfg.PacingClock,
	}
	l.workReady.L = &l.mu
	// The timers must not fire before they are stopped, because their functions use these fields.
	l.holdTimer = time.AfterFunc(math.MaxInt64, l.expireHold)
	l.holdTimer.Stop()
	l.followTimer = time.AfterFunc(math.MaxInt64, l.unfollow)
	l.followTimer.Stop()
	l.calls.New = func() any {
		return &call[Q, A]{done: make(chan struct{}, 1), watchTimer: time.NewTimer(contextWatchDelay)}
	}
	return l
}

// do returns one result per request. If the whole call fails, every result carries the error.
func (l *lane[Q, A]) do(ctx context.Context, reqs []Q) []A {
	out := make([]A, len(reqs))
	if err := l.doInto(ctx, reqs, out); err != nil {
		out = make([]A, len(reqs)) // a sender may still be writing to the first slice
		for i := range out {
			l.fail(&out[i], err)
		}
	}
	return out
}

// doOne is like do for a single item, and does not allocate.
func (l *lane[Q, A]) doOne(ctx context.Context, req Q) (out A) {
	c := l.calls.Get().(*call[Q, A])
	c.oneReq[0] = req
	if err := l.route(ctx, c, c.oneReq[:], c.oneOut[:]); err != nil {
		l.fail(&out, err)
		return out
	}
	out = c.oneOut[0]
	l.recycle(c)
	return out
}

// doInto writes the results to out. After an error, a sender may still be writing to out.
func (l *lane[Q, A]) doInto(ctx context.Context, reqs []Q, out []A) error {
	if len(reqs) == 0 {
		return nil
	}
	c := l.calls.Get().(*call[Q, A])
	if err := l.route(ctx, c, reqs, out); err != nil {
		return err
	}
	l.recycle(c)
	return nil
}

// wait submits c and waits for its results. After an error, c must not be recycled.
func (l *lane[Q, A]) wait(ctx context.Context, c *call[Q, A], reqs []Q, out []A) error {
	c.ctx, c.reqs, c.out, c.remaining = ctx, reqs, out, len(reqs)
	if err := l.submit(c); err != nil {
		return fmt.Errorf("%s: %w", l.action, err)
	}
	select {
	case <-c.done:
		return nil
	default:
	}
	c.watchTimer.Reset(contextWatchDelay)
	select {
	case <-c.done:
		c.watchTimer.Stop()
		return nil
	case <-c.watchTimer.C:
	}
	select {
	case <-c.done:
		return nil
	case <-ctx.Done():
		return l.abandon(c)
	}
}

func (l *lane[Q, A]) recycle(c *call[Q, A]) {
	*c = call[Q, A]{done: c.done, watchTimer: c.watchTimer, pending: c.pending[:0]}
	l.calls.Put(c)
}

// submit queues the call, or sends it inline.
func (l *lane[Q, A]) submit(c *call[Q, A]) error {
	if len(c.reqs) > claim.BatchItemsMax {
		return storage.ErrBatchTooLarge
	}
	if c.ctx.Err() != nil {
		return notSent(c.ctx)
	}
	if l.beginInline(c) {
		l.sendInline(c)
		return nil
	}
	l.mu.Lock()
	err := l.enqueue(c)
	wake := err == nil && l.canSend() // otherwise an active sender or a timer takes the call
	l.mu.Unlock()
	if wake {
		l.workReady.Signal()
	}
	return err
}

func (l *lane[Q, A]) enqueue(c *call[Q, A]) error {
	switch {
	case l.mu.state == laneIdle:
		return fmt.Errorf("%w (not started yet)", storage.ErrUnavailable)
	case l.mu.state == laneClosed:
		return storage.ErrClosed
	case l.mu.items+len(c.reqs) > l.itemsMax:
		l.count.overloaded.Add(int64(len(c.reqs)))
		return ErrOverloaded
	}
	l.mu.items += len(c.reqs)
	l.mu.queue = append(l.mu.queue, c)
	return nil
}

// abandon handles a caller whose context is done. An unsent call stays queued until a sender drops
// it.
func (l *lane[Q, A]) abandon(c *call[Q, A]) error {
	l.mu.Lock()
	sent := c.sent
	l.mu.Unlock()
	if !sent {
		return fmt.Errorf("%s: %w", l.action, notSent(c.ctx))
	}
	select {
	case <-c.done: // the results arrived concurrently
		return nil
	default:
		l.count.left.Add(1)
		// This call was sent and may have been applied. Do not wrap the context's error: callers
		// take an error that matches context.Canceled to mean that nothing was applied.
		return fmt.Errorf("%s: %w (the caller canceled: %v)", l.action, l.fallbackErr, context.Cause(c.ctx)) //nolint:errorlint // deliberately not wrapped
	}
}

// open starts n senders and accepts calls. Each sender gets its own function from newWork, and so do
// inline calls, because that function may own buffers.
func (l *lane[Q, A]) open(senders *sync.WaitGroup, n int, newWork func() func(context.Context, *batch[Q, A])) {
	if l.side != nil {
		l.side.open(senders, l.side.senders, newWork)
	}
	for range n {
		senders.Go(func() { l.runSender(newWork()) })
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inlineBatch, l.inlineWork = newBatch(l), newWork()
	l.mu.state = laneOpen
}

func (l *lane[Q, A]) close() {
	if l.side != nil {
		defer l.side.close()
	}
	l.mu.Lock()
	l.mu.state = laneClosed
	l.mu.Unlock()
	l.workReady.Broadcast()
}

// runSender processes batches until the lane is closed and empty.
func (l *lane[Q, A]) runSender(work func(context.Context, *batch[Q, A])) {
	b := newBatch(l)
	for l.nextBatch(b) {
		l.pass(txgroup.NewContext(l.batchContext(b), b.member), b, work)
		l.finishBatch(b)
	}
}

// pass processes b once with the callback, and wakes the callers whose calls are finished. A call
// stays in b if one of its items conflicted with a concurrent write, or shares its key with an
// earlier item and needs a separate write.
func (l *lane[Q, A]) pass(ctx context.Context, b *batch[Q, A], work func(context.Context, *batch[Q, A])) {
	ctx, cancel := context.WithTimeout(ctx, l.timeout)
	ctx, endSpan := l.startTrace(ctx, b)
	work(ctx, b)
	endSpan()
	cancel()
	b.deliver()
	if len(b.calls) > 0 {
		b.markPending()
		l.count.again.Add(int64(len(b.calls)))
	}
}

func (l *lane[Q, A]) startTrace(ctx context.Context, b *batch[Q, A]) (traced context.Context, endSpan func()) {
	if l.trace == nil {
		return ctx, func() {}
	}
	calls := func(yield func(context.Context) bool) {
		for _, c := range b.calls {
			if !yield(c.ctx) {
				return
			}
		}
	}
	return l.trace(ctx, l.action, calls, len(b.items))
}

// nextBatch waits for queued calls and moves up to claim.BatchItemsMax items into b. It returns
// false when the lane is closed and empty.
func (l *lane[Q, A]) nextBatch(b *batch[Q, A]) bool {
	b.reset()
	for {
		open, invited := l.beginTurn(b)
		if !open {
			return false
		}
		// Yield so that runnable callers, including those just woken, can enqueue first. This fills
		// batches under load and adds no delay when idle.
		if !invited { // otherwise the leader has yielded, and is waiting
			runtime.Gosched()
		}
		l.mu.Lock()
		b.member, l.mu.invitation = l.mu.invitation, nil
		l.mu.retries = l.takeFrom(b, l.mu.retries)
		l.mu.queue = l.takeFrom(b, l.mu.queue)
		if len(b.items) == 0 { // every call was canceled
			l.stopSending(b)
		} else {
			l.share(b)
		}
		l.mu.Unlock()
		if len(b.items) > 0 {
			b.groupByKey()
			return true
		}
	}
}

// beginTurn waits until there is work and the concurrency limit allows another active sender.
func (l *lane[Q, A]) beginTurn(b *batch[Q, A]) (open, invited bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		switch queued := l.queued(); {
		case queued && l.canSend():
			l.startSending(b)
			return true, l.mu.invitation != nil
		case !queued && l.mu.state == laneClosed && !l.mu.inline:
			return false, false
		}
		l.workReady.Wait()
	}
}

// queued reports whether any call waits for a sender. l.mu must be held.
func (l *lane[Q, A]) queued() bool { return len(l.mu.queue)+len(l.mu.retries) > 0 }

// takeFrom moves calls from the front of queue into b, and drops canceled ones.
func (l *lane[Q, A]) takeFrom(b *batch[Q, A], queue []*call[Q, A]) []*call[Q, A] {
	n := 0
	for ; n < len(queue); n++ {
		c := queue[n]
		if len(b.items)+c.remaining > claim.BatchItemsMax {
			break
		}
		canceled := c.ctx.Err() != nil
		if !c.sent {
			l.mu.items -= c.remaining
			if canceled {
				l.count.dropped.Add(int64(c.remaining))
			}
		}
		if !canceled {
			c.sent = true
			b.add(c)
		}
	}
	rest := copy(queue, queue[n:])
	clear(queue[rest:])
	return queue[:rest]
}

// finishBatch requeues the unfinished calls and marks the sender as inactive.
func (l *lane[Q, A]) finishBatch(b *batch[Q, A]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.retries = append(l.mu.retries, b.calls...)
	l.stopSending(b)
}
