package clocktest

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// Run runs each scenario on a new host.
func Run(t *testing.T, host func(*testing.T) Host) {
	for name, scenario := range map[string]func(*World){
		"the jump is real":   func(w *World) { writesSurvive(w, func() { w.Pass(storetime.SteadyMin + time.Second) }) },
		"the jump is undone": func(w *World) { writesSurvive(w, func() { w.Jump(-Far) }) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(New(t, host(t)))
		})
	}
}

// writesSurvive writes after a forward jump, and then ends the suspicion.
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
