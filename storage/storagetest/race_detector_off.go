//go:build !race

package storagetest

// RaceDetector is true in a build with the race detector.
const RaceDetector = false
