// Package simulation searches for repeated, lost and stalled events. Its tests run the
// Go SDK, consumer loop, HTTP middleware, proxy and servers in one process on virtual
// time, under overlapping random faults. See docs/design/simulation.md.
//
// Read the files in this order: simulation (the test), plan (what a seed selects), world
// (one run), faults, ledger (what happened) and judge (what is allowed). The other files
// each model one part of the world.
package simulation
