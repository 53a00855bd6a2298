// Package arrival generates the times and events of a load test's arrivals (scheduled claims). Its
// output is determined by a seed, and it reads no clock.
package arrival

import (
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/loadtest/scenario"
)

// Schedule yields arrival times relative to the start of a stage. The load is open-loop: the times
// do not depend on the server's responses.
type Schedule struct {
	meanGap float64 // seconds
	even    bool
	taken   int64
	next    float64
	rng     *rand.Rand
}

// NewSchedule returns a schedule with the given number of arrivals per second.
func NewSchedule(rate float64, spacing scenario.Arrivals, seed uint64) *Schedule {
	s := &Schedule{meanGap: 1 / rate, even: spacing == scenario.ArrivalsEven, rng: rand.New(rand.NewPCG(seed, 0x5c4ed))}
	s.Take()
	return s
}

// Peek returns the time of the next arrival.
func (s *Schedule) Peek() time.Duration { return time.Duration(s.next * float64(time.Second)) }

// Take advances to the following arrival. Unless the spacing is even, the gaps are exponentially
// distributed, which gives a Poisson process.
func (s *Schedule) Take() {
	s.taken++
	if s.even {
		s.next = float64(s.taken) * s.meanGap // repeated addition would accumulate rounding errors
		return
	}
	s.next += s.rng.ExpFloat64() * s.meanGap
}

// Draw chooses which event each arrival claims. Events are identified by number.
type Draw struct {
	rng   *rand.Rand
	keys  scenario.Keys
	space uint64
	zipf  *rand.Zipf

	duplicateFraction float64
	lag               time.Duration
	// firstSeen[i] is the time at which event number first+i first arrived. recent is the number of
	// the oldest event that may still be redelivered.
	firstSeen []time.Duration
	first     uint64
	recent    uint64
}

// NewDraw returns the Draw for a stream. Use the same one for all stages of a run.
func NewDraw(s *scenario.Stream, seed uint64) *Draw {
	d := &Draw{
		rng: rand.New(rand.NewPCG(seed, 0xd4a3)), keys: s.Keys, space: uint64(max(s.Space, 0)),
		duplicateFraction: s.Duplicates.Share, lag: s.Duplicates.Lag,
	}
	if s.Keys == scenario.KeysZipf {
		d.zipf = rand.NewZipf(d.rng, s.Exponent, 1, d.space-1)
	}
	return d
}

// Next returns the event number for an arrival that is due at the given time since the start of the
// run.
func (d *Draw) Next(at time.Duration) uint64 {
	switch d.keys {
	case scenario.KeysUniform:
		return d.rng.Uint64N(d.space)
	case scenario.KeysZipf:
		return d.zipf.Uint64()
	case scenario.KeysFresh:
	}
	next := d.first + uint64(len(d.firstSeen))
	for d.recent < next && d.firstSeen[d.recent-d.first] < at-d.lag {
		d.recent++
	}
	if d.duplicateFraction > 0 && d.recent < next && d.rng.Float64() < d.duplicateFraction {
		return d.recent + d.rng.Uint64N(next-d.recent)
	}
	d.firstSeen = append(d.firstSeen, at)
	return next
}

// responseGrace is how long an event is tracked after its last possible redelivery, to allow for
// slow responses.
const responseGrace = 2 * time.Minute

// Settled returns n such that no event below n will be claimed again. The caller must have sent all
// arrivals that were due before the given time. It returns 0 for uniform and zipf keys, which can
// always repeat.
func (d *Draw) Settled(at time.Duration) (n uint64) {
	if d.keys != scenario.KeysFresh {
		return 0
	}
	i := 0
	for i < len(d.firstSeen) && d.firstSeen[i] < at-d.lag-responseGrace && d.first+uint64(i) < d.recent {
		i++
	}
	if i > len(d.firstSeen)/2 { // keeps the cost of compaction amortized O(1)
		d.firstSeen, d.first = append(d.firstSeen[:0], d.firstSeen[i:]...), d.first+uint64(i)
	}
	return d.first
}
