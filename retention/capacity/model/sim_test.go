//go:build !race

package model

import (
	"math/rand/v2"
	"slices"
	"time"
)

// served is a server in virtual time: one core, which takes up to most of the
// claims that wait as one batch, for batch and then claim seconds for each of
// them. Beside that it is busy for the share idle. Arrivals are independent of
// each other and do not wait for answers.
type served struct {
	batch, claim, idle float64
	most               int
	noise              float64 // of measured cores: a share
}

// run offers a rate for so many arrivals and measures.
func (s served) run(r *rand.Rand, rate float64, arrivals int) Point {
	came := make([]float64, arrivals)
	at := 0.0
	for i := range came {
		at += r.ExpFloat64() / rate
		came[i] = at
	}
	took := make([]time.Duration, 0, arrivals)
	now, busy, calls := 0.0, 0.0, 0
	for next := 0; next < arrivals; calls++ {
		now = max(now, came[next])
		n := 1
		for n < s.most && next+n < arrivals && came[next+n] <= now {
			n++
		}
		// What the core does at rest it takes from batches.
		work := (s.batch + s.claim*float64(n)) / (1 - s.idle)
		now, busy = now+work, busy+work*(1-s.idle)
		for _, t := range came[next : next+n] {
			took = append(took, time.Duration((now-t)*1e9))
		}
		next += n
	}
	slices.Sort(took)
	return Point{
		Offered: rate, Rate: float64(arrivals) / now, Calls: float64(calls) / now,
		P50: took[len(took)/2], P99: took[len(took)*99/100],
		ServerCPU: (busy/now + s.idle) * (1 + s.noise*r.NormFloat64()),
	}
}

// full is the rate at which batches are full and the core is too.
func (s served) full() float64 {
	return (1 - s.idle) / (s.claim + s.batch/float64(s.most))
}
