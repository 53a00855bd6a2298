package webhook

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// Limits of a Courier, which delivers batches of webhook messages. It works in rounds, each of
// which tries an undelivered message at most once.
const (
	// QueueMax limits the batches that are queued or being delivered.
	QueueMax = 1024
	// RoundsMax limits the delivery rounds for a batch. With backoff, they span about 20 minutes.
	RoundsMax = 12
	// The delay between rounds doubles from waitMin to retryMax. Jitter removes up to half of it,
	// so that servers do not retry together.
	waitMin  = 2 * time.Second
	retryMax = 5 * time.Minute
	// failsMax consecutive failures end a round, because the receiver is probably down.
	failsMax = 3
	// sendsMax bounds concurrent requests to the receiver.
	sendsMax = 16
)

// Message is one webhook notification.
type Message struct {
	ID   string // stable across retries
	Body []byte // JSON
	// Group is the unit of isolation, such as a tenant. Each group is sent and
	// retried independently of the others.
	Group int64
	// Withdrawn, if set, is called before each attempt. If it returns true, the message is dropped,
	// and its batch's Outcome counts it as delivered. An error fails the attempt.
	Withdrawn func(context.Context) (bool, error)
}

// Outcome is the result of delivering a batch.
type Outcome struct {
	Delivered, Failed int
	Err               error // from the last failed attempt, or nil
}

// Batch is a set of messages with one Outcome.
type Batch struct {
	Messages []Message
	// Done is called once every message is delivered or abandoned, unless the Courier stops first.
	// It must not block.
	Done func(Outcome)
	// GroupDone, if set, is called before Done for each group whose messages are all
	// delivered or given up. It must not block.
	GroupDone func(group int64)
}

// CourierConfig configures a Courier. Its functions must be safe for concurrent use.
type CourierConfig struct {
	// Send makes one delivery attempt, and is usually Sender.Send. Required.
	Send func(ctx context.Context, m Message) error
	// Pause waits, or returns the context's error. Required.
	Pause func(context.Context, time.Duration) error
	// Rand returns a random number in [0, 1). Default: rand.Float64.
	Rand func() float64
	// Logger, if set, records when deliveries start to fail and when they recover.
	Logger *slog.Logger
}

// Courier delivers batches in the background, with retries and in no particular order. It is safe
// for concurrent use.
type Courier struct {
	cfg     CourierConfig
	queue   chan Batch
	batches semaphore
	sends   semaphore
	limiter groupLimiter
	down    atomic.Bool

	mu struct {
		sync.Mutex
		counters Counters
	}
}

// Counters are a Courier's message counts, for metrics.
type Counters struct {
	Delivered, GivenUp int64
	Failures           int64 // failed attempts
	Waiting            int64 // messages accepted but not yet delivered or abandoned
}

// NewCourier checks the configuration and starts nothing.
func NewCourier(cfg CourierConfig) (*Courier, error) {
	var errs []error
	if cfg.Send == nil {
		errs = append(errs, errors.New("the Send function is missing"))
	}
	if cfg.Pause == nil {
		errs = append(errs, errors.New("the Pause function is missing"))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("webhook dispatcher: %w", err)
	}
	if cfg.Rand == nil {
		cfg.Rand = rand.Float64
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Courier{
		cfg: cfg, queue: make(chan Batch, QueueMax), batches: make(semaphore, QueueMax), sends: make(semaphore, sendsMax),
		limiter: groupLimiter{byGroup: map[int64]*groupLock{}},
	}, nil
}

// Offer queues a batch without blocking. It returns false if QueueMax batches are pending.
func (c *Courier) Offer(b Batch) bool {
	c.count(func(n *Counters) { n.Waiting += int64(len(b.Messages)) })
	select {
	case c.batches <- struct{}{}:
		c.queue <- b
		return true
	default:
		c.count(func(n *Counters) { n.Waiting -= int64(len(b.Messages)) })
		return false
	}
}

// Run delivers batches until ctx is done, and then drops those still pending.
func (c *Courier) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case b := <-c.queue:
			running.Go(func() {
				done := c.deliverBatch(ctx, b)
				c.batches.release()
				if done.Delivered+done.Failed == len(b.Messages) {
					b.Done(done)
				}
			})
		}
	}
}

// deliverBatch delivers the groups of a batch concurrently. The outcome leaves out
// groups that were interrupted by ctx.
func (c *Courier) deliverBatch(ctx context.Context, b Batch) (total Outcome) {
	groups := map[int64][]Message{}
	for _, m := range b.Messages {
		groups[m.Group] = append(groups[m.Group], m)
	}
	var running sync.WaitGroup
	var mu sync.Mutex
	for group, messages := range groups {
		running.Go(func() {
			done, ok := c.deliver(ctx, group, messages)
			if !ok {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			total.Delivered, total.Failed = total.Delivered+done.Delivered, total.Failed+done.Failed
			if done.Failed > 0 || total.Err == nil {
				total.Err = done.Err
			}
			if b.GroupDone != nil {
				b.GroupDone(group)
			}
		})
	}
	running.Wait()
	return total
}

// deliver tries one group's messages in rounds. It reports false if ctx is cancelled first.
func (c *Courier) deliver(ctx context.Context, group int64, pending []Message) (done Outcome, ok bool) {
	lock, leave := c.limiter.join(group)
	defer leave()
	n := len(pending)
	for round := 0; ; round++ {
		if !lock.acquire(ctx) {
			return done, false
		}
		var err, stopped error
		var wait time.Duration
		if pending, wait, err = c.round(ctx, pending); err != nil {
			done.Err = err
		}
		if wait > 0 { // Retry-After pauses the whole group, so sleep before releasing its lock
			stopped = c.cfg.Pause(ctx, wait)
		}
		lock.release()
		if stopped != nil || ctx.Err() != nil {
			return done, false
		}
		if len(pending) == 0 || round == RoundsMax-1 {
			break
		}
		delay := backoff.Exponential(waitMin, retryMax, round)
		if c.cfg.Pause(ctx, max(0, backoff.Jitter(delay, delay/2, c.cfg.Rand())-wait)) != nil {
			return done, false
		}
	}
	done.Failed, done.Delivered = len(pending), n-len(pending)
	c.count(func(n *Counters) { n.GivenUp, n.Waiting = n.GivenUp+int64(done.Failed), n.Waiting-int64(done.Failed) })
	return done, true
}

// round tries each message once, but stops after failsMax consecutive failures. It returns the
// undelivered messages and the receiver's Retry-After delay. Untried messages come first in the
// result, so that messages that always fail cannot starve them.
func (c *Courier) round(ctx context.Context, messages []Message) (pending []Message, wait time.Duration, last error) {
	fails := 0
	for i, m := range messages {
		if fails == failsMax {
			return append(slices.Clone(messages[i:]), pending...), wait, last
		}
		withdrawn, err := c.send(ctx, m)
		if ctx.Err() != nil {
			return append(pending, messages[i:]...), 0, last
		}
		if withdrawn {
			c.count(func(n *Counters) { n.Waiting-- })
			continue
		}
		c.recordAttempt(ctx, err)
		if err == nil {
			fails = 0
			continue
		}
		fails++
		pending, last = append(pending, m), err
		if f := (*FailureError)(nil); errors.As(err, &f) {
			wait = max(wait, min(f.RetryAfter, retryMax))
			if f.RetryAfter == 0 && rejectsContent(f.Status) {
				fails = 0
			}
		}
	}
	return pending, wait, last
}

func (c *Courier) send(ctx context.Context, m Message) (withdrawn bool, err error) {
	if !c.sends.acquire(ctx) {
		return false, ctx.Err()
	}
	defer c.sends.release()
	if m.Withdrawn != nil {
		if withdrawn, err := m.Withdrawn(ctx); withdrawn || err != nil {
			return withdrawn, err
		}
	}
	return false, c.cfg.Send(ctx, m)
}

// rejectsContent reports whether a status is about one message, not about the receiver.
func rejectsContent(status int) bool {
	return status == http.StatusBadRequest || status == http.StatusRequestEntityTooLarge || status == http.StatusUnprocessableEntity
}

// recordAttempt updates the counters, and logs transitions between success and failure.
func (c *Courier) recordAttempt(ctx context.Context, err error) {
	c.count(func(n *Counters) {
		if err != nil {
			n.Failures++
			return
		}
		n.Delivered, n.Waiting = n.Delivered+1, n.Waiting-1
	})
	switch down := c.down.Swap(err != nil); {
	case err != nil && !down:
		c.cfg.Logger.WarnContext(ctx, "webhook delivery failed; will retry", "error", err)
	case err == nil && down:
		c.cfg.Logger.InfoContext(ctx, "webhook delivery recovered")
	}
}

// Counters returns the current counts.
func (c *Courier) Counters() Counters {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.counters
}

func (c *Courier) count(f func(*Counters)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f(&c.mu.counters)
}
