//go:build !race

package model

import (
	"testing"
	"time"
)

func TestPoolSizeRoundsUp(t *testing.T) {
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
}
