package e2e

import "testing"

func TestSaveDefersAGatedClaimOnBothStores(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	for store, args := range map[string][]string{"embedded": nil, "SQL": {"--store", newWorkDir(t).migratedDatabase()}} {
		p := newWorkDir(t).startDev(args...)
		gated := func(attempt int) claimResponse {
			m := claimRequest("c", "e", attempt)
			m["gate"] = map[string]any{}
			return p.call("Claim", m)
		}
		fence := gated(1).Grant.Fence
		var items []map[string]any
		for _, attempt := range []int{9, 1} { // attempt 9 has no grant
			item := claimRequest("c", "e", attempt)
			item["fence"], item["failure"] = fence, map[string]any{"dueIn": "3600s", "note": []byte("try 1"), "release": true}
			items = append(items, item)
		}
		got := p.call("Save", map[string]any{"items": items}).Results
		if len(got) != 2 || got[0].Save.Status != "STATUS_STALE" || got[1].Save.Status != "STATUS_OK" || got[1].Save.State != "STATE_RELEASED" {
			t.Errorf("%s: Save = %+v, want STALE, and then OK and RELEASED", store, got)
		}
		if got := gated(2); got.Decision != "DECISION_DEFERRED" || string(got.Progress.Note) != "try 1" {
			t.Errorf("%s: gated claim = %+v, want DEFERRED with the note", store, got)
		}
		if got := p.call("Claim", claimRequest("c", "e", 3)); got.Decision != "DECISION_GRANTED" {
			t.Errorf("%s: claim without a gate = %+v, want GRANTED", store, got)
		}
	}
}
