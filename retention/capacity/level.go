package capacity

import "time"

// Level is what claims cost at one rate. The busier a server is, the more claims
// share a call and a trip, so that all of this falls as the rate grows.
type Level struct {
	// Rate is claims answered a second, in time.
	Rate float64 `json:"rate"`
	// P50 is of intended latency.
	P50 time.Duration `json:"intended_p50"`
	// Trips are calls of the store for a claim, its completion included, and TripTime
	// is how long one took.
	Trips    float64       `json:"trips_per_claim,omitempty"`
	TripTime time.Duration `json:"trip_time,omitempty"`
	// DatabaseCPU, Written, NetworkIn and NetworkOut are for a claim: seconds, bytes.
	DatabaseCPU float64 `json:"database_cpu_s,omitempty"`
	Written     float64 `json:"written_bytes,omitempty"`
	NetworkIn   float64 `json:"network_in_bytes,omitempty"`
	NetworkOut  float64 `json:"network_out_bytes,omitempty"`
}

// tolerance is by how much rates that are called the same may differ.
const tolerance = 1.02

// level is the highest that a server at that rate is sure to reach: a claim costs
// no more there than at the level. The lowest, where it reaches none.
func (m *Measurement) level(rate float64) Level {
	found := m.Levels[0]
	for _, l := range m.Levels {
		if l.Rate <= rate*tolerance {
			found = l
		}
	}
	return found
}
