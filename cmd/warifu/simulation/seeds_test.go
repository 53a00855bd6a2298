//go:build !race

package simulation

var fixedSeeds = []uint64{1, 2, 3, 4}
