package streams

import (
	"slices"
	"sync/atomic"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/stream"
)

// nearFor is long, because a saturated server has few fast calls.
const nearFor = 5 * time.Minute

// storeDistance tracks whether the store commits quickly when it is not busy. One fast completion
// proves that. Claims prove nothing, because a duplicate only reads.
type storeDistance struct{ nearUntil atomic.Int64 }

// observe records a successful call, and reports whether the store is near.
func (d *storeDistance) observe(committed bool, began, ended time.Time) (near bool) {
	if committed && ended.Sub(began) < stream.NearLatency {
		d.nearUntil.Store(ended.Add(nearFor).Unix())
	}
	return ended.Unix() < d.nearUntil.Load()
}

// hasCompletion reports whether a response acknowledges a completion. A rejected one may not have
// reached the store.
func hasCompletion(response any) bool {
	batch, _ := response.(*warifuv1.BatchCompleteResponse)
	return slices.ContainsFunc(batch.GetResults(), func(r *warifuv1.BatchCompleteResult) bool { return r.GetComplete() != nil })
}
