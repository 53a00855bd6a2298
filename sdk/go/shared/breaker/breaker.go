// Package breaker is the circuit breaker shared by the Warifu server and Go client. The server uses
// it for calls to the store, and the client for calls to the server.
//
// During an outage, the breaker lets claims apply their failure policy immediately instead of
// waiting for a timeout.
//
// The breaker counts round trips, so a batch counts once. It opens once almost all round trips
// have been failing for one second, with at least two failures. While open, it rejects claims
// without sending them, except for an occasional probe. The first response closes it.
//
// Call [Breaker.Admit] before queueing a claim, so that it does not wait behind a hanging probe.
// Call [Breaker.Begin] just before sending, to reject claims that were queued before the breaker
// opened. Use [Breaker.Always] for calls that must be sent in any state, such as completions. Their
// responses also close the breaker.
//
// End every round trip with [RoundTrip.Answered], [RoundTrip.Silent] (no response) or
// [RoundTrip.Left] (the caller gave up). Any response counts as answered, even an error.
package breaker

import (
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// State is the state of a [Breaker].
type State uint8

// Breaker states. States is their number.
const (
	Closed   State = iota // claims are sent
	HalfOpen              // claims are rejected and a probe is in flight
	Open                  // claims are rejected and no probe is in flight
	States   = iota
)

// String returns the state's name as used in metrics.
func (s State) String() string { return [...]string{"closed", "half_open", "open"}[s] }

// Config configures a [Breaker].
type Config struct {
	// Clock returns the current time, with a monotonic clock reading. It is required.
	Clock func() time.Time
	// Rand returns a number in [0, 1) for probe jitter. It must be safe for concurrent
	// use. The default is rand.Float64.
	Rand func() float64
	// Confirm gives retries a second after the first failure to succeed. The round trips until then,
	// early retries included, may all have used one dead connection, or one frozen server of several.
	// For the same reason, the breaker then also closes after ten seconds without a probe.
	Confirm bool
}

// Breaker is a circuit breaker for claims. It is safe for concurrent use and starts
// no goroutines.
type Breaker struct {
	cfg     Config
	start   time.Time
	open    atomic.Bool // mirrors machine.open for lock-free reads
	opened  atomic.Int64
	refused atomic.Int64

	mu struct {
		sync.Mutex
		machine machine
	}
}

// New validates the configuration and returns a Breaker in the Closed state.
func New(cfg Config) (*Breaker, error) {
	if cfg.Clock == nil {
		return nil, errors.New("breaker: Config.Clock is required")
	}
	if cfg.Rand == nil {
		cfg.Rand = rand.Float64
	}
	b := &Breaker{cfg: cfg, start: cfg.Clock()}
	b.mu.machine.confirm = cfg.Confirm
	return b, nil
}

// Pass is the result of [Breaker.Admit].
type Pass struct {
	// Refused reports that the call must not be sent. After is then the positive
	// delay before a retry may be admitted.
	Refused bool
	After   time.Duration
	// Probe reports that the call tests whether the remote side has recovered. The
	// caller should send it without doing other work.
	Probe bool
}

// Admit decides whether a call with the given number of claims may proceed. While the
// breaker is closed, it costs one atomic load. An admitted call must still call Begin.
func (b *Breaker) Admit(claims int) Pass {
	if !b.open.Load() {
		return Pass{}
	}
	b.mu.Lock()
	a, after := b.mu.machine.admit(b.now(), b.cfg.Rand())
	b.open.Store(b.mu.machine.open)
	b.mu.Unlock()
	if a == refused {
		b.refused.Add(int64(claims))
	}
	return Pass{Refused: a == refused, After: after, Probe: a == probeFull}
}

// Begin starts a round trip for the given number of claims, unless [RoundTrip.Refused] is true.
// While the breaker is open, it allows one round trip for each admitted probe.
func (b *Breaker) Begin(claims int) RoundTrip {
	b.mu.Lock()
	a := b.mu.machine.begin()
	b.mu.Unlock()
	if a == refused {
		b.refused.Add(int64(claims))
	}
	return RoundTrip{b, a, b.now()}
}

// Always starts a round trip regardless of the breaker's state.
func (b *Breaker) Always() RoundTrip { return RoundTrip{b, allowed, b.now()} }

// Away reports whether the breaker is open or half open.
func (b *Breaker) Away() bool { return b.open.Load() }

// State returns the current state.
func (b *Breaker) State() State {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.machine.state()
}

// Tripped reports whether the breaker is holding claims back. Unlike State, it takes no lock.
func (b *Breaker) Tripped() bool { return b.open.Load() }

// Opened returns the number of times the breaker has opened.
func (b *Breaker) Opened() int64 { return b.opened.Load() }

// Refused returns the number of claims the breaker has rejected.
func (b *Breaker) Refused() int64 { return b.refused.Load() }

func (b *Breaker) now() time.Duration { return b.cfg.Clock().Sub(b.start) }
