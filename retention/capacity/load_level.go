package capacity

import (
	"math"
	"slices"
	"time"
)

// Level holds the per-claim costs that a load test measured at one claim rate. Costs fall as the
// rate rises, because more claims share each RPC and store call.
type Level struct {
	// Rate is the number of claims per second that were answered in time.
	Rate float64 `json:"rate"`
	// Calls is the average number of RPCs per claim. It is 0 if they were not counted.
	Calls float64 `json:"calls_per_claim,omitempty"`
	// P50 is the median latency, measured from each claim's scheduled start.
	P50 time.Duration `json:"intended_p50"`
	// Trips is the average number of store calls per claim. TripTime is the latency of one call.
	Trips    float64       `json:"trips_per_claim,omitempty"`
	TripTime time.Duration `json:"trip_time,omitempty"`
	// These are in bytes per claim.
	Written    float64 `json:"written_bytes,omitempty"`
	NetworkIn  float64 `json:"network_in_bytes,omitempty"`
	NetworkOut float64 `json:"network_out_bytes,omitempty"`
}

// tolerance is the ratio within which two rates count as equal.
const tolerance = 1.02

// level returns the highest measured level at or below rate. Claims cost more at lower rates, so
// rounding down errs on the safe side. If all levels are above rate, it returns the lowest.
// It considers only the levels that come closest to the given calls per claim.
func (m *Measurement) level(rate, calls float64) Level {
	distance := func(l Level) float64 { return max(l.Calls/calls, calls/l.Calls) }
	nearest := math.Inf(1)
	for _, l := range m.Levels {
		nearest = min(nearest, distance(l))
	}
	levels := slices.DeleteFunc(slices.Clone(m.Levels), func(l Level) bool { return distance(l) > nearest*batchTolerance })
	found := levels[0]
	for _, l := range levels {
		if l.Rate <= rate*tolerance {
			found = l
		}
	}
	return found
}
