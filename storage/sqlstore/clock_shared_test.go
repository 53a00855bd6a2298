package sqlstore_test

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/internal/clocktest"
)

func TestServersAgreeOnTimeAfterAJump(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name          string
		before, after func(*jumped) // the second server starts; before gets the first, after the second
		suspect       bool
	}{
		{name: "the first server saw the jump", before: (*jumped).look, suspect: true},
		{name: "the first server was idle", suspect: true},
		{name: "the second server confirms", before: (*jumped).look, after: func(j *jumped) { j.ConfirmClock() }},
		{
			name:   "ten minutes count from the first sighting",
			before: func(j *jumped) { j.look(); j.pass(6 * time.Minute) }, after: func(j *jumped) { j.pass(5 * time.Minute) },
		},
		{name: "the clock is corrected", before: (*jumped).look, after: func(j *jumped) { j.jump(-jumpFar) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			first := newJumped(t)
			first.jump(jumpFar)
			if c.before != nil {
				c.before(first)
			}
			second := &jumped{hands: first.hands, Store: first.open()}
			if c.after != nil {
				c.after(second)
			}
			servers := []*jumped{first, second}
			for i, event := range []string{"on the first", "on the second"} {
				r := jumpRequest(event, 1)
				if a, err := servers[i].claim(r); err != nil || a.Decision != claim.Granted {
					t.Fatalf("%s: %+v, %v", event, a, err)
				}
				if got := servers[1-i].other(r); got != "IN_PROGRESS" {
					t.Errorf("granted %s, and the other server returns %s", event, got)
				}
				if stats, err := servers[i].Stats(t.Context()); err != nil || stats.ClockSuspect != c.suspect {
					t.Errorf("%s: suspect is %v, want %v (%v)", event, stats.ClockSuspect, c.suspect, err)
				}
			}
			if c.suspect && (second.other(first.held) != "IN_PROGRESS" || second.other(first.done) != "DUPLICATE") {
				t.Error("the second server expired records by the suspect clock")
			}
		})
	}
}

func (h *hands) Start() clocktest.Store { return h.open() }
func (h *hands) Jump(d time.Duration)   { h.jump(d) }
func (h *hands) Pass(d time.Duration)   { h.pass(d) }

func TestClockJumps(t *testing.T) {
	t.Parallel()
	clocktest.Run(t, newHands)
}

func TestRepairReachesOtherServers(t *testing.T) {
	t.Parallel()
	first := newJumped(t)
	servers := map[string]*jumped{"noticed": first, "idle": {hands: first.hands, Store: first.open()}}
	first.jump(-jumpFar)
	if got := first.other(first.done); got != "SUSPECT" {
		t.Fatalf("before the repair: %s", got)
	}
	if err := first.open().RepairTime(t.Context()); err != nil {
		t.Fatal(err)
	}
	for name, s := range servers {
		if a, err := s.claim(jumpRequest(name, 1)); err != nil || a.Decision != claim.Granted || a.Fence <= first.fence || a.Lease > jumpLease {
			t.Errorf("%s: %+v, %v; an earlier token was %d", name, a, err, first.fence)
		}
		if got := s.other(first.done); got != "DUPLICATE" {
			t.Errorf("%s: a completed event is %s", name, got)
		}
	}
}
