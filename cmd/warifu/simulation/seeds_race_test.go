//go:build race

package simulation

// The race detector is slow, so it gets only one of the fixed seeds.
var fixedSeeds = []uint64{48}
