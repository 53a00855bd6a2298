package outbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Parking says what a parked event means for the later events of its key.
type Parking uint8

// The policies.
const (
	// KeyWaits keeps the order: nothing of the key is published until somebody
	// requeues or skips the event.
	KeyWaits Parking = iota
	// KeyGoesOn publishes the later events; requeued, the event comes after them.
	KeyGoesOn
)

// RelayConfig is what a relay needs. Durations are checked to fit each other.
type RelayConfig struct {
	Outbox *Outbox
	// DB is a pool on the database that the events are written in, as
	// sqltx.Postgres(pool), sqltx.PostgresSQL(db) or sqltx.SQLite(db). Every
	// statement stands alone. On SQLite give it a busy_timeout.
	DB        sqltx.Tx
	Publisher Publisher

	// Batch is how many events are published between two notes: 100, at most 1000.
	Batch int
	// PublishTimeout bounds one call of Publish: 10 s.
	PublishTimeout time.Duration
	// Lease is how long the slots of a dead relay stay unused: 1 min, and at least
	// twice PublishTimeout.
	Lease time.Duration
	// Poll is how long an idle relay pauses, unless it is woken: 1 s.
	Poll time.Duration

	// AttemptsMax is after how many refusals an event is parked: 20.
	AttemptsMax int
	// DelayMin and DelayMax bound the wait before another attempt, which doubles
	// each time and is shortened by up to a half at random: 1 s and 5 min.
	DelayMin, DelayMax time.Duration
	// Parking is KeyWaits when left out.
	Parking Parking

	// Retention is how long sent and skipped events stay, and with them their IDs
	// are refused: 24 h. At least 1 min, and longer than transactions that write
	// events take.
	Retention time.Duration
	// SweepEvery is how often one of all relays deletes what is older: 1 min.
	SweepEvery time.Duration

	// Logger gets failures. Nothing is logged when it is left out.
	Logger *slog.Logger
}

// Bounds of a relay.
const (
	batchMax       = 1000
	batchBytesMax  = 8 << 20 // of bodies, in memory at once; one more event may exceed it
	slotsPerRound  = 8       // a relay leaves others something to do
	pauseMax       = 30 * time.Second
	statementLimit = 10 * time.Second // for one statement, also after ctx has ended
)

func defaulted[T comparable](v *T, to T) {
	var zero T
	if *v == zero {
		*v = to
	}
}

func (c *RelayConfig) setDefaults() {
	defaulted(&c.Batch, 100)
	defaulted(&c.PublishTimeout, 10*time.Second)
	defaulted(&c.Lease, time.Minute)
	defaulted(&c.Poll, time.Second)
	defaulted(&c.AttemptsMax, 20)
	defaulted(&c.DelayMin, time.Second)
	defaulted(&c.DelayMax, 5*time.Minute)
	defaulted(&c.Retention, 24*time.Hour)
	defaulted(&c.SweepEvery, time.Minute)
	defaulted(&c.Logger, slog.New(slog.DiscardHandler))
}

func (c *RelayConfig) validate() error {
	var faults []error
	for _, rule := range []struct {
		holds bool
		text  string
	}{
		{c.Outbox != nil, "Outbox is missing"},
		{c.DB.Dialect() != 0, "DB is missing"},
		{!c.DB.Transaction(), "DB must be a pool and is a transaction"},
		{c.Publisher != nil, "Publisher is missing"},
		{c.Batch > 0 && c.Batch <= batchMax, fmt.Sprintf("Batch must be 1 to %d", batchMax)},
		{c.PublishTimeout > 0, "PublishTimeout must be positive"},
		{c.Lease >= 2*c.PublishTimeout, "Lease must be at least twice PublishTimeout"},
		{c.Poll > 0 && c.Poll <= pauseMax, fmt.Sprintf("Poll must be positive and at most %v", pauseMax)},
		{c.AttemptsMax > 0, "AttemptsMax must be positive"},
		{c.DelayMin > 0 && c.DelayMin <= c.DelayMax, "DelayMin must be positive and at most DelayMax"},
		{c.Parking <= KeyGoesOn, "Parking must be KeyWaits or KeyGoesOn"},
		{c.Retention >= keepMin, fmt.Sprintf("Retention must be at least %v", keepMin)},
		{c.SweepEvery > 0, "SweepEvery must be positive"},
	} {
		if !rule.holds {
			faults = append(faults, errors.New(rule.text))
		}
	}
	if len(faults) > 0 {
		return fmt.Errorf("outbox: relay: %w", errors.Join(faults...))
	}
	return nil
}

// Relay publishes what committed transactions wrote. Several relays, in one
// process or many, share the work.
type Relay struct {
	cfg      RelayConfig
	sql      *statements
	patience patience
	wake     chan struct{}
	counts   counts

	// The database's settings, read at the start of each round.
	strict      atomic.Bool // the default isolation is above READ COMMITTED
	synchronous atomic.Bool // a synchronous standby is configured
}

// NewRelay checks everything at once and starts nothing.
func NewRelay(cfg RelayConfig) (*Relay, error) {
	cfg.setDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Relay{
		cfg: cfg, sql: cfg.Outbox.of(cfg.DB), wake: make(chan struct{}, 1),
		patience: patience{attemptsMax: cfg.AttemptsMax, delayMin: cfg.DelayMin, delayMax: cfg.DelayMax},
	}, nil
}

// Wake ends an idle relay's pause; call it after a commit. It never blocks, and
// nothing is lost without it.
func (r *Relay) Wake() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Run relays and sweeps until ctx ends, and returns nil then: what was being
// published has been noted. It may run several times at once, each time as one
// more worker. Failures are counted and logged; none ends it.
func (r *Relay) Run(ctx context.Context) error {
	var sweeping sync.WaitGroup
	sweeping.Go(func() { r.sweepLoop(ctx) })
	defer sweeping.Wait()
	var rhythm rhythm
	for ctx.Err() == nil {
		did, err := r.round(ctx)
		if err != nil && ctx.Err() == nil {
			r.counts.failures.Add(1)
			r.cfg.Logger.Warn("outbox: a batch was cut short", "error", err)
		}
		if pause := rhythm.next(did, err, r.cfg.Poll, rand.Float64()); pause > 0 {
			r.pause(ctx, pause, err == nil)
		}
	}
	return nil
}

func (r *Relay) pause(ctx context.Context, d time.Duration, wakes bool) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	wake := r.wake
	if !wakes {
		wake = nil // a commit does not bring a broker back
	}
	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-wake:
	}
}

// did is how a round ended.
type did uint8

const (
	didNothing did = iota // no slot has work
	didLease              // there were slots, but each event has another in its way
	didWork               // events were noted
)

// rhythm decides how long to pause between rounds.
type rhythm struct {
	failures int // in a row
	futile   int // rounds in a row that only leased
}

func (r *rhythm) next(d did, err error, poll time.Duration, random float64) time.Duration {
	if err != nil {
		r.failures++
		return retryDelay(r.failures, poll, pauseMax, random)
	}
	r.failures = 0
	switch d {
	case didWork:
		r.futile = 0
		return 0
	case didLease:
		// Others may have work: it takes this many rounds to have seen every slot.
		if r.futile++; r.futile < slots/slotsPerRound {
			return 0
		}
	case didNothing:
	}
	r.futile = 0
	return poll
}
