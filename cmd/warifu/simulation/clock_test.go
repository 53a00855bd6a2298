package simulation

import (
	"testing"
	"time"
	"unsafe"
)

// now is the true time. It runs ahead of virtual time by as long as the hosts have slept.
func (sim *simulation) now() time.Time { return time.Now().Add(time.Duration(sim.slept.Load())) }

// now is what time.Now returns on this host.
func (h *host) now() time.Time {
	return clockReading(h.sim.now().Add(time.Duration(h.clockError.Load())), h.sim.ledger.now())
}

// clockReading combines a wall time with an independent monotonic time. A real clock step moves
// only the first, and package time has no constructor for that. The test below checks the layout.
func clockReading(wall time.Time, monotonic time.Duration) time.Time {
	const hasMonotonic, secondsFrom1885To1970 = 1 << 63, 2682288000
	fields := (*struct {
		wall      uint64
		monotonic time.Duration
	})(unsafe.Pointer(&wall))
	fields.wall = hasMonotonic | uint64(wall.Unix()+secondsFrom1885To1970)<<30 | uint64(wall.Nanosecond())
	fields.monotonic = monotonic
	return wall
}

func TestClockReadingKeepsWallAndMonotonicTimeSeparate(t *testing.T) {
	wall := time.Date(2000, 1, 2, 3, 4, 5, 6, time.UTC)
	before, after := clockReading(wall, time.Second), clockReading(wall.Add(-time.Hour), 3*time.Second)
	if !before.Equal(wall) || after.Sub(before) != 2*time.Second || after.Round(0).Sub(before) != -time.Hour {
		t.Fatalf("the layout of time.Time has changed: got %v and %v", before, after)
	}
}
