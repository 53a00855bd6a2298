package storagetest

import "math/rand/v2"

// Share is how much of the work that costs n a test does: all of it, or with the
// race detector a part of it, at least one. It is for tests that are one goroutine
// and go through many cases: the detector makes those ten to twenty times as dear
// and sees nothing in them. `make test` runs all cases, without the detector.
func Share(n int) int {
	if !RaceDetector {
		return n
	}
	return max(1, n/raceDivisor)
}

// Chosen is whether a test runs a case: each, or with the race detector one in
// raceShare by chance.
func Chosen(rng *rand.Rand) bool { return !RaceDetector || rng.IntN(raceDivisor) == 0 }

// raceDivisor is one in how many cases is run with the race detector.
const raceDivisor = 6
