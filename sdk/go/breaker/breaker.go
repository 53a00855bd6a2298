// Package breaker forwards to Warifu's internal circuit breaker.
//
// Deprecated: This package is an implementation detail and remains only for compatibility.
package breaker

import "github.com/warifu/warifu/internal/breaker"

// Breaker is a circuit breaker for claims.
type Breaker = breaker.Breaker

// Config configures a [Breaker].
type Config = breaker.Config

// Pass reports whether a [Breaker] admitted a call.
type Pass = breaker.Pass

// Trip is one round trip to the remote side.
type Trip = breaker.RoundTrip

// State is the state of a [Breaker].
type State = breaker.State

// Breaker states. States is their number.
const (
	Closed   = breaker.Closed
	HalfOpen = breaker.HalfOpen
	Open     = breaker.Open
	States   = breaker.States
)

// New returns a closed [Breaker].
func New(cfg Config) (*Breaker, error) { return breaker.New(cfg) }
