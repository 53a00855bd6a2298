package consumer

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const (
	// The last fifth of an invocation, at most reserveMax, is reserved for sending completions.
	reserveDivisor = 5
	reserveMax     = 5 * time.Second
	// reclaimMax limits how long a claim is repeated. Waiting is billed, but a redelivery comes
	// much later and counts towards the queue's delivery limit.
	reclaimMax = 3 * time.Second
)

// invocation is the state of one Batch.Process call.
type invocation struct {
	*Batch
	cancelAt, returnAt, deadline time.Time

	slots      chan struct{}
	inHandler  atomic.Int64                  // running Service handlers
	gaveUp     atomic.Bool                   // one message has used up reclaimMax, so the others do not wait
	client     atomic.Pointer[warifu.Client] // set by the first claim
	firstClaim chan struct{}                 // closed when that claim has ended

	mu struct {
		sync.Mutex
		slowest time.Duration // the longest successful handler run
	}
}

func newInvocation(b *Batch, deadline time.Time) *invocation {
	reserve := min(time.Until(deadline)/reserveDivisor, reserveMax)
	return &invocation{
		Batch: b, cancelAt: deadline.Add(-reserve), returnAt: deadline.Add(-reserve / 4), deadline: deadline,
		slots: make(chan struct{}, b.cfg.Concurrency), firstClaim: make(chan struct{}),
	}
}

// run returns when all items are done, or at returnAt.
func (v *invocation) run(ctx context.Context, items []*batchItem) {
	work, cancel := context.WithDeadlineCause(ctx, v.cancelAt, ErrHandlerTimeout)
	defer cancel()
	for _, it := range items {
		if !isClosed(it.done) {
			go func() {
				defer close(it.done)
				defer recoverTo(&it.err)
				it.err = errors.New("the handler's goroutine exited")
				it.err = v.process(work, it)
			}()
		}
	}
	limit, stop := context.WithDeadline(context.WithoutCancel(ctx), v.returnAt)
	defer stop()
	for _, it := range items {
		if !it.await(limit) {
			v.abandon(it)
		}
	}
	v.awaitReconciliation(limit)
}

// abandon leaves a handler running. At abandonedMax, or with AwaitHungHandlers, it waits instead,
// so that the platform ends the process.
func (v *invocation) abandon(it *batchItem) {
	if v.abandoned.Add(1) > abandonedMax || v.awaitHung && v.inHandler.Load() > 0 {
		<-it.done
	}
	go func() {
		<-it.done
		v.abandoned.Add(-1)
	}()
}

// await waits until the item or ctx is done, and reports whether the item is. A nil item is done.
func (it *batchItem) await(ctx context.Context) bool {
	if it == nil {
		return true
	}
	select {
	case <-it.done:
	case <-ctx.Done():
	}
	return isClosed(it.done)
}

func (v *invocation) process(ctx context.Context, it *batchItem) error {
	if !it.after.await(ctx) || !it.previous.await(ctx) {
		return ErrNoTime
	}
	if it.previous != nil && it.previous.err != nil {
		return ErrBlocked
	}
	select {
	case v.slots <- struct{}{}:
		defer func() { <-v.slots }()
	case <-ctx.Done():
		return ErrNoTime
	}
	if !v.canStart(0) {
		return ErrNoTime
	}
	return v.handle(it.Message.traced(ctx), it)
}

// handle repeats a claim that failed or met another attempt. It leaves the retry of a failed
// handler to the platform.
func (v *invocation) handle(ctx context.Context, it *batchItem) error {
	e := warifu.Event{Consumer: v.cfg.Name, ID: it.identity.ID, Digests: it.identity.Digests, Time: it.identity.Time, RedeliveryWindow: v.window}
	it.Message.attempt = &attempt{invocation: v}
	for n, start := 0, time.Now(); ; n++ {
		a := v.cfg.Handler.Handle(ctx, e, &it.Message)
		err := cmp.Or(a.Err, errors.New("the handler did not accept the event"))
		switch kind := classify(&e, &a, time.Now()); {
		case kind == delivery.Accepted:
			warnIfInvalidCompletion(func() *slog.Logger { return v.log(it) }, &a)
			return nil
		case kind == delivery.Misconfigured, kind == delivery.Undecided && isMisconfigured(err):
			return ConfigError("%w", err)
		case kind != delivery.InProgress && kind != delivery.Undecided:
			return err
		}
		delay := backoff.EqualJitter(delivery.PollDelayMin, time.Second, n, rand.Float64())
		if !errors.Is(err, warifu.ErrInProgress) { // the other attempt usually finishes long before its lease
			delay = max(delay, retryAfter(err))
		}
		if time.Since(start)+delay > reclaimMax {
			v.gaveUp.Store(true)
		}
		if v.gaveUp.Load() || !v.canStart(delay) || backoff.Sleep(ctx, delay) != nil {
			return err
		}
	}
}

// canStart reports whether a handler that starts after the delay is likely to finish in time.
func (v *invocation) canStart(delay time.Duration) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return time.Until(v.cancelAt)-delay >= max(v.minHandlerTime, v.mu.slowest)
}

func (v *invocation) observeRun(d time.Duration) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.slowest = max(v.mu.slowest, d)
}
