package deliveries

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// An event's repeated deliveries are counted in memory, and flushed to the store in batches. A
// delta is the unflushed count for one event and decision. Deltas have two classes: routine ones
// (DUPLICATE and IN_PROGRESS) and problems (all others, such as MISMATCH or a takeover).

// Limits on the buffered deltas, applied separately to each class. A tenant can always buffer
// bufferReserved deltas, even if other tenants have used up bufferMax.
const (
	bufferReserved  = 64
	bufferTenantMax = 2000
	bufferMax       = 20_000
)

const (
	tooOldKeepMin = 24 * time.Hour
	tooOldKeepMax = 30 * 24 * time.Hour
)

// buffer holds the deltas until they are flushed.
type buffer struct {
	mu      sync.Mutex
	tenants map[claim.TenantID]*tenantBuffer
	size    [classes]int // number of deltas in all queues and batches
	turns   int64
}

type tenantBuffer struct {
	queues       [classes][]*delta   // oldest first
	open         map[deltaKey]*delta // the queued deltas that later claims are added to
	droppedUntil claim.Time
	batch        *batch // dequeued, but not yet confirmed as stored
	turn         int64  // buffer.turns at the tenant's latest flush; the lowest is flushed first
}

type deltaKey struct {
	eventKey
	decision claim.Decision
	fence    claim.Fence
}

func (d *delta) bufferKey() deltaKey { return deltaKey{d.key(), d.Decision, d.fence} }

// batch holds the deltas of one write. They do not change between tries, so a retry can skip a
// batch that was already stored.
type batch struct {
	tenant       claim.TenantID
	deltas       []*delta
	droppedUntil claim.Time
	// revision is 0 until a write of this batch has an unknown outcome. It then holds the revision
	// of the tenant's stored counts in that write, so that a retry can check whether it succeeded.
	revision int64
}

// expiry returns the time until which later claims may be added to a delta, which must not mix the
// claims of two successive records. It is the record's expiry if the decision reports one, and
// otherwise a short time (callMax) from now. A TOO_OLD claim has no record, so its delta lasts for
// the consumer's retention, within fixed bounds.
func expiry(r *claim.Request, a *claim.Answer, now claim.Time) claim.Time {
	switch {
	case a.Decision == claim.TooOld:
		return now.Add(min(max(r.Policy.Retention, tooOldKeepMin), tooOldKeepMax))
	case reportsExpiry(a.Decision):
		return a.ExpiresAt
	}
	return now.Add(callMax)
}

func (b *buffer) add(r *claim.Request, a *claim.Answer, now claim.Time) {
	key := deltaKey{eventKey: eventKey{r.Key.EventID, r.Key.Consumer}, decision: a.Decision}
	if a.Decision == claim.Granted {
		key.fence = a.Fence
	}
	expires := expiry(r, a, now)

	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.tenants[r.Key.Tenant]
	if t == nil {
		t = &tenantBuffer{open: map[deltaKey]*delta{}, turn: b.turns}
		b.tenants[r.Key.Tenant] = t
	}
	d := t.open[key]
	if d != nil && a.Decision == claim.Granted {
		return // the client resent a claim whose takeover is already counted
	}
	// After d.expires, the event may have a new record, so the claim starts a new delta.
	if d == nil || (now >= d.expires && expires != d.expires) {
		c := classOf(a.Decision)
		if n := len(t.queues[c]); n >= bufferTenantMax || (n >= bufferReserved && b.size[c] >= bufferMax) {
			// The buffer is full. Note the time, so that readers know that counts are missing.
			t.droppedUntil = max(t.droppedUntil, now)
			return
		}
		d = &delta{
			Entry:   Entry{Consumer: strings.Clone(key.consumer), Decision: a.Decision, First: now},
			eventID: strings.Clone(key.eventID), fence: key.fence, expires: expires,
		}
		t.open[d.bufferKey()] = d
		t.queues[c] = append(t.queues[c], d)
		b.size[c]++
	}
	d.Count++
	if r.Observed {
		d.Observed++
	}
	d.First = min(d.First, now)
	if now < d.Last {
		return
	}
	d.Last, d.EventTime = now, r.EventTime
	if d.Caller.KeyID != r.Caller.KeyID || d.Caller.Worker != r.Caller.Worker {
		d.Caller.KeyID, d.Caller.Worker = strings.Clone(r.Caller.KeyID), strings.Clone(r.Caller.Worker)
	}
	d.Caller.TraceID = r.Caller.TraceID
	if a.Decision == claim.TooOld {
		d.expires = expires
	}
}

// take returns one batch for each of the tenants that have waited longest for a flush. The batches
// share a budget of flushDeltasMax deltas. Later calls return the same batch for a tenant until
// buffer.done is called for it.
func (b *buffer) take() []*batch {
	b.mu.Lock()
	defer b.mu.Unlock()
	ids := make([]claim.TenantID, 0, len(b.tenants))
	for id := range b.tenants {
		ids = append(ids, id)
	}
	slices.SortFunc(ids, func(x, y claim.TenantID) int { return cmp.Compare(b.tenants[x].turn, b.tenants[y].turn) })
	ids = ids[:min(len(ids), flushTenantsMax)]
	// Short queues go first, so that longer queues can use the budget that they leave.
	slices.SortFunc(ids, func(x, y claim.TenantID) int { return cmp.Compare(b.tenants[x].queued(), b.tenants[y].queued()) })
	batches, left := make([]*batch, len(ids)), flushDeltasMax
	b.turns++
	for i, id := range ids {
		t := b.tenants[id]
		if t.batch == nil {
			t.batch = t.dequeue(id, min(batchEventsMax, left/(len(ids)-i)))
			left -= len(t.batch.deltas)
		}
		batches[i], t.turn = t.batch, b.turns
	}
	return batches
}

func (t *tenantBuffer) queued() int { return len(t.queues[problem]) + len(t.queues[routine]) }

// dequeue moves up to n deltas from the queues to a batch, problems first.
func (t *tenantBuffer) dequeue(id claim.TenantID, n int) *batch {
	out := &batch{tenant: id, droppedUntil: t.droppedUntil}
	t.droppedUntil = 0
	for c, queue := range t.queues {
		taken := min(len(queue), n-len(out.deltas))
		out.deltas = append(out.deltas, queue[:taken]...)
		t.queues[c] = slices.Delete(queue, 0, taken)
	}
	for _, d := range out.deltas {
		if t.open[d.bufferKey()] == d {
			delete(t.open, d.bufferKey())
		}
	}
	return out
}

// done releases a batch that was stored or discarded.
func (b *buffer) done(x *batch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, d := range x.deltas {
		b.size[classOf(d.Decision)]--
	}
	t := b.tenants[x.tenant]
	t.batch = nil
	if t.queued() == 0 && t.droppedUntil == 0 {
		delete(b.tenants, x.tenant)
	}
}

func (b *buffer) empty() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.tenants) == 0
}
