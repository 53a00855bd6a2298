package storagetest

import (
	"bytes"
	"errors"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// erasure follows one event from its grant through its erasure to its next grant. An operator first
// forgets the event, which leaves a tombstone. EraseRecord clears the tombstone's history at once.
// It deletes the tombstone only after the sweep's grace period, and reports "pending" until then.
func erasure(e *activityEnv) {
	eraser, ok := e.Records.(storage.Eraser)
	if !ok {
		return // the interface is optional
	}
	stats, err := e.Records.Stats(e.Context())
	if err != nil {
		e.Fatalf("stats: %v", err)
	}
	key := claim.Key{Tenant: testTenant, Consumer: "c", EventID: "erased"}
	erase := func(fence claim.Fence, wantPending bool) {
		e.Helper()
		if pending, err := eraser.EraseRecord(e.Context(), key, fence); err != nil || pending != wantPending {
			e.Fatalf("erase: pending is %v, %v; want %v", pending, err, wantPending)
		}
	}
	req := requestFor(key, 1)
	req.Caller.Worker = "first-worker"
	req.Description.Reference = req.Caller.Worker
	first := e.granted(req)
	erase(first.Fence, false)
	e.wantStored(first) // only forgotten records are erased

	e.goTo(first.LeaseUntil)
	forgotten := e.mustApply(e.replace(claim.NewSwap(claim.Forget, &first, nil)))
	e.clock.Advance(stats.SweepGrace - time.Microsecond)
	erase(first.Fence, true)
	tombstone := e.get(key)[0].Record
	if tombstone.Fence != first.Fence || tombstone.Version <= forgotten.Version || bytes.Contains(tombstone.History, []byte(req.Caller.Worker)) {
		e.Fatalf("tombstone = %+v, want the same fence, a higher version and no worker in its history", tombstone)
	}
	// The grace period is over, but a wrong fencing token erases nothing.
	e.clock.Advance(time.Microsecond)
	erase(first.Fence+1, false)
	e.wantStored(tombstone)
	erase(first.Fence, false)
	e.reopen()
	e.wantAbsent(key)

	// Erasing again must spare the event's new record.
	second := e.granted(requestFor(key, 2))
	if second.Fence <= first.Fence {
		e.Errorf("fence = %d, want above the erased record's %d", second.Fence, first.Fence)
	}
	eraser, _ = e.Records.(storage.Eraser)
	erase(first.Fence, false)
	if err := errors.Join(eraser.EraseKeys(e.Context(), []claim.Key{key}), eraser.EraseTenant(e.Context(), testTenant)); err != nil {
		e.Fatalf("erase: %v", err)
	}
	e.wantStored(second)
	e.clock.Advance(365 * 24 * time.Hour)
	e.wantSwept(1) // the new record kept its place in the indexes
}
