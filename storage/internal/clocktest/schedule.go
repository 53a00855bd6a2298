package clocktest

import (
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// scheduleWhileSuspect checks that a retry delay keeps its length while the store distrusts its clock,
// and that it does not grow when the jump is undone.
func scheduleWhileSuspect(f *Fixture) {
	const delay = time.Minute
	gated := func(r *claim.Request) { r.Gate = &claim.Gate{} }
	f.Expect("before", claim.Granted)
	f.Jump(JumpSize)
	f.Expect("failed", claim.Granted, gated)
	f.fail("failed", delay)
	f.Expect("failed", claim.Deferred, gated)
	f.Pass(delay + time.Second)
	f.Expect("failed", claim.Granted, gated)
	f.fail("failed", delay)
	f.Jump(-JumpSize)
	f.Pass(delay + time.Second)
	f.Expect("failed", claim.Granted, gated)
}

// fail reports a failure of the event's latest grant, and releases it.
func (f *Fixture) fail(event string, delay time.Duration) {
	f.t.Helper()
	grant := f.grants[event]
	found, err := f.Get(f.t.Context(), []claim.Key{grant.Key})
	f.Must(err)
	save := claim.Save{Key: grant.Key, Attempt: grant.Attempt, Fence: grant.Fence, Delay: delay, Release: true}
	_, swap := save.Rule(&found[0].Record, found[0].Now)
	found, err = f.Replace(f.t.Context(), []claim.Swap{swap})
	f.Must(err)
	if !found[0].Applied {
		f.t.Fatalf("%s: the save was not applied: %+v", event, found[0])
	}
}
