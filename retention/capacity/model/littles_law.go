package model

import (
	"cmp"
	"fmt"
	"time"
)

// HeadroomDefault is the default for Pool.Headroom. It is a rule of thumb that allows for bursts
// and slow store calls.
const HeadroomDefault = 1.5

// Pool describes the load on a connection pool. Each connection serves one round trip at a time.
type Pool struct {
	// TripsPerSecond is the rate of round trips, after batching. Required.
	TripsPerSecond float64 `json:"trips_per_second"`
	// TripTime is how long a round trip holds its connection. Required.
	TripTime time.Duration `json:"trip_time"`
	// Headroom multiplies the average number of busy connections, and is at least 1. Default:
	// HeadroomDefault.
	Headroom float64 `json:"headroom"`
}

// Connections returns TripsPerSecond × TripTime × Headroom, rounded up to at least 1.
func (p Pool) Connections() (int, error) {
	p.Headroom = cmp.Or(p.Headroom, HeadroomDefault)
	var errs settingErrors
	errs.require(p.TripsPerSecond > 0 && p.TripsPerSecond <= rateMax, "trips_per_second", "%v must be above 0 and at most %v",
		p.TripsPerSecond, rateMax)
	errs.require(p.TripTime > 0 && p.TripTime <= latencyMax, "trip_time", "%v must be above 0 and at most %v", p.TripTime, latencyMax)
	errs.within("headroom", p.Headroom, 1, 100)
	if err := errs.err(); err != nil {
		return 0, err
	}
	return max(1, int(ceil(p.TripsPerSecond*p.TripTime.Seconds()*p.Headroom))), nil
}

// Arithmetic formats the calculation of Connections.
func (p Pool) Arithmetic() (string, error) {
	n, err := p.Connections()
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%.0f store calls/s × %v × %.2f = %d connections",
		p.TripsPerSecond, p.TripTime.Round(time.Microsecond), cmp.Or(p.Headroom, HeadroomDefault), n), nil
}
