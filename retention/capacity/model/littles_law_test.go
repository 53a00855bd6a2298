//go:build !race

package model

import (
	"math"
	"testing"
	"time"
)

func TestLittle(t *testing.T) {
	t.Parallel()
	n, err := InFlight(20_000, 5*time.Millisecond)
	if err != nil || n != 100 {
		t.Errorf("20,000/s of 5 ms: %v in flight, %v", n, err)
	}
	x, err := ThroughputAt(256, 4*time.Millisecond)
	if err != nil || x != 64_000 {
		t.Errorf("256 in flight for 4 ms each: %v/s, %v", x, err)
	}
	_, err = InFlight(nan, -1)
	refused(t, err, "rate", "latency")
	_, err = ThroughputAt(-1, 0)
	refused(t, err, "in_flight", "latency")
}

func TestPools(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		pool Pool
		want int
	}{
		{Pool{TripsPerSecond: 1000, TripTime: 4 * time.Millisecond}, 6},
		{Pool{TripsPerSecond: 1000, TripTime: 4 * time.Millisecond, Headroom: 1}, 4},
		{Pool{TripsPerSecond: 1001, TripTime: 4 * time.Millisecond, Headroom: 1}, 5},
		{Pool{TripsPerSecond: 200, TripTime: 35 * time.Millisecond, Headroom: 1}, 7}, // 7.000000000000001,
		{Pool{TripsPerSecond: 1, TripTime: time.Microsecond}, 1},
	} {
		if got, err := tt.pool.Connections(); err != nil || got != tt.want {
			t.Errorf("%+v: %d, %v; want %d", tt.pool, got, err, tt.want)
		}
	}
	_, err := Pool{Headroom: 0.5}.Connections()
	refused(t, err, "trips_per_second", "trip_time", "headroom")
	_, err = Pool{TripsPerSecond: inf, TripTime: 1}.Arithmetic()
	refused(t, err, "trips_per_second")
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
	refused(t, err, "rate")
}

// TestLittleHoldsInTheSimulation: what is in flight, counted at arrivals (which
// see averages, as they are independent), is rate × mean time, whatever is done
// with the claims meanwhile.
func TestLittleHoldsInTheSimulation(t *testing.T) {
	t.Parallel()
	r := random(t)
	const arrivals = 50_000
	var came, left []float64
	now, at := 0.0, 0.0
	for range arrivals {
		at += r.ExpFloat64() / 800
		now = max(now, at) + r.ExpFloat64()/1000
		came, left = append(came, at), append(left, now)
	}
	seen, took, gone := 0.0, 0.0, 0
	for i := range came {
		for left[gone] <= came[i] {
			gone++
		}
		seen += float64(i - gone)
		took += left[i] - came[i]
	}
	n, err := InFlight(arrivals/at, time.Duration(math.Round(took/arrivals*1e9)))
	if err != nil {
		t.Fatal(err)
	}
	near(t, "in flight", n, seen/arrivals, 0.1)
}
