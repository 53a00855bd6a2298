// Package breaker keeps claims from waiting for a store that answers nobody, by the
// rules of internal/breaker, which it holds to a store.
//
// Completions, extensions and releases always ask, and close the breaker too. Reads
// say nothing in either direction: a database without a quorum for writes may go on
// to answer them.
//
// There are two gates. Breaker.Admit is in front of the queue for the store, so
// that nobody waits behind a probe that hangs; the Store that Breaker.Watch
// returns is behind it, for what was queued before the breaker opened.
//
// An open breaker makes claims fail open, so only an outage may open it. A store
// that is full, busy, waiting for replication or unsure of its clock has responded.
//
// Readiness does not look at it, and asks the store itself: a breaker that is open
// for a moment longer must not keep claims away, which are its probes.
package breaker

import (
	"fmt"

	"github.com/warifu/warifu/internal/breaker"
	"github.com/warifu/warifu/storage"
)

// ErrAway says that a claim was not asked, since the store answers nobody. It is a
// storage.ErrUnavailable: nothing was applied.
var ErrAway = fmt.Errorf("the circuit breaker is open because the store is not responding: %w", storage.ErrUnavailable)

// What the rules have names for.
type (
	// Config of a Breaker.
	Config = breaker.Config
	// State of a Breaker.
	State = breaker.State
)

// States is how many there are.
const States = breaker.States

// Breaker decides whether claims ask a store.
type Breaker struct{ *breaker.Breaker }

// New checks the configuration and returns a Breaker that is closed.
func New(cfg Config) (*Breaker, error) {
	b, err := breaker.New(cfg)
	if err != nil {
		return nil, err
	}
	return &Breaker{b}, nil
}
