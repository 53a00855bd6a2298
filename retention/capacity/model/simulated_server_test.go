//go:build !race

package model

import (
	"math/rand/v2"
	"slices"
	"time"
)

// simulatedServer simulates a one-core server that takes up to maxBatch waiting claims as one
// batch. Arrivals are a Poisson process, and do not wait for responses.
type simulatedServer struct {
	batchCost float64 // seconds per batch
	claimCost float64 // seconds per claim
	idle      float64 // fraction of the core that is used at rest
	maxBatch  int
	noise     float64 // relative error of the measured CPU use
}

// run measures the server over a number of arrivals at the given rate.
func (s simulatedServer) run(r *rand.Rand, rate float64, arrivals int) Point {
	arrivedAt := make([]float64, arrivals)
	at := 0.0
	for i := range arrivedAt {
		at += r.ExpFloat64() / rate
		arrivedAt[i] = at
	}
	latencies := make([]time.Duration, 0, arrivals)
	now, busy, calls := 0.0, 0.0, 0
	for next := 0; next < arrivals; calls++ {
		now = max(now, arrivedAt[next])
		n := 1
		for n < s.maxBatch && next+n < arrivals && arrivedAt[next+n] <= now {
			n++
		}
		// Background work slows each batch down.
		work := (s.batchCost + s.claimCost*float64(n)) / (1 - s.idle)
		now, busy = now+work, busy+work*(1-s.idle)
		for _, t := range arrivedAt[next : next+n] {
			latencies = append(latencies, time.Duration((now-t)*1e9))
		}
		next += n
	}
	slices.Sort(latencies)
	return Point{
		Offered: rate, Rate: float64(arrivals) / now, Calls: float64(calls) / now,
		P50: latencies[len(latencies)/2], P99: latencies[len(latencies)*99/100],
		ServerCPU: (busy/now + s.idle) * (1 + s.noise*r.NormFloat64()),
	}
}

// saturationRate is the rate at which full batches use the whole core.
func (s simulatedServer) saturationRate() float64 {
	return (1 - s.idle) / (s.claimCost + s.batchCost/float64(s.maxBatch))
}
