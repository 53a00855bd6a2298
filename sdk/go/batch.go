package warifu

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/deadline"
)

const (
	// queueMax bounds the calls that wait for a sender goroutine.
	queueMax = 1 << 16
	// batchBytesMax is the API's 1 MiB request limit, less a margin for estimation error.
	batchBytesMax = 1<<20 - 32<<10
	// itemOverheadBytes estimates the size of a message without its strings and bodies.
	itemOverheadBytes = 128
	// gatherYieldsMax bounds how often a sender yields the CPU to let more calls join its batch.
	gatherYieldsMax = 8
)

// call is one item of a batch. The caller fills in item, and a sender sets reply or err.
type call[I, R any] struct {
	item    I
	bytes   int // upper bound of the encoded size
	lastTry bool
	resent  bool              // an earlier try had an unknown outcome
	span    trace.SpanContext // the caller's span, if tracing is on

	state atomic.Int32
	done  chan struct{} // one signal for each time the call is queued

	reply  R
	err    *Error
	sentAt time.Time // when the request that produced reply was sent
}

// Call states. They decide the race between a sender and a caller whose context is done.
const (
	callQueued int32 = iota
	callSent
	callDone
	callAbandoned
)

// batcher combines concurrent calls into requests. A sender goroutine sends all queued calls at
// once, so a lone call is not delayed. The next batch accumulates while that request is in flight.
// There are few senders, which keeps batches large. They exit when the queue is empty.
type batcher[I, R any] struct {
	op       string
	client   *Client
	itemsMax int
	senders  int
	adaptive bool        // the application did not set Batching.Senders
	lane     *sharedLane // may be nil
	// send makes one RPC; it returns one reply for each call, in order.
	send    func(context.Context, []*call[I, R]) ([]R, error)
	errorOf func(R) *Error
	// onResults reports each request to the retry budget before its callers wake.
	onResults func(succeeded int, failed []*Error)
	// onOrphan, if set, receives the calls that finished after their callers stopped waiting.
	onOrphan func(*call[I, R])

	pool sync.Pool

	mu struct {
		sync.Mutex
		queue    []*call[I, R]
		active   int  // running senders; while calls are queued, at least one runs here or in the lane
		sent     int  // calls in the requests that are in flight
		holding  bool // expireHold is scheduled
		overdue  bool // holdMax has passed, so the queue is sent whatever its length
		distance distance
	}
}

func newBatcher[I any, R interface{ GetError() *warifuv1.ItemError }](
	c *Client, cfg *config, op string, send func(context.Context, []*call[I, R]) ([]R, error),
) *batcher[I, R] {
	b := &batcher[I, R]{
		op: op, client: c, itemsMax: cfg.batching.ItemsMax, senders: cfg.batching.Senders, adaptive: cfg.adaptiveSenders,
		send: send, errorOf: replyError[R](op), onResults: c.budget.record,
	}
	b.pool.New = func() any { return &call[I, R]{done: make(chan struct{}, 1)} }
	return b
}

func (b *batcher[I, R]) get() *call[I, R] { return b.pool.Get().(*call[I, R]) }

// put recycles a call. No sender may still refer to it.
func (b *batcher[I, R]) put(c *call[I, R]) {
	var none R
	c.reply, c.err, c.resent = none, nil, false
	b.pool.Put(c)
}

// submit queues the call for one try and waits for the result. If ctx is done first, it returns
// immediately, and Error.NotApplied reports whether the call was still unsent.
func (b *batcher[I, R]) submit(ctx context.Context, c *call[I, R]) *Error {
	if ctx.Err() != nil {
		return contextError(ctx, b.op, false)
	}
	if b.op == opClaim {
		if err := b.client.checkBreaker(); err != nil {
			return err
		}
	}
	// An inline send cannot be canceled, so it needs a ctx that outlasts the request's timeout.
	shared := b.lane.suits()
	if (shared || b.client.gate.callers() == 1) && uninterrupted(ctx, b.client.timeout) && b.sendInline(c, shared) {
		return c.err
	}
	c.state.Store(callQueued)
	if !b.enqueue(c, shared) {
		return &Error{Op: b.op, kind: ErrOverloaded, NotApplied: true, Message: "the client's queue is full"}
	}
	if ctx.Done() == nil { // a receive is cheaper than a select
		<-c.done
		return c.err
	}
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
	}
	switch {
	case c.state.CompareAndSwap(callQueued, callAbandoned):
		return contextError(ctx, b.op, false)
	case c.state.CompareAndSwap(callSent, callAbandoned):
		return contextError(ctx, b.op, true)
	}
	<-c.done // the sender finished first
	return c.err
}

// sendInline sends the call on the caller's goroutine if no sender is running, which saves starting
// one. The caller then blocks until the response or the timeout.
func (b *batcher[I, R]) sendInline(c *call[I, R], shared bool) bool {
	switch {
	case shared && b.lane.takeOver():
		defer b.lane.handOver()
	case !shared && b.takeOver():
		defer b.handOver()
	default:
		return false
	}
	c.state.Store(callSent)
	b.sendBatch(context.Background(), []*call[I, R]{c})
	<-c.done
	return true
}

// takeOver makes the caller the only sender, if none is running.
func (b *batcher[I, R]) takeOver() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.active > 0 {
		return false
	}
	b.mu.active++
	return true
}

// handOver ends an inline send, and starts a sender if calls were queued meanwhile.
func (b *batcher[I, R]) handOver() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.mu.queue) > 0 {
		b.client.background.Go(b.run)
		return
	}
	b.mu.active--
}

func (b *batcher[I, R]) enqueue(c *call[I, R], shared bool) bool {
	b.mu.Lock()
	if len(b.mu.queue) >= queueMax {
		b.mu.Unlock()
		return false
	}
	b.mu.queue = append(b.mu.queue, c)
	if !shared && b.needsSender() {
		b.mu.active++
		b.client.background.Go(b.run)
	}
	b.mu.Unlock()
	if shared {
		b.lane.queued()
	}
	return true
}

// run is a sender goroutine. It sends batches until there is none to send.
func (b *batcher[I, R]) run() {
	growStack(0)
	var batch []*call[I, R]
	for {
		gather(b.itemsMax, b.yield)
		if batch = b.take(batch); len(batch) == 0 {
			return
		}
		b.sendBatch(context.Background(), batch)
		b.mu.Lock()
		b.mu.sent -= len(batch)
		b.mu.Unlock()
	}
}

// growStack gives a new goroutine the stack that a request needs. The runtime would otherwise grow it
// deep in the call, where a copy has many frames to adjust.
//
//go:noinline
func growStack(i int) byte {
	var frame [5 << 10]byte
	return frame[i]
}

func (b *batcher[I, R]) yield() int {
	runtime.Gosched()
	return b.waiting()
}

func (b *batcher[I, R]) waiting() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.mu.queue)
}

// gather yields while the queue keeps growing, so that callers woken by the previous batch can join
// the next. One yield is not enough, because the scheduler resumes the sender before all of them
// have run.
func gather(enough int, yield func() (waiting int)) {
	last := 0
	for range gatherYieldsMax {
		n := yield()
		if n <= last || n >= enough {
			return
		}
		last = n
	}
}

// take returns the next batch, reusing the previous batch's slice. If the batch is empty, the
// sender must exit.
func (b *batcher[I, R]) take(last []*call[I, R]) []*call[I, R] {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(last) // these calls belong to their callers again
	batch := last[:0]
	if b.worthSending() {
		batch, b.mu.overdue = b.fill(batch), false
	}
	if b.mu.sent += len(batch); len(batch) == 0 {
		b.mu.active--
	}
	return batch
}

// fill moves calls from the queue into the batch, up to the item and byte limits.
func (b *batcher[I, R]) fill(batch []*call[I, R]) []*call[I, R] {
	taken, bytes := 0, 0
	for _, c := range b.mu.queue {
		if len(batch) == b.itemsMax || (len(batch) > 0 && bytes+c.bytes > batchBytesMax) {
			break
		}
		taken++
		if c.state.CompareAndSwap(callQueued, callSent) {
			batch = append(batch, c)
			bytes += c.bytes
		}
	}
	left := copy(b.mu.queue, b.mu.queue[taken:])
	clear(b.mu.queue[left:])
	b.mu.queue = b.mu.queue[:left]
	return batch
}

// sendBatch sends one request and wakes its callers. Their contexts cannot cancel it.
func (b *batcher[I, R]) sendBatch(parent context.Context, batch []*call[I, R]) {
	rt := b.client.beginRoundTrip(b.op, len(batch))
	if rt.Refused() { // the breaker opened after these calls were queued
		for _, c := range batch {
			c.err = breakerOpenError(breakerRetryAfter)
			b.wake(c)
		}
		return
	}
	sentAt := time.Now()
	bounded := deadline.At(parent, sentAt.Add(roundTripTimeout(b.client.timeout, rt)))
	defer bounded.Cancel()
	ctx, span := b.startSpan(bounded, batch)
	replies, err := b.send(ctx, batch)
	if err == nil && len(replies) != len(batch) {
		err = fmt.Errorf("the response has %d results for %d items", len(replies), len(batch))
	}
	var requestErr *Error
	if err != nil {
		requestErr = fromRPCError(b.op, err)
	}
	span.endCall(requestErr)
	var failed []*Error
	breakerErr := requestErr // replaced below if every item reports an outage
	for i, c := range batch {
		switch {
		case requestErr != nil:
			clone := *requestErr
			c.err = &clone
		default:
			c.err, c.reply, c.sentAt = b.errorOf(replies[i]), replies[i], sentAt
		}
		if c.err != nil {
			c.err.retryable = c.err.retryable && !c.lastTry
			failed = append(failed, c.err)
		}
	}
	if requestErr == nil && len(failed) == len(batch) && !slices.ContainsFunc(failed, notOutage) {
		breakerErr = failed[0]
	}
	if len(failed) == 0 {
		b.observeLatency(time.Since(sentAt))
	}
	b.client.endRoundTrip(parent, rt, breakerErr)
	b.onResults(len(batch)-len(failed), failed)
	for _, c := range batch {
		b.wake(c)
	}
}

func notOutage(e *Error) bool { return !isOutage(e) }

func (b *batcher[I, R]) startSpan(ctx context.Context, batch []*call[I, R]) (context.Context, span) {
	if b.client.tracer == nil {
		return ctx, span{}
	}
	items := make([]trace.SpanContext, len(batch))
	for i, c := range batch {
		items[i] = c.span
	}
	return b.client.startRequestSpan(ctx, b.op, items)
}

func (b *batcher[I, R]) wake(c *call[I, R]) {
	if c.state.CompareAndSwap(callSent, callDone) {
		c.done <- struct{}{}
	} else if b.onOrphan != nil {
		b.onOrphan(c)
	}
}
