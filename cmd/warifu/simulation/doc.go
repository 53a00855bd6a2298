// Package simulation searches for repeated, lost and stalled events. Its tests run the Go SDK,
// consumer loop, HTTP middleware, proxy and servers in one process on virtual time, under
// overlapping random faults. See docs/design/simulation.md.
//
// Read the test files in this order: simulation (the entry point), plan (the scenario derived from
// a random seed), lifecycle (the state of one run), faults, ledger (the record of what happened) and
// judge (the checks on that record). Each other file simulates one part of the system.
package simulation
