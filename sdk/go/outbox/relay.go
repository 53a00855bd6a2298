package outbox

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

	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Events are divided into a fixed number of slots by a hash of their ordering key. A relay works in
// rounds: it leases a few slots, publishes a batch of their events and records the results. Only
// one relay holds a slot at a time, which keeps each key's events in order.

// Parking determines whether a parked event blocks later events with the same ordering key. A relay
// parks an event when it gives up on publishing it.
type Parking uint8

// The parking policies.
const (
	// KeyWaits preserves the order. Later events of the key are not published until the
	// parked event is requeued or skipped.
	KeyWaits Parking = iota
	// KeyGoesOn publishes the later events of the key. If the parked event is requeued, it
	// arrives after them.
	KeyGoesOn
)

// RelayConfig configures a [Relay]. Outbox, DB and Publisher are required.
type RelayConfig struct {
	Outbox *Outbox
	// DB is a connection pool for the outbox's database, such as sqltx.Postgres(pool),
	// sqltx.PostgresSQL(db) or sqltx.SQLite(db). The relay commits each statement
	// separately. On SQLite, set a busy_timeout.
	DB        sqltx.Tx
	Publisher Publisher

	// Batch is how many events the relay publishes before it records the results, up to
	// 1,000. Default: 100.
	Batch int
	// PublishTimeout limits each call of Publish. Default: 10 s.
	PublishTimeout time.Duration
	// Lease is how long a crashed relay's events stay unavailable to other relays. It must be at
	// least twice PublishTimeout. Default: 1 minute.
	Lease time.Duration
	// Poll is how often an idle relay checks for events, at most 30 s. [Relay.Wake] triggers
	// an earlier check. Default: 1 s.
	Poll time.Duration

	// AttemptsMax is the number of failed attempts after which an event is parked.
	// Default: 20.
	AttemptsMax int
	// DelayMin and DelayMax bound the backoff between attempts. The delay doubles after each
	// failure, and jitter shortens it by up to half. Defaults: 1 s and 5 minutes.
	DelayMin, DelayMax time.Duration
	// Parking is the policy for events behind a parked one. Default: [KeyWaits].
	Parking Parking

	// Retention is how long sent and skipped events are kept. During that time, Write returns
	// [ErrExists] for their IDs. It must be at least 1 minute, and longer than any transaction
	// that writes events. Default: 24 hours.
	Retention time.Duration
	// SweepEvery is how often one of the relays deletes events that are past Retention.
	// Default: 1 minute.
	SweepEvery time.Duration

	// Logger receives an error for each parked event, and warnings about failures, stalls and
	// a missing index. Default: [slog.Default].
	Logger *slog.Logger
}

const (
	batchMax         = 1000
	batchBytesMax    = 8 << 20 // total size of a batch's bodies, divided among its slots; a slot may exceed its share by one event
	slotsPerRound    = 8       // a round leases only this many, so that other relays get some
	pauseMax         = 30 * time.Second
	statementTimeout = 10 * time.Second // also applies during shutdown
)

func (c *RelayConfig) setDefaults() {
	c.Batch = cmp.Or(c.Batch, 100)
	c.PublishTimeout = cmp.Or(c.PublishTimeout, 10*time.Second)
	c.Lease = cmp.Or(c.Lease, time.Minute)
	c.Poll = cmp.Or(c.Poll, time.Second)
	c.AttemptsMax = cmp.Or(c.AttemptsMax, 20)
	c.DelayMin = cmp.Or(c.DelayMin, time.Second)
	c.DelayMax = cmp.Or(c.DelayMax, 5*time.Minute)
	c.Retention = cmp.Or(c.Retention, 24*time.Hour)
	c.SweepEvery = cmp.Or(c.SweepEvery, time.Minute)
	c.Logger = cmp.Or(c.Logger, slog.Default())
}

func (c *RelayConfig) validate() error {
	var errs []error
	for _, rule := range []struct {
		holds bool
		text  string
	}{
		{c.Outbox != nil, "Outbox is required"},
		{c.DB.Dialect() != 0, "DB is required"},
		{!c.DB.Transaction(), "DB must be a pool, not a transaction"},
		{c.Publisher != nil, "Publisher is required"},
		{c.Batch > 0 && c.Batch <= batchMax, fmt.Sprintf("Batch must be between 1 and %d", batchMax)},
		{c.PublishTimeout > 0, "PublishTimeout must be positive"},
		{c.Lease >= 2*c.PublishTimeout, "Lease must be at least twice PublishTimeout"},
		{c.Poll > 0 && c.Poll <= pauseMax, fmt.Sprintf("Poll must be positive and at most %v", pauseMax)},
		{c.AttemptsMax > 0, "AttemptsMax must be positive"},
		{c.DelayMin > 0 && c.DelayMin <= c.DelayMax, "DelayMin must be positive and at most DelayMax"},
		{c.Parking <= KeyGoesOn, "Parking must be KeyWaits or KeyGoesOn"},
		{c.Retention >= retentionMin, fmt.Sprintf("Retention must be at least %v", retentionMin)},
		{c.SweepEvery > 0, "SweepEvery must be positive"},
	} {
		if !rule.holds {
			errs = append(errs, errors.New(rule.text))
		}
	}
	if len(errs) > 0 {
		return fmt.Errorf("outbox: relay: %w", errors.Join(errs...))
	}
	return nil
}

// Relay publishes committed events. Several relays can share an outbox, in one process
// or many.
type Relay struct {
	cfg         RelayConfig
	sql         *statements
	retry       retryPolicy
	wake        chan struct{}
	counts      counters
	topics      topicBreaker
	blocked     blockedSlots
	cursors     [slots]atomic.Value // for each slot, the last ordering key that was read; the next round continues after it
	indexed     atomic.Bool         // the table has the optional index whose name ends in "_heads"
	indexWarned atomic.Bool

	// The database's settings, read at the start of each round.
	strictIsolation atomic.Bool   // the default isolation is above READ COMMITTED
	synchronous     atomic.Bool   // a synchronous standby is configured
	tableBytes      atomic.Uint64 // size of the outbox table; 0 except on PostgreSQL
}

// NewRelay validates cfg and returns a relay. The error lists every invalid setting. Call
// [Relay.Run] to start publishing.
func NewRelay(cfg RelayConfig) (*Relay, error) {
	cfg.setDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Relay{
		cfg: cfg, sql: cfg.Outbox.statementsFor(cfg.DB), wake: make(chan struct{}, 1),
		topics: topicBreaker{delayMin: cfg.Poll},
		retry:  retryPolicy{attemptsMax: cfg.AttemptsMax, delayMin: cfg.DelayMin, delayMax: cfg.DelayMax},
	}, nil
}

// Wake makes an idle relay check for events immediately. Call it after a commit to reduce
// latency. It never blocks, and it is optional because the relay also polls.
func (r *Relay) Wake() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Run publishes events and deletes expired ones until ctx is done. It then records the results of
// the current batch and returns nil. Failures are counted and logged, and do not stop it. Call Run
// from several goroutines to publish in parallel.
func (r *Relay) Run(ctx context.Context) error {
	r.checkIndex(ctx)
	var background sync.WaitGroup
	background.Go(func() { r.monitor(ctx) })
	background.Go(func() { r.sweepLoop(ctx) })
	defer background.Wait()
	var pacer roundPacer
	for ctx.Err() == nil {
		outcome, err := r.round(ctx)
		if err != nil && ctx.Err() == nil {
			r.counts.failures.Add(1)
			r.cfg.Logger.Warn("outbox: batch failed; will retry", "error", err)
		}
		if errors.Is(err, ErrUnavailable) && len(r.topics.suspended(time.Now())) < suspendedMax {
			err = nil // r.topics already backs off from the failed topics; do not delay the others
		}
		if pause := pacer.next(outcome, err, r.cfg.Poll, rand.Float64()); pause > 0 {
			// The first part of the pause ignores Wake. Otherwise frequent Wake calls would make
			// the relay keep rereading slots whose events cannot be published yet.
			rest := r.blocked.reset()
			r.pause(ctx, rest, false)
			r.pause(ctx, pause-rest, err == nil)
		}
	}
	return nil
}

func (r *Relay) pause(ctx context.Context, d time.Duration, wakeable bool) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	wake := r.wake
	if !wakeable {
		wake = nil // new events must not shorten a backoff
	}
	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-wake:
	}
}

type roundOutcome uint8

const (
	roundIdle       roundOutcome = iota // no slot has work
	roundBlocked                        // slots were leased, but no event got a publish result
	roundProgressed                     // at least one event got a publish result
)

// roundPacer decides how long to pause between rounds.
type roundPacer struct {
	failures      int // consecutive failed rounds
	blockedRounds int // consecutive rounds with roundBlocked
}

func (r *roundPacer) next(outcome roundOutcome, err error, poll time.Duration, random float64) time.Duration {
	if err != nil {
		r.failures++
		return backoff.EqualJitter(poll, pauseMax, r.failures-1, random)
	}
	r.failures = 0
	switch outcome {
	case roundProgressed:
		r.blockedRounds = 0
		return 0
	case roundBlocked:
		// This round's slots had nothing to publish, but other slots may. Pause only after enough
		// such rounds in a row to have tried every slot.
		if r.blockedRounds++; r.blockedRounds < slots/slotsPerRound {
			return 0
		}
	case roundIdle:
	}
	r.blockedRounds = 0
	return poll
}
