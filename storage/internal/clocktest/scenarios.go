package clocktest

import (
	"errors"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// Run runs each scenario on a new host.
func Run[H Host](t *testing.T, host func(*testing.T) H) {
	t.Helper()
	for name, scenario := range map[string]func(*World){
		"the jump is real":      func(w *World) { writesSurvive(w, func() { w.Pass(storetime.SteadyMin + time.Second) }) },
		"the jump is undone":    func(w *World) { writesSurvive(w, func() { w.Jump(-Far) }) },
		"the jump is confirmed": func(w *World) { writesSurvive(w, func() { w.Must(w.ConfirmTime(w.t.Context())) }) },
		"repair while running":  func(w *World) { repair(w, w.Jump) },
		"repair between starts": func(w *World) { repair(w, w.Restart) },
		"a jump back is undone": backAndForth,
		"restart while suspect": restartWhileSuspect,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(New(t, host(t)))
		})
	}
}

// writesSurvive checks that writes after a forward jump are still valid once end has resolved it.
func writesSurvive(w *World, end func()) {
	digest := func(value byte) func(*claim.Request) {
		return func(r *claim.Request) { r.Digests = []claim.Digest{{Scheme: "s", Value: []byte{value}}} }
	}
	for _, event := range []string{"extended", "completed", "retried"} {
		w.Expect(event, claim.Granted)
	}
	w.Expect("released", claim.Granted, digest(1))
	w.Expect("slid", claim.Granted, Recorded)
	w.Move("retried", claim.Release)

	w.Jump(Far)
	w.Expect("claimed", claim.Granted)
	w.Expect("recorded", claim.Granted, Recorded)
	w.Expect("retried", claim.Granted)
	w.Expect("claimed", claim.HeldByOther)
	w.Expect("slid", claim.Duplicate, func(r *claim.Request) { r.Sliding = true })
	w.Move("extended", claim.Extend)
	w.Move("completed", claim.Complete)
	w.Move("released", claim.Release)

	end()
	w.SweepAll()
	w.Move("retried", claim.Extend)
	leases := func(want claim.Decision) {
		for _, event := range []string{"claimed", "extended", "retried"} {
			w.Expect(event, want)
		}
	}
	leases(claim.HeldByOther)
	w.Pass(Lease / 2)
	leases(claim.HeldByOther)
	w.Pass(Lease/2 + time.Second)
	leases(claim.Granted)

	w.Pass(Retention - 2*Lease)
	w.SweepAll()
	for _, event := range []string{"recorded", "completed", "slid"} {
		w.Expect(event, claim.Duplicate)
	}
	w.Expect("released", claim.Mismatch, digest(2))
}

// repair confirms a forward jump, moves the clock back, and checks that RepairTime restores
// service.
func repair(w *World, jump func(time.Duration)) {
	ctx := w.t.Context()
	w.Expect("before", claim.Granted, Recorded, func(r *claim.Request) { r.Policy.Retention = 2 * Far })
	w.Jump(Far)
	w.expectWrongDirection(w.RepairTime(ctx))
	w.Must(w.ConfirmTime(ctx))
	w.Expect("swept", claim.Granted, Recorded)
	w.Pass(Retention + 2*time.Hour)
	if n := w.SweepAll(); n != 1 {
		w.t.Fatalf("swept %d records", n)
	}
	w.Expect("during", claim.Granted, Recorded)
	w.Expect("crashed", claim.Granted)
	_, _, err := w.Registry().Lease(ctx, "shard", "stopped", time.Minute)
	w.Must(err)

	jump(-Far)
	for range 2 {
		w.Expect("before", claim.Undecided)
		w.Expect("new", claim.Undecided)
		w.Pass(2 * storetime.SteadyMin)
	}
	if stats, err := w.Stats(ctx); err != nil || !stats.ClockBehind || !stats.ClockSuspect {
		w.t.Errorf("stats: %+v, %v", stats, err)
	}
	w.expectWrongDirection(w.ConfirmTime(ctx))
	w.Must(w.RepairTime(ctx))
	jump(0)

	if _, held, err := w.Registry().Lease(ctx, "shard", "running", time.Minute); !held {
		w.t.Errorf("a stopped server still holds its shard: %v", err)
	}
	w.Expect("before", claim.Duplicate)
	w.Expect("during", claim.Duplicate)
	w.Expect("swept", claim.Granted)
	w.Expect("crashed", claim.HeldByOther)
	w.Pass(Lease + time.Second)
	w.Expect("crashed", claim.Granted)
}

func (w *World) expectWrongDirection(err error) {
	w.t.Helper()
	if !errors.Is(err, storetime.ErrDirection) {
		w.t.Fatalf("got %v, want ErrDirection", err)
	}
}

// backAndForth checks that running work survives a clock that is briefly behind.
func backAndForth(w *World) {
	w.Expect("completed", claim.Granted)
	w.Expect("extended", claim.Granted)
	w.Jump(-Far)
	w.Move("completed", claim.Complete)
	w.Pass(Lease * 2 / 3)
	w.Move("extended", claim.Extend)
	w.Expect("new", claim.Undecided)
	w.Pass(Lease * 2 / 3)
	w.Jump(Far)
	w.Expect("new", claim.Granted)
	w.Expect("completed", claim.Duplicate)
	w.Expect("extended", claim.HeldByOther)
	w.Pass(Lease / 2)
	w.Expect("extended", claim.Granted)
}

func restartWhileSuspect(w *World) {
	w.Expect("done", claim.Granted, Recorded)
	w.Jump(Far)
	w.Expect("done", claim.Duplicate)
	for range 2 {
		w.Restart(0)
		w.Pass(storetime.SteadyMin / 3)
		w.SweepAll()
		w.Expect("done", claim.Duplicate)
	}
	w.Must(w.ConfirmTime(w.t.Context()))
	w.Restart(0)
	w.Expect("done", claim.Granted)
}
