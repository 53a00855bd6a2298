package server_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// If refusals counted as store failures, the few slow ones would be all that the limiter saw. It
// would fall to its minimum, and shed the duplicates that share those calls.
func TestFullDiskKeepsConcurrencyLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTestServer(t)
		before := metricValue(t, r, "warifu_rpc_slots")
		var calls atomic.Int64
		r.injectFaults(func(ctx context.Context, c storagetest.Call) storagetest.Fault {
			if time.Sleep(2 * time.Millisecond); calls.Add(1)%10 == 0 {
				time.Sleep(50 * time.Millisecond)
			}
			return failItem(storage.ErrFull)(ctx, c)
		})
		c := r.client("shop")
		for range 500 {
			res, err := c.BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{claimRequest("e", attemptA)}})
			if err != nil || res.GetResults()[0].GetError().GetInfo().GetReason() != warifuv1.Reason_REASON_STORE_FULL {
				t.Fatalf("got %v, %v; want STORE_FULL", res, err)
			}
		}
		if after := metricValue(t, r, "warifu_rpc_slots"); after < before {
			t.Errorf("the limit fell from %v to %v", before, after)
		}
	})
}
