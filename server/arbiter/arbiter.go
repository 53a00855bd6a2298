// Package arbiter batches requests to the store and applies the rules of storage/claim. A request,
// or item, is a claim, a lookup, the save of a failure or a transition (such as a completion or the
// save of a step).
// For each batch the arbiter calls the store, decides each item, performs any writes that the decisions
// need, and decides again on the result.
//
// Concurrent callers share batches. A sender goroutine never waits to fill a batch. It takes
// everything queued, and the next batch accumulates during its store call. A key that repeats in a
// batch is sent once, and its items are decided in order. A full queue returns ErrOverloaded.
//
// The package does not depend on any transport, tenant configuration or driver.
package arbiter

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Limits and defaults.
const (
	// SendersDefault lets one batch be prepared while another waits for the disk.
	SendersDefault = 2
	// SendersFullDefault is the default for Config.SendersFull.
	SendersFullDefault = 8
	// SendersMax bounds how many store calls of one kind run at once.
	SendersMax = 64
	// QueueItemsDefault is about 50 ms of work of an embedded store on 2 cores.
	QueueItemsDefault = 8192
	// StoreTimeoutDefault bounds the store calls of one batch.
	StoreTimeoutDefault = 5 * time.Second
	// WaitersPerKeyDefault and WaitersDefault limit the number of waiters: claims that wait for
	// another attempt at their event to end.
	WaitersPerKeyDefault = 64
	WaitersDefault       = 10_000
	// PollMax is the longest interval between polls of a key that has waiters. Polling detects
	// attempts that finish on other servers. Jitter shortens each interval by up to half.
	PollMax = 500 * time.Millisecond
	// contextWatchDelay is how long a caller waits before it also selects on ctx.Done. Creating
	// that channel costs more than the rest of the wait, and most calls finish sooner.
	contextWatchDelay = 50 * time.Millisecond
	// lostRacesMax limits a call's retries after a concurrent write to the same key.
	lostRacesMax = 4
)

// Config of an Arbiter. Zero values are the documented defaults.
type Config struct {
	// Store is required. Its methods must return when their context is done.
	Store storage.Store
	// Senders limits concurrent store calls, separately for each kind of request. It is
	// low, because more calls would split the queued items into smaller batches. While a full batch
	// is queued, the higher limit SendersFull applies. The defaults are SendersDefault and
	// SendersFullDefault.
	Senders     int
	SendersFull int
	// PacingClock is a monotonic clock. If it is set, batches overlap only while they are full, or
	// the store is slow or far away. A tenant that meets locked rows then also gets separate queues
	// for a while, with half as many senders.
	PacingClock func() time.Duration
	// ShareTransactions lets small batches of claims and transitions share a transaction. Set it,
	// with PacingClock, only for the SQL store on PostgreSQL. Other stores gain nothing for the wait.
	ShareTransactions bool
	// QueueItemsMax limits queued items, separately for each kind of request. The
	// default is QueueItemsDefault, and the minimum is claim.BatchItemsMax.
	QueueItemsMax int
	// StoreTimeout bounds the store calls of one batch. Those calls continue even if a caller
	// cancels, so a canceled write may still be applied. The default is StoreTimeoutDefault.
	StoreTimeout time.Duration
	// WaitersPerKeyMax and WaitersMax limit how many ClaimWait calls wait at once. Further calls
	// return without waiting. The defaults are WaitersPerKeyDefault and WaitersDefault.
	WaitersPerKeyMax int
	WaitersMax       int
	// Poll is the polling interval for keys with waiters. The default and maximum is PollMax.
	Poll time.Duration
	// Rand returns poll jitter in [0, 1), and must be safe for concurrent use. The default is
	// rand.Float64.
	Rand func() float64
	// Trace, if set, is called before each batch with the contexts of the batch's calls. It returns
	// a context for the store calls, derived from ctx, and a function to call after them.
	Trace func(ctx context.Context, action string, calls iter.Seq[context.Context], items int) (context.Context, func())
}

// validate also sets the defaults.
func (c *Config) validate() error {
	var errs []error
	if c.Store == nil {
		errs = append(errs, errors.New("the Store is missing"))
	}
	defaultAndCheck(&errs, "Senders", &c.Senders, SendersDefault, 1, SendersMax)
	defaultAndCheck(&errs, "SendersFull", &c.SendersFull, max(SendersFullDefault, c.Senders), max(1, c.Senders), SendersMax)
	defaultAndCheck(&errs, "QueueItemsMax", &c.QueueItemsMax, QueueItemsDefault, claim.BatchItemsMax, 1<<20)
	defaultAndCheck(&errs, "StoreTimeout", &c.StoreTimeout, StoreTimeoutDefault, time.Millisecond, time.Minute)
	defaultAndCheck(&errs, "WaitersPerKeyMax", &c.WaitersPerKeyMax, WaitersPerKeyDefault, 1, 1<<20)
	defaultAndCheck(&errs, "WaitersMax", &c.WaitersMax, WaitersDefault, 1, 1<<20)
	defaultAndCheck(&errs, "Poll", &c.Poll, PollMax, time.Millisecond, PollMax)
	if c.Rand == nil {
		c.Rand = rand.Float64
	}
	return errors.Join(errs...)
}

func defaultAndCheck[T int | time.Duration](errs *[]error, field string, v *T, fallback, lowest, highest T) {
	if *v == 0 {
		*v = fallback
	}
	if *v < lowest || *v > highest {
		*errs = append(*errs, fmt.Errorf("%s is %v; it must be %v to %v", field, *v, lowest, highest))
	}
}

// Answered is the result of one claim. If Err is set, the other fields are zero.
type Answered struct {
	claim.Answer
	Err error
}

// Failed reports whether Err is set.
func (a Answered) Failed() bool { return a.Err != nil }

// Replied is the result of one transition or save. If Err is set, the other fields are zero.
type Replied struct {
	claim.Reply
	Err error
}

// Failed reports whether Err is set.
func (r Replied) Failed() bool { return r.Err != nil }

// Arbiter executes claims, transitions, saves and lookups on a store. It is safe for concurrent use.
//
// An item's error wraps a storage sentinel, ErrOverloaded or ErrNotSent. Except for
// storage.ErrUnknown and storage.ErrDamaged, it means that nothing was applied for that item.
//
// Do not reuse an argument slice after storage.ErrUnknown or a failed Lookup, because the store may
// still be reading it. Never modify the digests and completions in a request, because the store may
// retain them.
type Arbiter struct {
	cfg         Config
	claims      *lane[claim.Request, Answered]
	transitions *lane[claim.Transition, Replied]
	saves       *lane[Save, Replied]
	lookups     *lane[claim.Key, storage.Found]
	waits       *waitTable
	steps       stepCache
	started     chan struct{}
	once        sync.Once
}

// New returns an Arbiter. Its calls fail with storage.ErrUnavailable until Run starts.
func New(cfg Config) (*Arbiter, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("arbiter: %w", err)
	}
	a := &Arbiter{
		cfg:         cfg,
		claims:      newLane("claim", &cfg, storage.ErrUnknown, requestKey, failAnswered),
		transitions: newLane("transition", &cfg, storage.ErrUnknown, transitionKey, failReplied),
		saves:       newLane("save", &cfg, storage.ErrUnknown, saveKey, failReplied),
		lookups:     newLane("lookup", &cfg, storage.ErrUnavailable, lookupKey, failFound),
		waits:       newWaitTable(cfg.WaitersPerKeyMax, cfg.WaitersMax),
		steps:       stepCache{seed: maphash.MakeSeed()},
		started:     make(chan struct{}),
	}
	if cfg.ShareTransactions {
		a.claims.follower = a.transitions
	}
	if cfg.PacingClock != nil {
		q := &quarantine{clock: cfg.PacingClock}
		a.claims.addSide(cfg, q, func(a *Answered) error { return a.Err })
		a.transitions.addSide(cfg, q, func(r *Replied) error { return r.Err })
		a.saves.addSide(cfg, q, func(r *Replied) error { return r.Err })
		a.lookups.addSide(cfg, q, func(f *storage.Found) error { return f.Err })
		if cfg.ShareTransactions {
			a.claims.side.follower = a.transitions.side
		}
	}
	return a, nil
}

// Run processes batches until ctx is done, and then finishes the accepted calls. Later calls fail
// with storage.ErrClosed. Call it once.
func (a *Arbiter) Run(ctx context.Context) error {
	first := false
	a.once.Do(func() { first = true })
	if !first {
		return errors.New("arbiter: Run was already called")
	}
	var senders sync.WaitGroup
	a.claims.open(&senders, a.cfg.SendersFull, func() func(context.Context, *claimBatch) { return (&claimSender{a: a}).do })
	a.transitions.open(&senders, a.cfg.SendersFull, func() func(context.Context, *transitionBatch) { return a.transitionBatch })
	a.saves.open(&senders, a.cfg.SendersFull, func() func(context.Context, *saveBatch) { return a.saveBatch })
	a.lookups.open(&senders, a.cfg.SendersFull, func() func(context.Context, *lookupBatch) { return a.lookupBatch })
	close(a.started)

	<-ctx.Done()
	a.waits.close()
	a.claims.close()
	a.transitions.close()
	a.saves.close()
	a.lookups.close()
	senders.Wait()
	a.waits.watches.Wait()
	return nil
}

// Started returns a channel that is closed once Run accepts calls.
func (a *Arbiter) Started() <-chan struct{} { return a.started }

// Claim returns one result per request. Requests for the same key are decided in order. More than
// claim.BatchItemsMax requests fail with storage.ErrBatchTooLarge.
func (a *Arbiter) Claim(ctx context.Context, reqs []claim.Request) []Answered {
	return a.claims.do(ctx, reqs)
}

// ClaimOne decides one request without waiting for a competing attempt.
func (a *Arbiter) ClaimOne(ctx context.Context, req claim.Request) Answered {
	return a.claims.doOne(ctx, req)
}

// Transition returns one result per transition. Transitions of the same key are applied in order.
// More than claim.BatchItemsMax transitions fail with storage.ErrBatchTooLarge. It sets the Base of their steps.
func (a *Arbiter) Transition(ctx context.Context, ts []claim.Transition) []Replied {
	for i := range ts {
		if ts[i].Kind == claim.SaveSteps {
			a.steps.guess(&ts[i])
		}
	}
	return a.transitions.do(ctx, ts)
}

// Lookup returns the record of each key, and keys may repeat. Found.Err reports a failure of one
// key, and the returned error a failure of the whole call.
func (a *Arbiter) Lookup(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	found := make([]storage.Found, len(keys))
	if err := a.lookups.doInto(ctx, keys, found); err != nil {
		return nil, err
	}
	return found, nil
}
