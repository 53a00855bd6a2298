package sqlstore_test

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/internal/clocktest"
)

// The database's clock jumps hours ahead. The stores distrust ("suspect") it until it is confirmed,
// corrected, or has run steadily for ten minutes. jump moves only the database's clock, and elapse
// lets real time pass. The fixture's held and done events are from before the jump.
func TestServersAgreeOnTimeAfterAJump(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name          string
		before, after func(*clockFixture) // run on the first server before the second starts, and on the second afterwards
		suspect       bool
	}{
		{name: "the first server saw the jump", before: (*clockFixture).observeClock, suspect: true},
		{name: "the first server was idle", suspect: true},
		{name: "the second server confirms", before: (*clockFixture).observeClock, after: func(j *clockFixture) { j.ConfirmClock() }},
		{
			name:   "ten minutes count from the first sighting",
			before: func(j *clockFixture) { j.observeClock(); j.elapse(6 * time.Minute) }, after: func(j *clockFixture) { j.elapse(5 * time.Minute) },
		},
		{name: "the clock is corrected", before: (*clockFixture).observeClock, after: func(j *clockFixture) { j.jump(-jumpFar) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			first := newClockFixture(t)
			first.jump(jumpFar)
			if c.before != nil {
				c.before(first)
			}
			second := &clockFixture{databaseClock: first.databaseClock, Store: first.open()}
			if c.after != nil {
				c.after(second)
			}
			servers := []*clockFixture{first, second}
			for i, event := range []string{"on the first", "on the second"} {
				r := jumpRequest(event, 1)
				if a, err := servers[i].claim(r); err != nil || a.Decision != claim.Granted {
					t.Fatalf("claim %s = %+v, %v; want a grant", event, a, err)
				}
				if got := servers[1-i].decisionForOtherAttempt(r); got != "IN_PROGRESS" {
					t.Errorf("granted %s, but the other server returns %s, want IN_PROGRESS", event, got)
				}
				if stats, err := servers[i].Stats(t.Context()); err != nil || stats.ClockSuspect != c.suspect {
					t.Errorf("%s: suspect is %v, want %v (%v)", event, stats.ClockSuspect, c.suspect, err)
				}
			}
			if c.suspect && (second.decisionForOtherAttempt(first.held) != "IN_PROGRESS" || second.decisionForOtherAttempt(first.done) != "DUPLICATE") {
				t.Error("the second server expired records by the suspect clock")
			}
		})
	}
}

func (h *databaseClock) Start() clocktest.Store { return h.open() }
func (h *databaseClock) Jump(d time.Duration)   { h.jump(d) }
func (h *databaseClock) Pass(d time.Duration)   { h.elapse(d) }

// The shared suite drives the store through the three methods above.
func TestStorePassesTheClockJumpSuite(t *testing.T) {
	t.Parallel()
	clocktest.Run(t, newDatabaseClock)
}

// After a large step back, the store rejects claims until an operator calls RepairTime. One server
// has noticed the step and the other is idle. The repair runs on a third.
func TestClockRepairReachesOtherServers(t *testing.T) {
	t.Parallel()
	first := newClockFixture(t)
	servers := map[string]*clockFixture{"noticed": first, "idle": {databaseClock: first.databaseClock, Store: first.open()}}
	first.jump(-jumpFar)
	if got := first.decisionForOtherAttempt(first.done); got != "SUSPECT" {
		t.Fatalf("claim before the repair = %s, want SUSPECT", got)
	}
	if err := first.open().RepairTime(t.Context()); err != nil {
		t.Fatal(err)
	}
	for name, s := range servers {
		if a, err := s.claim(jumpRequest(name, 1)); err != nil || a.Decision != claim.Granted || a.Fence <= first.fence || a.Lease > jumpLease {
			t.Errorf("%s: claim = %+v, %v; want a grant with a normal lease and a token above %d", name, a, err, first.fence)
		}
		if got := s.decisionForOtherAttempt(first.done); got != "DUPLICATE" {
			t.Errorf("%s: claim of a completed event = %s, want DUPLICATE", name, got)
		}
	}
}
