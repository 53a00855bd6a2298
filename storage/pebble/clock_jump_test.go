package pebble

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/internal/clocktest"
	"github.com/warifu/warifu/storage/storetime"
)

// host is a machine with an embedded store and fake clocks. In these tests, Restart moves
// the wall clock while the store is down, Pass advances both clocks, and Expect claims an event and
// checks the decision. The option Recorded also completes the event. JumpSize exceeds the retention.
type host struct {
	*fakeClocks
	t  *testing.T
	fs vfs.FS
}

func newHost(t *testing.T) *host {
	t.Helper()
	return &host{fakeClocks: newFakeClocks(), t: t, fs: vfs.NewMem()}
}

func (h *host) Jump(d time.Duration) { h.wall.Advance(d) }
func (h *host) Pass(d time.Duration) { h.advanceBoth(d) }

func (h *host) Start() clocktest.Store {
	return mustOpen(h.t, Config{FS: h.fs, Clock: h.wall.Now, Monotonic: func() time.Duration { return h.mono }})
}

func TestStorePassesTheClockJumpScenarios(t *testing.T) {
	t.Parallel()
	clocktest.Run(t, newHost)
}

func TestBriefStartWithTheClockAheadExpiresNothing(t *testing.T) {
	t.Parallel()
	w := clocktest.New(t, newHost(t))
	w.Expect("done", claim.Granted, clocktest.Recorded)
	w.Expect("held", claim.Granted)
	for _, jump := range []time.Duration{clocktest.JumpSize, -clocktest.JumpSize} {
		w.Restart(jump)
		w.Pass(time.Second)
		w.SweepAll()
		w.Expect("done", claim.Duplicate)
		w.Expect("held", claim.HeldByOther)
		// A new event with a correct event time is not too old.
		w.Expect(jump.String(), claim.Granted, func(r *claim.Request) { r.InsertBefore = claim.FromTime(epoch.Add(clocktest.Retention)) })
	}
	w.Pass(clocktest.Lease)
	w.Expect("held", claim.Granted)
}

// The store stops just before it would trust the new time (SteadyMin). After the clock is corrected,
// it withholds the decision (Undecided) until an operator repairs its time.
func TestLongerStartWithTheClockAheadNeedsRepairButLosesNothing(t *testing.T) {
	t.Parallel()
	w := clocktest.New(t, newHost(t))
	w.Expect("done", claim.Granted, clocktest.Recorded)
	w.Restart(clocktest.JumpSize)
	w.Pass(storetime.SteadyMin - time.Second)
	w.SweepAll()
	w.Expect("new", claim.Granted)
	w.Restart(-clocktest.JumpSize)
	w.Expect("done", claim.Undecided)
	w.Must(w.RepairTime(t.Context()))
	w.Expect("done", claim.Duplicate)
}

// The jump is real downtime here. Leases expire once the clock has run steadily for StartSteadyMin,
// and the sweep resumes after SteadyMin. It deletes only "done".
func TestLeasesAndRecordsExpireOnceTheClockIsSteadyAfterDowntime(t *testing.T) {
	t.Parallel()
	w := clocktest.New(t, newHost(t))
	w.Expect("done", claim.Granted, clocktest.Recorded)
	w.Expect("held", claim.Granted)
	w.Restart(clocktest.JumpSize)
	w.Restart(0)
	w.Expect("new", claim.Granted)
	w.Pass(storetime.StartSteadyMin)
	w.Expect("new", claim.HeldByOther)
	w.Expect("held", claim.Granted)
	w.Pass(storetime.SteadyMin)
	if n := w.SweepAll(); n != 1 {
		t.Errorf("swept %d records, want 1", n)
	}
}
