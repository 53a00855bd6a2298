package quota

import (
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// Delta is a change in a tenant's usage. Live counts unexpired leases, and is negative when leases
// end.
type Delta struct{ Live, Keys, Bytes, InDoubt int64 }

// Note counts a usage change that a background job or an operator made. The change has no expiry
// time, so its keys and bytes stay counted until the next audit, the periodic recount of the
// tenant's records.
func (q *Quotas) Note(tenant claim.TenantID, d Delta) {
	e, now := q.entry(tenant), q.monotonic()
	e.mu.Lock()
	defer e.mu.Unlock()
	u := &e.mu.unfinished
	if d.Live > 0 {
		u.grant(now, now+claim.LeaseDefault, d.Live)
	} else {
		u.end(now, -d.Live)
	}
	u.doubts += d.InDoubt
	if d.InDoubt < 0 {
		u.resolved = now
	}
	if d.Keys != 0 || d.Bytes != 0 {
		e.mu.counters.note(now, q.storeTime(0), others, claim.Never, Counts{Keys: d.Keys, Bytes: d.Bytes})
	}
}

// NoteClaim counts the usage that a granted claim adds. It rarely allocates. A resent claim gets
// its original grant back with part of the lease used up, so NoteClaim skips a grant whose lease is
// shorter than requested. A claim that completes its event in the same call has no lease to
// compare. Resending it counts the usage twice, until the record expires or the next audit runs.
func (q *Quotas) NoteClaim(tenant claim.TenantID, r *claim.Request, a *claim.Answer) {
	q.claims.Add(1)
	if a.Decision != claim.Granted || !a.Recorded && a.Lease < r.Lease {
		return
	}
	var n Counts
	if a.Takeover == claim.NoTakeover {
		n.Keys, n.Bytes = 1, codec.RecordBytes(&claim.Record{Key: r.Key, Digests: r.Digests}, 0)
	}
	if a.Recorded {
		n.Completed, n.Bytes = 1, n.Bytes+completionBytes(r.Record)
	}
	e, now := q.entry(tenant), q.monotonic()
	e.mu.Lock()
	defer e.mu.Unlock()
	if n != (Counts{}) {
		e.mu.counters.note(now, q.storeTime(0), r.Key.Consumer, a.ExpiresAt, n)
	}
	if !a.Recorded {
		e.mu.unfinished.grant(now, now+a.Lease, 1)
	}
}

// NoteTransition updates usage after a successful completion or release. A resent request counts
// twice until the record expires or the next audit. NoteTransition rarely allocates.
func (q *Quotas) NoteTransition(tenant claim.TenantID, t *claim.Transition, r *claim.Reply) {
	if r.Status != claim.OK || t.Kind == claim.Extend {
		return
	}
	e, now := q.entry(tenant), q.monotonic()
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.unfinished.end(now, 1)
	if t.Kind == claim.Complete {
		e.mu.counters.note(now, q.storeTime(0), t.Key.Consumer, r.ExpiresAt, Counts{Completed: 1, Bytes: completionBytes(t.Completion)})
	}
}

// completionBytes returns the bytes that a completion adds to a record.
func completionBytes(c *claim.Completion) int64 {
	if c == nil {
		return 0
	}
	return codec.RecordBytes(&claim.Record{Completion: c}, int64(len(c.Body))) - codec.RecordBytes(&claim.Record{}, 0)
}
