// Package batch combines concurrent calls into requests.
package batch

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/detach"
	"github.com/warifu/warifu/sdk/go/internal/retry"
	"github.com/warifu/warifu/sdk/go/internal/transport"
)

const (
	// queueMax bounds the calls that wait for a sender goroutine.
	queueMax = 1 << 16
	// BytesMax is the API's 1 MiB request limit, less a margin for estimation error.
	BytesMax = 1<<20 - 32<<10
	// gatherYieldsMax bounds how often a sender yields the CPU to let more calls join its batch.
	gatherYieldsMax = 8
)

// Call is one item of a batch. The caller fills in Item and Bytes, and the batcher sets the rest.
type Call[I, R any] struct {
	Item  I
	Bytes int // upper bound of the encoded size

	Reply  R
	Err    *transport.Failure
	SentAt time.Time // when the request that produced Reply was sent
	Resent bool      // an earlier try had an unknown outcome

	lastTry bool
	span    trace.SpanContext // the caller's span, if tracing is on
	state   atomic.Int32
	done    chan struct{} // one signal for each time the call is queued
}

// Call states. They decide the race between a sender and a caller whose context is done.
const (
	callQueued int32 = iota
	callSent
	callDone
	callAbandoned
)

// Reply is the server's result for one item.
type Reply interface{ GetError() *warifuv1.ItemError }

// Config is what the batchers of a client share.
type Config struct {
	Conn       *transport.Conn
	Retrier    *retry.Retrier
	ItemsMax   int
	Senders    int
	Adaptive   bool            // a far server may get more than Senders requests at once
	Callers    func() int64    // counts the client's calls in flight
	Background *sync.WaitGroup // runs the senders
	Tracer     trace.Tracer    // nil if tracing is off
	// EndSpan ends a request's span. The failure is nil after a success.
	EndSpan func(trace.Span, *transport.Failure)
}

// Batcher combines concurrent calls into requests. A sender goroutine sends all queued calls at
// once, so a lone call is not delayed. The next batch accumulates while that request is in flight.
// There are few senders, which keeps batches large. They exit when the queue is empty.
type Batcher[I any, R Reply] struct {
	// OnOrphan, if set, receives the calls that finished after their callers stopped waiting.
	OnOrphan func(*Call[I, R])

	cfg       Config
	op        string
	send      func(context.Context, []*Call[I, R]) ([]R, error)
	lane      *sharedLane   // may be nil
	laneBatch []*Call[I, R] // belongs to the lane's sender
	pool      sync.Pool

	mu struct {
		sync.Mutex
		queue    []*Call[I, R]
		active   int  // running senders; while calls are queued, at least one runs here or in the lane
		sent     int  // calls in the requests that are in flight
		holding  bool // expireHold is scheduled
		overdue  bool // holdMax has passed, so the queue is sent whatever its length
		distance distance
	}
}

// New returns a batcher for one kind of call. send makes one RPC, and returns the replies in order.
func New[I any, R Reply](cfg *Config, op string, send func(context.Context, []*Call[I, R]) ([]R, error)) *Batcher[I, R] {
	b := &Batcher[I, R]{cfg: *cfg, op: op, send: send}
	b.pool.New = func() any { return &Call[I, R]{done: make(chan struct{}, 1)} }
	return b
}

// Get returns a call to fill in.
func (b *Batcher[I, R]) Get() *Call[I, R] { return b.pool.Get().(*Call[I, R]) }

// Put recycles a call that succeeded. A sender may still be using one that failed.
func (b *Batcher[I, R]) Put(c *Call[I, R]) {
	var none R
	c.Reply, c.Err, c.Resent = none, nil, false
	b.pool.Put(c)
}

// Do sends a call in a batch, with retries.
func (b *Batcher[I, R]) Do(ctx context.Context, c *Call[I, R]) *transport.Failure {
	if c.Bytes > BytesMax {
		return &transport.Failure{Op: b.op, Kind: transport.Invalid, NotApplied: true, Message: "request is too large", Limit: "1 MiB"}
	}
	if b.cfg.Tracer != nil {
		c.span = trace.SpanContextFromContext(ctx)
	}
	return b.cfg.Retrier.Do(ctx, func(last bool) *transport.Failure {
		c.lastTry = last
		err := b.submit(ctx, c)
		c.Resent = c.Resent || err != nil && !err.NotApplied
		return err
	})
}

// submit queues the call for one try and waits for the result. If ctx is done first, it returns
// immediately, and NotApplied reports whether the call was still unsent.
func (b *Batcher[I, R]) submit(ctx context.Context, c *Call[I, R]) *transport.Failure {
	if ctx.Err() != nil {
		return transport.FromContext(ctx, b.op, false)
	}
	if refused := b.cfg.Conn.Admit(b.op); refused != nil {
		return refused
	}
	// An inline send cannot be canceled, so it needs a ctx that outlasts the request's timeout.
	shared := b.lane.suits()
	if (shared || b.cfg.Callers() == 1) && detach.Uninterrupted(ctx, b.cfg.Conn.Timeout) && b.sendInline(c, shared) {
		return c.Err
	}
	c.state.Store(callQueued)
	if !b.enqueue(c, shared) {
		return &transport.Failure{Op: b.op, Kind: transport.Overloaded, NotApplied: true, Message: "the client's queue is full"}
	}
	if ctx.Done() == nil { // a receive is cheaper than a select
		<-c.done
		return c.Err
	}
	select {
	case <-c.done:
		return c.Err
	case <-ctx.Done():
	}
	switch {
	case c.state.CompareAndSwap(callQueued, callAbandoned):
		return transport.FromContext(ctx, b.op, false)
	case c.state.CompareAndSwap(callSent, callAbandoned):
		return transport.FromContext(ctx, b.op, true)
	}
	<-c.done // the sender finished first
	return c.Err
}

// sendInline sends the call on the caller's goroutine if no sender is running, which saves starting
// one. The caller then blocks until the response or the timeout.
func (b *Batcher[I, R]) sendInline(c *Call[I, R], shared bool) bool {
	switch {
	case shared && b.lane.takeOver():
		defer b.lane.handOver()
	case !shared && b.takeOver():
		defer b.handOver()
	default:
		return false
	}
	c.state.Store(callSent)
	b.sendBatch(context.Background(), []*Call[I, R]{c})
	<-c.done
	return true
}

// takeOver makes the caller the only sender, if none is running.
func (b *Batcher[I, R]) takeOver() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.active > 0 {
		return false
	}
	b.mu.active++
	return true
}

// handOver ends an inline send, and starts a sender if calls were queued meanwhile.
func (b *Batcher[I, R]) handOver() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.mu.queue) > 0 {
		b.cfg.Background.Go(b.run)
		return
	}
	b.mu.active--
}

func (b *Batcher[I, R]) enqueue(c *Call[I, R], shared bool) bool {
	b.mu.Lock()
	if len(b.mu.queue) >= queueMax {
		b.mu.Unlock()
		return false
	}
	b.mu.queue = append(b.mu.queue, c)
	if !shared && b.needsSender() {
		b.mu.active++
		b.cfg.Background.Go(b.run)
	}
	b.mu.Unlock()
	if shared {
		b.lane.queued()
	}
	return true
}

// run is a sender goroutine. It sends batches until there is none to send.
func (b *Batcher[I, R]) run() {
	growStack(0)
	var batch []*Call[I, R]
	for {
		gather(b.cfg.ItemsMax, b.yield)
		batch = b.take(batch)
		if len(batch) == 0 {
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

func (b *Batcher[I, R]) yield() int {
	runtime.Gosched()
	return b.waiting()
}

func (b *Batcher[I, R]) waiting() int {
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
func (b *Batcher[I, R]) take(last []*Call[I, R]) []*Call[I, R] {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(last) // these calls belong to their callers again
	batch := last[:0]
	if b.worthSending() {
		batch = b.fill(batch)
		b.mu.overdue = false
	}
	b.mu.sent += len(batch)
	if len(batch) == 0 {
		b.mu.active--
	}
	return batch
}

// fill moves calls from the queue into the batch, up to the item and byte limits.
func (b *Batcher[I, R]) fill(batch []*Call[I, R]) []*Call[I, R] {
	taken, bytes := 0, 0
	for _, c := range b.mu.queue {
		if len(batch) == b.cfg.ItemsMax || (len(batch) > 0 && bytes+c.Bytes > BytesMax) {
			break
		}
		taken++
		if c.state.CompareAndSwap(callQueued, callSent) {
			batch = append(batch, c)
			bytes += c.Bytes
		}
	}
	left := copy(b.mu.queue, b.mu.queue[taken:])
	clear(b.mu.queue[left:])
	b.mu.queue = b.mu.queue[:left]
	return batch
}
