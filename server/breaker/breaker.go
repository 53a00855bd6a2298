// Package breaker applies the circuit breaker of internal/breaker to a store, so that claims fail
// fast while the store is not responding.
//
// Completions, extensions and releases always reach the store, and can close the breaker. Reads do
// not count, because a database without a write quorum may still serve them.
//
// Claims are checked twice. Breaker.Admit runs before they are queued, so that they do not wait
// behind a hanging probe. [Breaker.Watch] rejects claims that were already queued.
//
// An open breaker makes claims fail open, so only an outage may open it. A store that is full,
// busy, waiting for replication or unsure of its clock has responded.
//
// The readiness check ignores the breaker. An unready server would receive no claims, and the
// breaker needs them as probes.
package breaker

import (
	"fmt"

	"github.com/warifu/warifu/internal/breaker"
	"github.com/warifu/warifu/storage"
)

// ErrAway means that the breaker is open and the claim was not sent to the store. It matches
// storage.ErrUnavailable.
var ErrAway = fmt.Errorf("the circuit breaker is open because the store is not responding: %w", storage.ErrUnavailable)

type (
	// Config configures a Breaker.
	Config = breaker.Config
	// State is closed, half open or open.
	State = breaker.State
)

// States is the number of states.
const States = breaker.States

// Breaker is a circuit breaker for a store.
type Breaker struct{ *breaker.Breaker }

// New validates cfg and returns a closed Breaker.
func New(cfg Config) (*Breaker, error) {
	b, err := breaker.New(cfg)
	if err != nil {
		return nil, err
	}
	return &Breaker{b}, nil
}
