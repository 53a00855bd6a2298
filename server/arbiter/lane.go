package arbiter

import (
	"context"
	"fmt"
	"iter"
	"runtime"
	"sync"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// lane is a bounded queue of calls of one kind and the senders that empty it
// into store batches. Each kind has its own, so that completions never queue
// behind claims.
type lane[Q, A any] struct {
	action   string // of errors
	itemsMax int
	senders  int // at once, while no full batch is waiting
	timeout  time.Duration
	trace    func(context.Context, string, iter.Seq[context.Context], int) (context.Context, func()) // may be nil
	// fallbackErr is what an error of unknown meaning becomes: ErrUnknown where
	// something may have been written, ErrUnavailable where only read.
	fallbackErr error
	key         func(*Q) *claim.Key
	fail        func(*A, error)
	count       laneCounters
	calls       sync.Pool // of *call[Q, A], owned by no one
	workReady   sync.Cond // on mu: calls were queued, or the lane is closed

	// inlineBatch and inlineWork belong to the caller that set mu.inline.
	inlineBatch *batch[Q, A]
	inlineWork  func(context.Context, *batch[Q, A])

	mu struct {
		sync.Mutex
		state   laneState
		inline  bool          // one of the senders is a caller
		sending int           // senders that have a batch
		items   int           // queued, not yet taken
		queue   []*call[Q, A] // in order of arrival
		retries []*call[Q, A] // taken before, not all answered: these go first
	}
}

type laneState uint8

const (
	laneIdle laneState = iota // Run has not begun
	laneOpen
	laneClosed // what is queued is still answered
)

// call is one caller's items on their way through a lane.
type call[Q, A any] struct {
	ctx  context.Context //nolint:containedctx // only asked whether it ended; store calls are detached
	reqs []Q
	out  []A
	done chan struct{} // one token when all items are answered
	// watchTimer ends when it is worth a channel to hear that ctx ended.
	watchTimer *time.Timer
	sent       bool // guarded by the lane's mu: items were taken by a sender

	// The sender that holds the call owns what follows.
	remaining    int     // items without an answer
	pending      []int32 // their indices, when the call goes through the lane again
	lostRaces    int     // passes in which an item of it lost a race
	lostThisPass bool    // this is one

	oneReq [1]Q // room for a call of one item
	oneOut [1]A
}

func newLane[Q, A any](action string, cfg *Config, fallbackErr error, key func(*Q) *claim.Key, fail func(*A, error)) *lane[Q, A] {
	l := &lane[Q, A]{
		action: action, itemsMax: cfg.QueueItemsMax, senders: cfg.Senders, timeout: cfg.StoreTimeout, trace: cfg.Trace,
		fallbackErr: fallbackErr, key: key, fail: fail,
	}
	l.workReady.L = &l.mu
	l.calls.New = func() any {
		return &call[Q, A]{done: make(chan struct{}, 1), watchTimer: time.NewTimer(contextWatchDelay)}
	}
	return l
}

// do answers every item; what befalls the whole call is each item's error.
func (l *lane[Q, A]) do(ctx context.Context, reqs []Q) []A {
	out := make([]A, len(reqs))
	if err := l.doInto(ctx, reqs, out); err != nil {
		out = make([]A, len(reqs)) // a sender may still be writing to the other
		for i := range out {
			l.fail(&out[i], err)
		}
	}
	return out
}

// doOne is do for a single item, without allocations.
func (l *lane[Q, A]) doOne(ctx context.Context, req Q) (out A) {
	c := l.calls.Get().(*call[Q, A])
	c.oneReq[0] = req
	if err := l.wait(ctx, c, c.oneReq[:], c.oneOut[:]); err != nil {
		l.fail(&out, err)
		return out
	}
	out = c.oneOut[0]
	l.recycle(c)
	return out
}

// doInto fills out. After an error out belongs to the lane.
func (l *lane[Q, A]) doInto(ctx context.Context, reqs []Q, out []A) error {
	if len(reqs) == 0 {
		return nil
	}
	c := l.calls.Get().(*call[Q, A])
	if err := l.wait(ctx, c, reqs, out); err != nil {
		return err
	}
	l.recycle(c)
	return nil
}

// wait queues the call and waits for its answers. After an error the call
// belongs to the lane.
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
	l.mu.Unlock()
	if err == nil {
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

// abandon ends the wait of a caller whose context ended. A call that was not
// taken stays queued and is dropped when it is: its context has ended.
func (l *lane[Q, A]) abandon(c *call[Q, A]) error {
	l.mu.Lock()
	sent := c.sent
	l.mu.Unlock()
	if !sent {
		return fmt.Errorf("%s: %w", l.action, notSent(c.ctx))
	}
	select {
	case <-c.done: // answered in the same moment
		return nil
	default:
		l.count.left.Add(1)
		// The cause is told, not wrapped: an error of the context means that
		// nothing was applied.
		return fmt.Errorf("%s: %w (the caller canceled: %v)", l.action, l.fallbackErr, context.Cause(c.ctx)) //nolint:errorlint // told, as said above
	}
}

// open starts to accept calls. work is for inline callers, and no sender uses it.
func (l *lane[Q, A]) open(work func(context.Context, *batch[Q, A])) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inlineBatch, l.inlineWork = newBatch(l), work
	l.mu.state = laneOpen
}

func (l *lane[Q, A]) close() {
	l.mu.Lock()
	l.mu.state = laneClosed
	l.mu.Unlock()
	l.workReady.Broadcast()
}

// runSender answers what is queued, batch by batch, until the lane is closed and
// empty. work takes each batch through the store once.
func (l *lane[Q, A]) runSender(work func(context.Context, *batch[Q, A])) {
	b := newBatch(l)
	for l.nextBatch(b) {
		l.pass(context.Background(), b, work)
		l.finishBatch(b)
	}
}

// pass takes b through the store once. The calls that remain in b have items without
// an answer: later ones of a repeated key that need a write of their own, or ones
// that lost a race.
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

// startTrace tells whoever traces of a batch that is about to go to the store.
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

// nextBatch moves what is queued into b, at most claim.BatchItemsMax items, waiting
// for the first. False: the lane is closed and empty.
func (l *lane[Q, A]) nextBatch(b *batch[Q, A]) bool {
	b.reset()
	for l.beginTurn() {
		// Whoever can run and is about to ask comes first, the callers that
		// this sender has just answered among them: fewer and fuller batches,
		// and no delay when nobody does.
		runtime.Gosched()
		l.mu.Lock()
		l.mu.retries = l.takeFrom(b, l.mu.retries)
		l.mu.queue = l.takeFrom(b, l.mu.queue)
		if len(b.items) == 0 { // all their callers have gone
			l.endTurn()
		}
		l.mu.Unlock()
		if len(b.items) > 0 {
			b.groupByKey()
			return true
		}
	}
	return false
}

// beginTurn waits until this sender has something to take.
func (l *lane[Q, A]) beginTurn() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		switch queued := len(l.mu.queue)+len(l.mu.retries) > 0; {
		case queued && (l.mu.sending < l.senders || l.mu.items >= claim.BatchItemsMax):
			l.mu.sending++
			return true
		case !queued && l.mu.state == laneClosed && !l.mu.inline:
			return false
		}
		l.workReady.Wait()
	}
}

// takeFrom moves calls from the front of queue into b, and drops those whose
// callers have gone.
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

// finishBatch ends the turn of a sender and queues its unfinished calls again.
func (l *lane[Q, A]) finishBatch(b *batch[Q, A]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.retries = append(l.mu.retries, b.calls...)
	l.endTurn()
}

// endTurn is called with mu held. The sender takes next: nobody needs to be woken,
// unless the lane is closed and others wait to see it empty.
func (l *lane[Q, A]) endTurn() {
	l.mu.sending--
	if l.mu.state == laneClosed {
		l.workReady.Broadcast()
	}
}
