//go:build race

package simulation

// The race detector is slow, so it gets one seed for each store.
var fixedSeeds = []uint64{1, 2}
