package overviewsvc

import (
	"context"
	"time"

	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/claim"
)

// Limits on the recounts of one call.
const (
	recountsMax = 50 // the rows that the console shows at first
	recountTime = time.Second
)

// recount confirms a cached count of claims in doubt in the store, because an operator may have just
// resolved them on another server. It reports whether the cache was reloaded. If not, the cached
// count is still worth showing, also during a store outage.
func (s *Service) recount(ctx context.Context, id claim.TenantID, cached *quota.Usage) bool {
	return cached.InDoubt > 0 && ctx.Err() == nil && s.cfg.Quotas.Refresh(ctx, id) == nil
}
