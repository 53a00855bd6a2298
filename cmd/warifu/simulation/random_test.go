package simulation

import (
	"math"
	"math/rand/v2"
	"sync"
	"time"
)

// random is a seeded generator that is safe for concurrent use.
type random struct{ *rand.Rand }

type lockedSource struct {
	sync.Mutex
	pcg *rand.PCG
}

func (s *lockedSource) Uint64() uint64 {
	s.Lock()
	defer s.Unlock()
	return s.pcg.Uint64()
}

func newRandom(seed uint64) random {
	return random{rand.New(&lockedSource{pcg: rand.NewPCG(seed, ^seed)})}
}

// fork returns an independent generator, so that goroutine order in one part of the
// simulation does not change the choices of another.
func (r random) fork() random { return newRandom(r.Uint64()) }

func (r random) chance(p float64) bool { return r.Float64() < p }

func (r random) upTo(d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))) }

// between is log-uniform, so that each order of magnitude is equally likely.
func (r random) between(low, high time.Duration) time.Duration {
	return time.Duration(float64(low) * math.Pow(float64(high)/float64(low), r.Float64()))
}

func pick[T any](r random, choices ...T) T { return choices[r.IntN(len(choices))] }
