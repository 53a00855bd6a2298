package claimadmin

import (
	"context"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// writeVerbs writes the swap of each verb. The lease monitor may store IN_DOUBT after a record was
// read, which changes nothing that the operator saw. So a swap that missed gets one more try, if its
// verb still applies to the current record.
func writeVerbs(ctx context.Context, store storage.Store, verbs []*verb, swaps []claim.Swap) []storage.Found {
	found := replace(ctx, store, swaps)
	var missed []int
	var again []claim.Swap
	for i, v := range verbs {
		if f := &found[i]; !f.Applied && f.Err == nil {
			if ruling, swap, _ := v.rule(&f.Record, f.Now); ruling == claim.SwapAllowed {
				missed, again = append(missed, i), append(again, swap)
			}
		}
	}
	if len(again) > 0 {
		for i, f := range replace(ctx, store, again) {
			found[missed[i]] = f
		}
	}
	return found
}

// replace reports the error of the whole call in each result.
func replace(ctx context.Context, store storage.Store, swaps []claim.Swap) []storage.Found {
	found, err := store.Replace(ctx, swaps)
	if err != nil {
		found = make([]storage.Found, len(swaps))
		for i := range found {
			found[i].Err = err
		}
	}
	return found
}
