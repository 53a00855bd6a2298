package streams

import (
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/api/stream"
)

// nearFor is long, because a saturated server has few fast calls.
const nearFor = 5 * time.Minute

// storeDistance tracks whether the store commits quickly when it is not busy. One fast completion
// proves that. Claims prove nothing, because a duplicate only reads.
type storeDistance struct{ nearUntil atomic.Int64 }

// observe records a successful call, and reports whether the store is near.
func (d *storeDistance) observe(procedure string, began, ended time.Time) (near bool) {
	if ended.Sub(began) < stream.NearLatency && procedure == warifuv1connect.ClaimServiceBatchCompleteProcedure {
		d.nearUntil.Store(ended.Add(nearFor).Unix())
	}
	return ended.Unix() < d.nearUntil.Load()
}
