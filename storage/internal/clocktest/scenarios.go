package clocktest

import (
	"errors"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// Run tests how a store handles jumps of its clock. Each scenario gets a new Host, which provides
// the store and controls its clock.
func Run[H Host](t *testing.T, host func(*testing.T) H) {
	t.Helper()
	for name, scenario := range map[string]func(*Fixture){
		"the jump is real":      func(f *Fixture) { writesSurvive(f, func() { f.Pass(storetime.SteadyMin + time.Second) }) },
		"the jump is undone":    func(f *Fixture) { writesSurvive(f, func() { f.Jump(-JumpSize) }) },
		"the jump is confirmed": func(f *Fixture) { writesSurvive(f, func() { f.Must(f.ConfirmTime(f.t.Context())) }) },
		"repair while running":  func(f *Fixture) { repair(f, f.Jump) },
		"repair between starts": func(f *Fixture) { repair(f, f.Restart) },
		"repair with a doubt":   recoveryAfterRepair,
		"a jump back is undone": backAndForth,
		"restart while suspect": restartWhileSuspect,
		"a retry is scheduled":  scheduleWhileSuspect,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(New(t, host(t)))
		})
	}
}

// writesSurvive makes the clock jump forward and writes while the store distrusts the new time. The
// callback then ends the distrust, for example by confirming or undoing the jump. The writes must
// still be valid afterwards.
func writesSurvive(f *Fixture, resolveJump func()) {
	digest := func(value byte) func(*claim.Request) {
		return func(r *claim.Request) { r.Digests = []claim.Digest{{Scheme: "s", Value: []byte{value}}} }
	}
	for _, event := range []string{"extended", "completed", "retried"} {
		f.Expect(event, claim.Granted)
	}
	f.Expect("released", claim.Granted, digest(1))
	f.Expect("slid", claim.Granted, Recorded)
	f.ApplyTransition("retried", claim.Release)

	f.Jump(JumpSize)
	f.Expect("claimed", claim.Granted)
	f.Expect("recorded", claim.Granted, Recorded)
	f.Expect("retried", claim.Granted)
	f.Expect("claimed", claim.HeldByOther)
	f.Expect("slid", claim.Duplicate, func(r *claim.Request) { r.Sliding = true })
	f.ApplyTransition("extended", claim.Extend)
	f.ApplyTransition("completed", claim.Complete)
	f.ApplyTransition("released", claim.Release)

	// Each lease must last its full length from here, and no longer.
	resolveJump()
	f.SweepAll()
	f.ApplyTransition("retried", claim.Extend)
	leases := func(want claim.Decision) {
		for _, event := range []string{"claimed", "extended", "retried"} {
			f.Expect(event, want)
		}
	}
	leases(claim.HeldByOther)
	f.Pass(Lease / 2)
	leases(claim.HeldByOther)
	f.Pass(Lease/2 + time.Second)
	leases(claim.Granted)

	// Each record must be kept for about its full retention.
	f.Pass(Retention - 2*Lease)
	f.SweepAll()
	for _, event := range []string{"recorded", "completed", "slid"} {
		f.Expect(event, claim.Duplicate)
	}
	f.Expect("released", claim.Mismatch, digest(2))
}

// repair simulates an operator who confirms a mistaken forward jump. When the clock is then
// corrected, it is behind store time and claims fail. RepairTime must make them work again.
func repair(f *Fixture, jump func(time.Duration)) {
	ctx := f.t.Context()
	f.Expect("before", claim.Granted, Recorded, func(r *claim.Request) { r.Policy.Retention = 2 * JumpSize })
	f.Jump(JumpSize)
	f.expectWrongDirection(f.RepairTime(ctx))
	f.Must(f.ConfirmTime(ctx))
	f.Expect("swept", claim.Granted, Recorded)
	f.Pass(Retention + 2*time.Hour)
	if n := f.SweepAll(); n != 1 {
		f.t.Fatalf("swept %d records, want 1", n)
	}
	f.Expect("during", claim.Granted, Recorded)
	f.Expect("crashed", claim.Granted)
	_, _, err := f.Registry().Lease(ctx, "shard", "stopped", time.Minute)
	f.Must(err)

	// The clock is corrected. Waiting does not help, and ConfirmTime is the wrong remedy.
	jump(-JumpSize)
	for range 2 {
		f.Expect("before", claim.Undecided)
		f.Expect("new", claim.Undecided)
		f.Pass(2 * storetime.SteadyMin)
	}
	if stats, err := f.Stats(ctx); err != nil || !stats.ClockBehind || !stats.ClockSuspect {
		f.t.Errorf("Stats = %+v, %v; want ClockBehind and ClockSuspect", stats, err)
	}
	f.expectWrongDirection(f.ConfirmTime(ctx))
	f.Must(f.RepairTime(ctx))
	jump(0)

	// After the repair, stored results remain, and leases from the wrong time end.
	if _, held, err := f.Registry().Lease(ctx, "shard", "running", time.Minute); !held {
		f.t.Errorf("a stopped server still holds its shard: %v", err)
	}
	f.Expect("before", claim.Duplicate)
	f.Expect("during", claim.Duplicate)
	f.Expect("swept", claim.Granted)
	f.Expect("crashed", claim.HeldByOther)
	f.Pass(Lease + time.Second)
	f.Expect("crashed", claim.Granted)
}

// recoveryAfterRepair checks that the recovery delay of a claim in doubt does not wait for a wrong date.
func recoveryAfterRepair(f *Fixture) {
	ctx := f.t.Context()
	f.Jump(JumpSize)
	f.Must(f.ConfirmTime(ctx))
	f.Expect("crashed", claim.Granted, func(r *claim.Request) { r.Policy.Hold = true })
	f.Pass(Lease + time.Second)
	found, err := f.Get(ctx, []claim.Key{f.grants["crashed"].Key})
	f.Must(err)
	found, err = f.Replace(ctx, []claim.Swap{claim.NewSwap(claim.PutInDoubt, &found[0].Record, nil)})
	if f.Must(err); !found[0].Applied {
		f.t.Fatal("the claim was not put in doubt")
	}

	f.Jump(-JumpSize)
	f.Expect("crashed", claim.Undecided)
	f.Must(f.RepairTime(ctx))
	for _, want := range []time.Duration{0, Lease} {
		f.Pass(want)
		if age := f.Expect("crashed", claim.Doubtful).Doubt.Age; (age - want).Abs() > time.Minute {
			f.t.Errorf("the doubt is %v old, want %v", age, want)
		}
	}
}

func (f *Fixture) expectWrongDirection(err error) {
	f.t.Helper()
	if !errors.Is(err, storetime.ErrDirection) {
		f.t.Fatalf("got %v, want ErrDirection", err)
	}
}

// backAndForth checks that granted attempts can still complete and extend their leases while the
// clock is briefly set back.
func backAndForth(f *Fixture) {
	f.Expect("completed", claim.Granted)
	f.Expect("extended", claim.Granted)
	f.Jump(-JumpSize)
	f.ApplyTransition("completed", claim.Complete)
	f.Pass(Lease * 2 / 3)
	f.ApplyTransition("extended", claim.Extend)
	f.Expect("new", claim.Undecided)
	f.Pass(Lease * 2 / 3)
	f.Jump(JumpSize)
	f.Expect("new", claim.Granted)
	f.Expect("completed", claim.Duplicate)
	f.Expect("extended", claim.HeldByOther)
	f.Pass(Lease / 2)
	f.Expect("extended", claim.Granted)
}

// restartWhileSuspect checks that restarts do not make the store trust a forward jump. The record
// expires only after an operator confirms the time.
func restartWhileSuspect(f *Fixture) {
	f.Expect("done", claim.Granted, Recorded)
	f.Jump(JumpSize)
	f.Expect("done", claim.Duplicate)
	for range 2 {
		f.Restart(0)
		f.Pass(storetime.SteadyMin / 3)
		f.SweepAll()
		f.Expect("done", claim.Duplicate)
	}
	f.Must(f.ConfirmTime(f.t.Context()))
	f.Restart(0)
	f.Expect("done", claim.Granted)
}
