// Package breaker applies the circuit breaker of sdk/go/shared/breaker to a store, so that claims fail
// fast while the store is not responding. Occasional claims are let through as probes, to detect
// that the store has recovered.
//
// Completions, extensions and releases always reach the store, and their success can close the
// breaker. Reads do not affect the breaker, because a database without a write quorum may still
// serve them.
//
// Claims are checked twice. Breaker.Admit runs before they are queued, so that they do not wait
// behind a hanging probe. [Breaker.Watch] rejects claims that were already queued.
//
// While the breaker is open, fail-open consumers run without deduplication, so only a real outage
// may open it. An error that says the store is full, busy, waiting for replication or unsure of its
// clock is still a response, and does not count as an outage.
//
// The server's readiness check ignores the breaker. An unready server would receive no claims, and
// the breaker needs them as probes.
package breaker

import (
	"fmt"

	"github.com/warifu/warifu/sdk/go/shared/breaker"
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
