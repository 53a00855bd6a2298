package storetime

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

var epoch = time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC)

// wallClock is a clock that a test moves apart from the monotonic one.
type wallClock struct{ at time.Time }

func (w *wallClock) Advance(d time.Duration) { w.at = w.at.Add(d) }

type timeSources struct {
	wall wallClock
	mono time.Duration
}

func newTimeSources() *timeSources { return &timeSources{wall: wallClock{epoch}} }

func (h *timeSources) advanceBoth(d time.Duration) { h.wall.Advance(d); h.mono += d }

// clock is the Clock under test, fed with the fake wall clock.
type clock struct {
	*Clock
	sources *timeSources
}

func (c *clock) now() (claim.Time, bool) { return c.Read(claim.FromTime(c.sources.wall.at)) }

func (h *timeSources) clock() *clock {
	return &clock{Clock: New(func() time.Duration { return h.mono }), sources: h}
}

// Store time never runs backward. After a large jump of the wall clock it is marked as
// suspect, and advances with the monotonic clock instead. Large means more than JumpMax (an hour)
// forward or SkewMax (5 minutes) back. SteadyMin is ten minutes.
func TestStoreTimeFollowsTheWallClockExceptAcrossJumps(t *testing.T) {
	t.Parallel()
	start := claim.FromTime(epoch)
	at := func(d time.Duration) claim.Time { return start.Add(d) }
	for _, c := range []struct {
		rule    string
		move    func(h *timeSources, c *clock)
		want    claim.Time
		suspect bool
	}{
		{"follows the wall clock", func(h *timeSources, _ *clock) { h.advanceBoth(time.Minute) }, at(time.Minute), false},
		{"is held when the wall clock runs backwards", func(h *timeSources, _ *clock) { h.wall.Advance(-claim.SkewMax) }, at(0), false},
		{"is suspect while held for longer", func(h *timeSources, _ *clock) { h.wall.Advance(-time.Hour) }, at(0), true},
		{"never accepts a large jump back by waiting", func(h *timeSources, c *clock) {
			h.wall.Advance(-2 * time.Hour)
			c.now()
			h.advanceBoth(3 * time.Hour)
		}, at(3 * time.Hour), true},
		{"resumes once the wall clock has caught up", func(h *timeSources, _ *clock) {
			h.wall.Advance(-time.Hour)
			h.advanceBoth(time.Hour + time.Second)
		}, at(time.Second), false},
		{"accepts a forward jump of exactly an hour", func(h *timeSources, _ *clock) { h.wall.Advance(JumpMax) }, at(JumpMax), false},
		{"suspects a forward jump of more than an hour", func(h *timeSources, _ *clock) { h.wall.Advance(JumpMax + time.Microsecond) }, at(0), true},
		{"runs at the monotonic pace while suspect", func(h *timeSources, c *clock) {
			h.wall.Advance(10 * 365 * 24 * time.Hour)
			c.now()
			h.advanceBoth(5 * time.Second)
		}, at(5 * time.Second), true},
		{"recovers when a jump is reverted", func(h *timeSources, c *clock) {
			h.wall.Advance(10 * 365 * 24 * time.Hour)
			c.now()
			h.advanceBoth(5 * time.Second)
			c.now()
			h.wall.Advance(-10 * 365 * 24 * time.Hour)
		}, at(5 * time.Second), false},
		{"still suspects a jump one microsecond before ten minutes", func(h *timeSources, c *clock) {
			h.wall.Advance(2 * time.Hour)
			c.now()
			h.advanceBoth(SteadyMin - time.Microsecond)
		}, at(SteadyMin - time.Microsecond), true},
		{"accepts a forward jump after ten steady minutes", func(h *timeSources, c *clock) {
			h.wall.Advance(2 * time.Hour)
			c.now()
			h.advanceBoth(SteadyMin)
		}, at(2*time.Hour + SteadyMin), false},
		{"restarts the ten minutes after a second jump", func(h *timeSources, c *clock) {
			h.wall.Advance(2 * time.Hour)
			c.now()
			h.advanceBoth(9 * time.Minute)
			h.wall.Advance(2 * time.Hour)
			c.now()
			h.advanceBoth(time.Minute)
		}, at(10 * time.Minute), true},
		{"accepts a jump that an operator confirms", func(h *timeSources, c *clock) {
			h.wall.Advance(2 * time.Hour)
			c.now()
			c.Confirm()
		}, at(2 * time.Hour), false},
	} {
		t.Run(c.rule, func(t *testing.T) {
			t.Parallel()
			h := newTimeSources()
			cl := h.clock()
			cl.now()
			c.move(h, cl)
			if now, suspect := cl.now(); now != c.want || suspect != c.suspect {
				t.Fatalf("got %v suspect=%v, want %v suspect=%v", now.Std(), suspect, c.want.Std(), c.suspect)
			}
		})
	}
}

// SQL statements clamp the database's clock to Bounds, so the result must agree with Read.
func TestClampingToBoundsGivesTheSameTimeAsRead(t *testing.T) {
	t.Parallel()
	for _, jump := range []time.Duration{0, time.Second, -time.Hour, JumpMax, JumpMax + time.Microsecond, 48 * time.Hour, -48 * time.Hour} {
		h := newTimeSources()
		c := h.clock()
		if b := c.Bounds(); b != (Bounds{}) {
			t.Errorf("bounds before the first reading = %+v, want zero", b)
		}
		c.now()
		h.advanceBoth(time.Minute)
		h.wall.Advance(jump)
		reading := claim.FromTime(h.wall.at)
		clamped := c.Bounds().Hold(reading)
		if now, _ := c.Read(reading); now != clamped {
			t.Errorf("jump of %v: clamped to %v, but Read returned %v", jump, clamped.Std(), now.Std())
		}
	}
	wallOnly := New(nil)
	wallOnly.Raise(7)
	if b := wallOnly.Bounds(); b != (Bounds{Low: 7}) || b.Hold(3) != 7 || b.Hold(claim.Never) != claim.Never {
		t.Errorf("bounds without a monotonic clock = %+v, want only a lower bound of 7", b)
	}
}
