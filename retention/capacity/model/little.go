package model

import (
	"cmp"
	"fmt"
	"math"
	"time"
)

// InFlight is how many are under way at once, on average: rate × time (Little
// 1961, L = λW). It holds for any order and any distribution, as long as no more
// comes in than goes out.
func InFlight(perSecond float64, latency time.Duration) (float64, error) {
	var f settingErrors
	f.within("rate", perSecond, 0, rateMax)
	f.require(latency >= 0 && latency <= latencyMax, "latency", "%v is not within 0-%v", latency, latencyMax)
	if err := f.err(); err != nil {
		return 0, err
	}
	return perSecond * latency.Seconds(), nil
}

// ThroughputAt is the most that so many in flight can do, if each takes that
// long: Little's law the other way round. A generator with fewer callers than
// this needs is what it measures.
func ThroughputAt(inFlight float64, latency time.Duration) (float64, error) {
	var f settingErrors
	f.within("in_flight", inFlight, 0, rateMax)
	f.require(latency > 0 && latency <= latencyMax, "latency", "%v must be above 0 and at most %v", latency, latencyMax)
	if err := f.err(); err != nil {
		return 0, err
	}
	return inFlight / latency.Seconds(), nil
}

// HeadroomDefault is a rule of thumb, and no measurement: trips come in bursts,
// and a slow one must not hold up the next.
const HeadroomDefault = 1.5

// Pool is connections to a database, one trip at a time on each.
type Pool struct {
	// TripsPerSecond is trips of all claims, batched as they are. Required.
	TripsPerSecond float64 `json:"trips_per_second"`
	// TripTime is how long one holds its connection. Required.
	TripTime time.Duration `json:"trip_time"`
	// Headroom multiplies what is busy on average. HeadroomDefault; at least 1.
	Headroom float64 `json:"headroom"`
}

// Connections is trips a second × time of a trip × headroom, rounded up; at
// least one.
func (p Pool) Connections() (int, error) {
	p.Headroom = cmp.Or(p.Headroom, HeadroomDefault)
	var f settingErrors
	f.require(p.TripsPerSecond > 0 && p.TripsPerSecond <= rateMax, "trips_per_second", "%v must be above 0 and at most %v",
		p.TripsPerSecond, rateMax)
	f.require(p.TripTime > 0 && p.TripTime <= latencyMax, "trip_time", "%v must be above 0 and at most %v", p.TripTime, latencyMax)
	f.within("headroom", p.Headroom, 1, 100)
	if err := f.err(); err != nil {
		return 0, err
	}
	return max(1, int(ceil(p.TripsPerSecond*p.TripTime.Seconds()*p.Headroom))), nil
}

// Arithmetic is Connections as a sentence; of a Pool that has them.
func (p Pool) Arithmetic() (string, error) {
	n, err := p.Connections()
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%.0f store calls/s × %v × %.2f = %d connections",
		p.TripsPerSecond, p.TripTime.Round(time.Microsecond), cmp.Or(p.Headroom, HeadroomDefault), n), nil
}

// QueueBound is how many may wait, so that the last of them waits no longer than
// that when perSecond are served: what is longer answers after its caller has
// gone. At least one.
func QueueBound(perSecond float64, wait time.Duration) (int, error) {
	n, err := InFlight(perSecond, wait)
	return max(1, int(n)), err
}

// ceil rounds up, but not for what is only rounding: 200 × 0.035 is 7.
func ceil(n float64) float64 { return math.Ceil(n - 1e-9*math.Abs(n)) }
