//go:build !race

package model

import (
	"math"
	"testing"
	"time"
)

func TestInFlightIsRateTimesLatency(t *testing.T) {
	t.Parallel()
	n, err := InFlight(20_000, 5*time.Millisecond)
	if err != nil || n != 100 {
		t.Errorf("InFlight(20,000/s, 5ms) = %v, %v; want 100", n, err)
	}
	x, err := ThroughputAt(256, 4*time.Millisecond)
	if err != nil || x != 64_000 {
		t.Errorf("ThroughputAt(256, 4ms) = %v, %v; want 64,000", x, err)
	}
	_, err = InFlight(nan, -1)
	wantRejectedSettings(t, err, "rate", "latency")
	_, err = ThroughputAt(-1, 0)
	wantRejectedSettings(t, err, "in_flight", "latency")
}

func TestPoolSizeRoundsUpAndQueueBoundRoundsDown(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		pool Pool
		want int
	}{
		{Pool{TripsPerSecond: 1000, TripTime: 4 * time.Millisecond}, 6}, // the default headroom is 1.5
		{Pool{TripsPerSecond: 1000, TripTime: 4 * time.Millisecond, Headroom: 1}, 4},
		{Pool{TripsPerSecond: 1001, TripTime: 4 * time.Millisecond, Headroom: 1}, 5},
		{Pool{TripsPerSecond: 200, TripTime: 35 * time.Millisecond, Headroom: 1}, 7}, // 7.000000000000001 must not round up to 8
		{Pool{TripsPerSecond: 1, TripTime: time.Microsecond}, 1},
	} {
		if got, err := tt.pool.Connections(); err != nil || got != tt.want {
			t.Errorf("%+v: %d, %v; want %d", tt.pool, got, err, tt.want)
		}
	}
	_, err := Pool{Headroom: 0.5}.Connections()
	wantRejectedSettings(t, err, "trips_per_second", "trip_time", "headroom")
	_, err = Pool{TripsPerSecond: inf, TripTime: 1}.Arithmetic()
	wantRejectedSettings(t, err, "trips_per_second")
	for _, tt := range []struct {
		rate float64
		wait time.Duration
		want int
	}{{1000, 99 * time.Millisecond, 99}, {1000, 1999 * time.Microsecond, 1}, {1, time.Millisecond, 1}} {
		if got, err := QueueBound(tt.rate, tt.wait); err != nil || got != tt.want {
			t.Errorf("%v/s for %v: %d, %v; want %d", tt.rate, tt.wait, got, err, tt.want)
		}
	}
	_, err = QueueBound(-1, time.Second)
	wantRejectedSettings(t, err, "rate")
}

// The simulation is an M/M/1 queue. Poisson arrivals see time averages, so the mean
// number in flight at an arrival must equal rate × mean latency.
func TestInFlightMatchesASimulatedQueue(t *testing.T) {
	t.Parallel()
	r := newRand(t)
	const arrivals = 50_000
	var arrivedAt, departedAt []float64
	now, at := 0.0, 0.0
	for range arrivals {
		at += r.ExpFloat64() / 800
		now = max(now, at) + r.ExpFloat64()/1000
		arrivedAt, departedAt = append(arrivedAt, at), append(departedAt, now)
	}
	inFlightSum, latencySum, departed := 0.0, 0.0, 0
	for i := range arrivedAt {
		for departedAt[departed] <= arrivedAt[i] {
			departed++
		}
		inFlightSum += float64(i - departed)
		latencySum += departedAt[i] - arrivedAt[i]
	}
	n, err := InFlight(arrivals/at, time.Duration(math.Round(latencySum/arrivals*1e9)))
	if err != nil {
		t.Fatal(err)
	}
	wantNear(t, "in flight", n, inFlightSum/arrivals, 0.1)
}
