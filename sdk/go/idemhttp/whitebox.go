//go:build whitebox

package idemhttp

import "github.com/warifu/warifu/sdk/go/internal/idem"

// This file is for the tests in sdk/gotests.

// NeverStoredHeaders lists the headers that no stored response has.
var NeverStoredHeaders = idem.NeverStoredHeaders

// ErrOutcomeUnknown is the error that a backend gets from a handler whose outcome is unknown.
var ErrOutcomeUnknown = errOutcomeUnknown

// NewBodyBudget returns a budget of at least bytesMin, instead of 64 MiB.
func NewBodyBudget(bytesMin int64) *BodyBudget { return &BodyBudget{bytesMin: bytesMin} }

// TrackedKeys returns the number of keys that m tracks as in flight.
func TrackedKeys(m *Middleware) int {
	m.backend.mu.Lock()
	defer m.backend.mu.Unlock()
	return len(m.backend.mu.keys)
}

// CachedPreflights returns the number of CORS permissions that m remembers.
func CachedPreflights(m *Middleware) int { return m.cors.Len() }
