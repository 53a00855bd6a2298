package drive

import (
	"time"

	"github.com/warifu/warifu/loadtest/oracle"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

const (
	idleRateArrivals = 40_000
	idleRateBatch    = 200
)

// IdleRate measures how many scheduled claims (arrivals) per second one core can generate, check
// and record without sending them. It is an upper bound on the load generator's rate per core.
func IdleRate(stream *scenario.Stream) float64 {
	began := time.Now()
	clock := func() time.Duration { return time.Since(began) }
	s := NewStream(&StreamConfig{Stream: *stream, Prefix: "idle-", Clock: clock, Found: func(report.Violation) {}})
	batch := make([]claimResult, 0, idleRateBatch)
	for range idleRateArrivals / idleRateBatch {
		batch = batch[:0]
		due := make([]Arrival, idleRateBatch)
		for i := range due {
			at := clock()
			due[i] = Arrival{N: s.draw.Next(at), Due: at}
			s.oracle.Asking(due[i].N)
			_ = s.request(due[i].N, [16]byte{byte(i)})
			batch = append(batch, claimResult{Arrival: due[i], claim: oracle.Claim{
				Sent: at, Answered: at, Answer: oracle.InProgress, Word: "IN_PROGRESS",
			}})
		}
		s.record.arrived(due, clock())
		s.checkAll(batch)
	}
	return idleRateArrivals / time.Since(began).Seconds()
}
