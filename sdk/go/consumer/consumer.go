package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
)

// parkedInFlightMax limits how many parked messages the consumer holds while it waits for their
// retry times. It can be small: messages arrive in order of retry time, so those still in the
// broker are due no sooner than those already held.
const parkedInFlightMax = 16

// Consumer fetches messages from a broker and passes them to a deduplicating handler.
type Consumer struct {
	cfg     Config
	running atomic.Pointer[loop]
	stats   counters

	busy       atomic.Bool
	unreleased *warifu.Grant // the lease of its latest term, from the term's end until Warifu has answered the release
	resigned   bool          // its latest term has ended because it could not work
}

// New validates cfg and returns a consumer. It does not open any connections.
func New(cfg Config) (*Consumer, error) {
	cfg.setDefaults()
	if err := cfg.validate(true); err != nil {
		return nil, fmt.Errorf("consumer: %w", err)
	}
	return &Consumer{cfg: cfg}, nil
}

// Run is [New] followed by [Consumer.Run].
func Run(ctx context.Context, cfg Config) error {
	c, err := New(cfg)
	if err != nil {
		return err
	}
	return c.Run(ctx)
}

// Run consumes until ctx is done. It then drains running handlers, returns the other
// messages to the broker and returns nil. It retries outages of Warifu and the broker
// for as long as they last, and stops early only with [ErrConfig].
//
// At shutdown, Run parks each message whose completion Warifu has not confirmed, and the next worker
// records it. Run logs each event for which that fails, or whose handler it interrupted. It cannot log a
// claim that a frozen server grants after the worker has exited. Close the client after Run has returned,
// which sends the completions once more.
func (c *Consumer) Run(ctx context.Context) error {
	if c.busy.Swap(true) {
		return fmt.Errorf("consumer: %w", ConfigError("Run is already running"))
	}
	defer c.busy.Store(false)
	defer c.running.Store(nil)
	for {
		switch err := c.runLoop(ctx); {
		case errors.Is(err, ErrConfig):
			return fmt.Errorf("consumer %s: %w", c.cfg.Name, err)
		case ctx.Err() != nil:
			return nil
		}
	}
}

// runLoop returns why the loop has stopped. Only a worker that loses its term starts another.
func (c *Consumer) runLoop(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	single := c.cfg.SingleActive != nil
	l := newLoop(ctx, c, stop,
		Subscription{MaxInFlight: c.cfg.inFlight(), Ordered: single || c.cfg.Concurrency == 1 || c.cfg.OrderKey != nil, SingleActive: single, DrainTimeout: c.cfg.DrainTimeout},
		Subscription{MaxInFlight: min(c.cfg.inFlight(), parkedInFlightMax), Parked: true})
	l.standby.Store(single)
	c.running.Store(l)
	switch {
	case !l.start(ctx):
	case single:
		l.consumeWhileActive(ctx)
	default:
		l.consume(ctx)
	}
	return context.Cause(ctx)
}

// loop is the state of one term of Run, or of one call of Replay, which its subscriptions share.
type loop struct {
	*Consumer
	stopping  context.Context //nolint:containedctx // every wait of every job ends with it
	stop      context.CancelCauseFunc
	aborted   <-chan struct{} // closed when a shutdown has exceeded Config.DrainTimeout
	handlers  chan struct{}   // a semaphore that limits concurrent handlers
	guard     *idGuard
	detector  *detector
	isolation *isolationLock
	// lastTry is a second lock, which only a last try holds alone. It also excludes the handlers that
	// have outlasted their own isolation.
	lastTry     *isolationLock
	gate        readGate
	batches     gatherer
	settledAt   atomic.Pointer[time.Time] // when the broker will have stored the last move of a crashing message
	counting    sync.Map                  // IDs of running events whose start is recorded in the inbox, so that a crash leaves a trace
	subscribers []*subscriber
	settings    Settings
	policy      warifu.Policy // as it was at the start
	rules       delivery.Policy
	replay      *replay                                // nil in Run
	lineages    boundedMap[lineageKey, *sharedLineage] // of the parked messages that the worker has seen
	// schedules keeps those that no record has, of messages that the broker took back. RabbitMQ does that after half an hour,
	// so the period of a message that waits in place would otherwise never end.
	schedules   boundedMap[string, delivery.Schedule]
	completions boundedMap[string, *carriedCompletion] // of the parked copies that the worker holds
	// parkedReadAt is when the parking subscription has had time to deliver such copies.
	parkedReadAt time.Time
	parkedRead   atomic.Pointer[time.Time] // when a job has last waited for them
	afterOutage  bool                      // the loop could not start at once
	standby      atomic.Bool

	completionDeadline, brokerDeadline *shutdown.Deadline
	client                             atomic.Pointer[warifu.Client] // that of a Service handler, once it has run
	stalledSince                       atomic.Pointer[time.Time]

	accepted, handlerRuns atomic.Int64
}

func newLoop(ctx context.Context, c *Consumer, stop context.CancelCauseFunc, subscriptions ...Subscription) *loop {
	l := &loop{
		Consumer: c, stopping: ctx, stop: stop, handlers: make(chan struct{}, c.cfg.Concurrency),
		guard: newIDGuard(c.cfg.MaxMissingIDs), detector: newDetector(&c.cfg), isolation: newIsolationLock(), lastTry: newIsolationLock(),
		completionDeadline: shutdown.NewDeadline(), brokerDeadline: shutdown.NewDeadline(),
	}
	for _, s := range subscriptions {
		l.subscribers = append(l.subscribers, newSubscriber(l, s))
	}
	return l
}

// start checks the configuration against the broker and Warifu, and retries until that succeeds. A
// worker that starts during an outage therefore fetches no messages, unless only Warifu is down and
// the consumer fails open.
func (l *loop) start(ctx context.Context) bool {
	for n := 0; ; n++ {
		settings, policy, err := l.check(ctx)
		if err == nil {
			l.settings, l.policy = settings, policy
			for _, w := range settings.Warnings {
				l.cfg.Logger.WarnContext(ctx, "warifu: unsafe consumer setting", "code", w.Code, "problem", w.Message)
			}
			return true
		}
		l.afterOutage = true
		if !l.awaitRetry(ctx, "start", err, n) {
			return false
		}
	}
}

func (l *loop) consume(ctx context.Context) {
	// work outlives ctx by up to DrainTimeout, so that running handlers can finish.
	work, abort := context.WithCancel(shutdown.NewContext(context.WithoutCancel(ctx), l.completionDeadline))
	defer abort()
	l.aborted, l.rules, l.batches.work = work.Done(), l.deliveryPolicy(), work
	l.parkedReadAt = time.Now().Add(parkedHeadStart(&l.settings))
	var subscriptions, background sync.WaitGroup
	for _, s := range l.subscribers {
		s.window.setUnbounded(l.settings.LimitsWaiting)
		subscriptions.Go(func() { s.run(ctx, work) })
	}
	background.Go(func() { l.watch(work) })
	<-ctx.Done()
	defer l.beginShutdown()()
	background.Go(func() {
		_ = backoff.Sleep(work, l.cfg.DrainTimeout) // ends early once all handlers have finished
		abort()
	})
	l.awaitSubscriptions(work, &subscriptions)
	if flusher, ok := l.cfg.Broker.(Flusher); ok {
		_ = l.subscribers[0].callBroker(work, func() *slog.Logger { return l.cfg.Logger }, "flush", flusher.Flush)
	}
	abort()
	background.Wait()
}

// deliveryPolicy limits the period to the redelivery window. A duplicate's record is certain to last
// only that long, and a waiting message does not check it.
func (l *loop) deliveryPolicy() delivery.Policy {
	return delivery.Policy{
		RetryPeriod: min(l.cfg.RetryPeriod, cmp.Or(l.policy.Window, l.cfg.RetryPeriod)),
		RetryDelay:  l.cfg.RetryDelay, ParkDelay: l.cfg.ParkDelay, MaxAttempts: l.cfg.MaxAttempts,
		Sequential: l.cfg.Concurrency == 1, DetectOutages: l.detector.policy.Detect,
	}
}

// awaitRetry backs off after failure n of an operation. It returns false if the
// loop must stop instead.
func (l *loop) awaitRetry(ctx context.Context, operation string, err error, n int) bool {
	if errors.Is(err, ErrConfig) {
		l.stop(err)
	}
	if ctx.Err() != nil {
		return false
	}
	l.cfg.Logger.WarnContext(ctx, "warifu: retrying", "operation", operation, "error", err)
	return backoff.Sleep(ctx, backoff.EqualJitter(delivery.PauseDelayMin, delivery.PauseDelayMax, n, rand.Float64())) == nil
}
