package storagetest

import "math/rand/v2"

// Share returns how many of n test cases to run: all, or a fraction under the race detector. Use it
// where more cases show the detector nothing new, since it is 10 to 20 times slower. All cases still
// run in another step, without the detector.
func Share(n int) int {
	if !RaceDetector {
		return n
	}
	return max(1, n/raceDivisor)
}

// Chosen reports whether to run a case. It samples cases at random, at the same rate as Share.
func Chosen(rng *rand.Rand) bool { return !RaceDetector || rng.IntN(raceDivisor) == 0 }

// Under the race detector, one in raceDivisor cases runs.
const raceDivisor = 6
