package capacity

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/retention/capacity/model"
	"github.com/warifu/warifu/retention/size"
)

// StreamCallsMin is the calls per second at which a Go SDK client moves from plain HTTP to streams.
const StreamCallsMin = 32

// The Go SDK sends up to farCallsMax concurrent calls unbatched if every response takes farLatency.
const (
	farLatency  = 5 * time.Millisecond
	farCallsMax = 8
)

// batchTolerance is the ratio within which two batch sizes count as equal.
const batchTolerance = 1.25

// callPattern is how clients send their claims and completions.
type callPattern struct {
	perClaim float64 // calls per claim, including completion calls
	streams  bool
}

// cpu returns the core-seconds per claim on a server that gets rate claims per second.
func (c callPattern) cpu(cost *model.CallCost, rate float64) float64 {
	return cost.Claim + c.perClaim*cost.PerCall(rate*c.perClaim, c.streams)
}

func (c callPattern) explain(cost *model.CallCost, rate float64) string {
	calls := fmt.Sprintf("%.3g calls × %.1f µs per call at %.0f calls/s", c.perClaim, 1e6*cost.PerCall(rate*c.perClaim, c.streams), rate*c.perClaim)
	if !cost.Split {
		return calls
	}
	return fmt.Sprintf("%.1f µs per claim + %s", 1e6*cost.Claim, calls)
}

// coveredBy reports whether the point's calls were at least as small and as costly as c's.
func (c callPattern) coveredBy(x *model.Point) bool {
	return x.CallsPerClaim()*batchTolerance >= c.perClaim && (c.streams || !x.Streams)
}

// clients derives the call pattern from the number of client processes.
func (p *planner) clients() error {
	d, m := p.demand, p.measured
	p.calls = callPattern{perClaim: m.unbatchedCalls()}
	basis, why := Rule, "unbatched: one HTTP request for each claim and each completion"
	rate, latency := d.Peak/float64(max(1, d.Clients)), max(d.TripTime, m.lowestLatency())
	switch trip, largest := m.batching(); {
	case d.Clients == 0:
		p.Warnings = append(p.Warnings, "the number of client processes (--clients) was not given, "+
			"so the plan assumes unbatched HTTP calls, which cost the most")
	case largest == 0:
		p.Warnings = append(p.Warnings, "the load test did not measure how SDK clients batch, "+
			"so the plan ignores their number and assumes unbatched HTTP calls")
	case latency >= farLatency && rate*latency.Seconds() <= farCallsMax:
		p.calls.streams = rate*p.calls.perClaim >= StreamCallsMin
		why = fmt.Sprintf("unbatched: a client does not batch %s claims/s when responses take %v", number(rate), latency)
	default:
		batch := min(batchSize(rate*trip), largest)
		p.calls.perClaim /= batch
		p.calls.streams = rate*p.calls.perClaim >= StreamCallsMin
		basis = p.rateBasis(0)
		why = fmt.Sprintf("%.3g claims and completions ÷ batches of %.3g; %s at %s claims/s each, with a round trip of %.2g ms; "+
			"the largest measured batch is %.3g", m.unbatchedCalls(), batch, format.Plural(d.Clients, "client", "clients"), number(rate), trip*1e3, largest)
	}
	p.add("Traffic", figure("calls_per_claim", p.calls.perClaim, size.UnitCount, basis, "", "%s", why))
	return nil
}

func (m *Measurement) lowestLatency() time.Duration {
	return slices.MinFunc(m.Levels, func(a, b Level) int { return cmp.Compare(a.P50, b.P50) }).P50
}

// unbatchedCalls returns the calls per claim without batching. A duplicate has no completion.
func (m *Measurement) unbatchedCalls() float64 {
	if m.Completes {
		return 2 - m.Duplicates
	}
	return 1
}

// batchSize returns a client's mean batch size, given its mean number of Poisson arrivals per round
// trip. Those form the next batch. If there are none, the next claim is sent alone.
func batchSize(arrivals float64) float64 { return arrivals + math.Exp(-arrivals) }

// batching returns the median round trip, in seconds, that explains the batch sizes of the measured
// SDK clients, and their largest batch size. Both are 0 if there were no such clients.
func (m *Measurement) batching() (trip, largest float64) {
	var trips []float64
	for i := range m.Points {
		if x := &m.Points[i]; x.Clients > 0 && x.CallsPerClaim() > 0 {
			batch := max(1, m.unbatchedCalls()/x.CallsPerClaim())
			trips, largest = append(trips, invert(batchSize, batch, batch)*float64(x.Clients)/x.Rate), max(largest, batch)
		}
	}
	if len(trips) == 0 {
		return 0, 0
	}
	slices.Sort(trips)
	return trips[(len(trips)-1)/2], largest
}

// invert returns the largest x up to limit at which the increasing function f is at most y, or 0.
func invert(f func(float64) float64, y, limit float64) float64 {
	low, high := 0.0, limit
	for range 100 {
		if middle := (low + high) / 2; f(middle) <= y {
			low = middle
		} else {
			high = middle
		}
	}
	return low
}
