package quota

import (
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// pressureWindow is how long after a refusal for a rate its tenant is looked at early.
// Then its next call goes all the way again: that is refused in sight of the log,
// once or so for each tenant and pressMax.
const pressureWindow = time.Second

// recordRejection notes that a rate refuses a tenant now.
func (q *Quotas) recordRejection(e *entry, now time.Duration) {
	at := int64(max(now, 1)) // 0 is never
	e.rejectedAt.Store(at)
	q.rejectedAt.Store(at)
}

// Pressed reports whether a rate has refused somebody within the last second.
// While it has not, nobody needs to Peek, and that costs one load.
func (q *Quotas) Pressed() bool {
	return q.rejectedAt.Load() != 0 && q.isRecent(q.rejectedAt.Load(), q.monotonic())
}

func (q *Quotas) isRecent(at int64, now time.Duration) bool {
	return at != 0 && now-time.Duration(at) < pressureWindow
}

// Peek says whether a call would be refused for a rate, and charges nothing. one
// says that the call is about exactly one item, which then has to be there too.
// It only looks at tenants that a rate has refused within the last second: the
// zero Exceeded promises nothing. It does not allocate.
func (q *Quotas) Peek(tenant claim.TenantID, l *Limits, one bool) Exceeded {
	e, now := q.entry(tenant), q.monotonic()
	if !q.isRecent(e.rejectedAt.Load(), now) {
		return Exceeded{}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if after := e.mu.requests.waitForOne(now, l.Requests, requestLimit(l)); after > 0 {
		return Exceeded{What: Requests, Limit: l.Requests, RetryAfter: after}
	}
	if !one {
		return Exceeded{}
	}
	if after := e.mu.items.waitForOne(now, l.Items, itemLimit(l)); after > 0 {
		return ItemsExceeded(l, after)
	}
	return Exceeded{}
}

// waitForOne is how long it takes until one token is there; 0: there is one, or
// nothing is limited.
func (b *bucket) waitForOne(now time.Duration, limit int64, s bucketLimit) time.Duration {
	if limit <= 0 {
		return 0
	}
	b.refill(now, s)
	return b.wait(1, s)
}
