package claimadmin

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// A lease has expired under the Hold policy, so the claim is in doubt, and an operator releases it for a
// retry. A concurrent write that only stores the in-doubt state is no conflict. One that forgets the
// event is, and the operator's action (the verb) is then not applied.
func TestResolutionConflictsOnlyWithAVisibleChange(t *testing.T) {
	t.Parallel()
	for concurrent, want := range map[claim.SwapKind]claim.State{claim.PutInDoubt: claim.Released, claim.Forget: claim.Forgotten} {
		now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
		store := storagetest.NewModel(func() time.Time { return now }, claim.SweepGrace)
		key := claim.Key{Tenant: 1, Consumer: "payments", EventID: "e1"}
		found, err := store.InsertOrGet(t.Context(), []claim.Request{{
			Key: key, Attempt: claim.AttemptID{1}, InsertBefore: claim.Never, Lease: time.Second,
			Policy: claim.Policy{Hold: true, Retention: time.Hour},
		}})
		if err != nil || found[0].Err != nil {
			t.Fatalf("InsertOrGet = %+v, %v", found, err)
		}
		now = now.Add(time.Minute)
		read := found[0].Record
		retry := &verb{Verb: claim.Verb{Kind: claim.ResolveRetry, Key: key, Fence: read.Fence, State: claim.InDoubt}}
		_, swap := retry.Rule(&read, claim.FromTime(now))
		if other := replace(t.Context(), store, []claim.Swap{claim.NewSwap(concurrent, &read, nil)}); !other[0].Applied {
			t.Fatalf("the concurrent %v was not applied: %v", concurrent, other[0].Err)
		}

		got := writeVerbs(t.Context(), store, []*verb{retry}, []claim.Swap{swap})[0]
		if got.Err != nil || got.Record.State != want || got.Applied != (want == claim.Released) {
			t.Errorf("after a concurrent %v: state %v, applied %v, error %v; want state %v, applied only if released", concurrent, got.Record.State, got.Applied, got.Err, want)
		}
	}
}
