// Package conformance runs one test suite over every Go and TypeScript broker adapter.
// Workers are separate processes, and a ledger records their deliveries and effects.
// Run it with make broker-test.
package conformance
