package quota

import (
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// A tenant has two rate limits, each a token bucket: one for requests, and one for the items in
// them, such as the claims of a batch.

// TakeRequest takes the token for one request. If there is none, it reports the exceeded limit. It
// does not allocate.
func (q *Quotas) TakeRequest(tenant claim.TenantID, l *Limits) Exceeded {
	e, now := q.entry(tenant), q.monotonic()
	e.mu.Lock()
	defer e.mu.Unlock()
	if l.Requests > 0 {
		limit := requestLimit(l)
		e.mu.requests.refill(now, limit)
		if e.mu.requests.take(1) == 0 {
			q.recordRejection(e, now)
			return Exceeded{What: Requests, Limit: l.Requests, RetryAfter: e.mu.requests.wait(1, limit)}
		}
	} else {
		e.mu.requests.rate = 0 // a limit set later starts with a full bucket
	}
	e.mu.rates.add(now, 1, 0)
	return Exceeded{}
}

// ChargeRequest counts a request against the tenant's rate limit, but never rejects it.
func (q *Quotas) ChargeRequest(tenant claim.TenantID, l *Limits) {
	e, now := q.entry(tenant), q.monotonic()
	e.mu.Lock()
	defer e.mu.Unlock()
	if l.Requests > 0 {
		limit := requestLimit(l)
		e.mu.requests.refill(now, limit)
		e.mu.requests.charge(1, limit)
	} else {
		e.mu.requests.rate = 0
	}
	e.mu.rates.add(now, 1, 0)
}

// TakeItems admits as many of a batch's items as the rate limit allows. Callers process that many
// items from the start of the batch, and reject the rest with the returned retry delay. It does not
// allocate.
func (q *Quotas) TakeItems(tenant claim.TenantID, l *Limits, want int) (admitted int, after time.Duration) {
	if want <= 0 {
		return 0, 0
	}
	e, now := q.entry(tenant), q.monotonic()
	e.mu.Lock()
	defer e.mu.Unlock()
	return q.takeItems(e, now, l, int64(want))
}

// TakeClaims is like TakeItems, but under the same lock it also compares the tenant's usage with
// its other quotas, such as stored bytes and live leases. It does not allocate.
func (q *Quotas) TakeClaims(tenant claim.TenantID, l *Limits, want int) (admitted int, after time.Duration, at Standing) {
	e, now := q.entry(tenant), q.monotonic()
	e.mu.Lock()
	defer e.mu.Unlock()
	admitted, after = q.takeItems(e, now, l, int64(want))
	return admitted, after, q.standing(e, now, l, int64(admitted))
}

// takeItems is TakeItems with the lock of e held.
func (q *Quotas) takeItems(e *entry, now time.Duration, l *Limits, want int64) (admitted int, after time.Duration) {
	if l.Items <= 0 {
		e.mu.items.rate = 0
		e.mu.rates.add(now, 0, want)
		return int(want), 0
	}
	limit := itemLimit(l)
	e.mu.items.refill(now, limit)
	got := e.mu.items.take(want)
	if got < want {
		q.recordRejection(e, now)
	}
	e.mu.rates.add(now, 0, got)
	return int(got), e.mu.items.wait(want-got, limit)
}

// ItemsExceeded returns the error for items that TakeItems did not admit.
func ItemsExceeded(l *Limits, after time.Duration) Exceeded {
	return Exceeded{What: Items, Limit: l.Items, RetryAfter: after}
}

// ChargeItems counts n items against the tenant's rate limit, but never rejects them.
func (q *Quotas) ChargeItems(tenant claim.TenantID, l *Limits, n int) {
	if n <= 0 {
		return
	}
	e, now := q.entry(tenant), q.monotonic()
	e.mu.Lock()
	defer e.mu.Unlock()
	if l.Items > 0 {
		limit := itemLimit(l)
		e.mu.items.refill(now, limit)
		e.mu.items.charge(int64(n), limit)
	} else {
		e.mu.items.rate = 0
	}
	e.mu.rates.add(now, 0, int64(n))
}

const (
	// RateWindow is the period over which reported rates are averaged.
	RateWindow = time.Minute
	rateSlot   = 10 * time.Second
	rateSlots  = int64(RateWindow/rateSlot) + 1 // the extra one is the current, partial time slot
)

// rates counts admitted requests and items in a ring of time slots.
type rates struct {
	slot  int64 // the current slot's number
	slots [rateSlots]struct{ requests, items int64 }
}

// rotate advances to now and clears the slots that it reuses.
func (r *rates) rotate(now time.Duration) {
	slot := int64(now / rateSlot)
	if slot <= r.slot {
		return // callers read the clock before locking, so the given time may be slightly old
	}
	for i := max(r.slot+1, slot-rateSlots+1); i <= slot; i++ {
		r.slots[i%rateSlots] = struct{ requests, items int64 }{}
	}
	r.slot = slot
}

func (r *rates) add(now time.Duration, requests, items int64) {
	r.rotate(now)
	slot := &r.slots[r.slot%rateSlots]
	slot.requests += requests
	slot.items += items
}

// perSecond averages over the complete slots.
func (r *rates) perSecond(now time.Duration) (requests, items float64) {
	r.rotate(now)
	for i := range r.slots {
		if int64(i) == r.slot%rateSlots {
			continue
		}
		requests += float64(r.slots[i].requests)
		items += float64(r.slots[i].items)
	}
	return requests / RateWindow.Seconds(), items / RateWindow.Seconds()
}
