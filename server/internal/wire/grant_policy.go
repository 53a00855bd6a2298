package wire

import (
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// grants holds stored records for request validation. A consumer's policy can change after a grant,
// and requests for that grant remain valid under the old policy, which is in the record.
//
// Validation therefore takes up to two passes. The first collects the keys of the records that it
// needs. If there are any, the caller reads them in one store call and validates again.
type grants struct {
	wanted  []claim.Key
	holders []claim.Transition
	found   map[claim.Key]storage.Found // nil until read
}

// lookup returns the record of key. In the first pass, it only adds the key to g.wanted and returns
// an absent record.
func (g *grants) lookup(key claim.Key) storage.Found {
	if g.found == nil {
		g.wanted = append(g.wanted, key)
	}
	return g.found[key]
}

// WantedGrants returns the keys whose records validation needs. Pass the records
// to SetGrants, then validate again.
func (v *Validator) WantedGrants() []claim.Key { return v.grants.wanted }

// WaitingHolders returns an extension by zero for each completion that needs its record.
func (v *Validator) WaitingHolders() []claim.Transition { return v.grants.holders }

// SetGrants stores the result of reading WantedGrants, in the same order.
func (v *Validator) SetGrants(found []storage.Found, err error) {
	v.grants.found = make(map[claim.Key]storage.Found, len(v.grants.wanted))
	for i, key := range v.grants.wanted {
		if err != nil {
			v.grants.found[key] = storage.Found{Err: err}
		} else {
			v.grants.found[key] = found[i]
		}
	}
}

// resultLimit returns the size limit for a completion's result: the larger of the consumer's
// current limit and the one stored with the grant. It skips the record lookup if the result fits
// the current limit, or is too large for any policy.
func (v *Validator) resultLimit(t *claim.Transition, size int) (int32, *fault.Fault) {
	limit := v.consumer.Policy.ResultBytesMax
	if size <= int(limit) || size > claim.ResultBytesMax {
		return limit, nil
	}
	v.grants.holders = append(v.grants.holders, claim.Transition{Kind: claim.Extend, Key: t.Key, Attempt: t.Attempt, Fence: t.Fence})
	found := v.grants.lookup(t.Key)
	if found.Err != nil {
		return 0, apierr.ForRead(found.Err)
	}
	return max(limit, found.Record.Policy.ResultBytesMax), nil
}

// Claim validates a claim, writes it to r and returns how long it may wait. It appends the digests
// to a buffer shared by the batch. A resend of a live or completed grant is accepted even if it
// violates the current policy; see WantedGrants.
func (v *Validator) Claim(m *warifuv1.ClaimRequest, r *claim.Request, digests *[]claim.Digest) (time.Duration, *fault.Fault) {
	wait, rejected := v.checkClaim(m, r, digests)
	if rejected == nil || m.GetAttemptId() == "" {
		return wait, rejected
	}
	// The claim failed validation, but may be a resend of one that an earlier policy allowed. First
	// check it against the loosest possible policy: if it fails that too, it was never granted, and
	// there is no need to read its record.
	lenient := Validator{Tenant: v.Tenant, Principal: v.Principal, Now: v.Now, StoreTime: v.StoreTime, PostGrant: true, Unconfirmed: v.Unconfirmed}
	if _, f := lenient.Key(m.GetConsumer(), m.GetEventId()); f != nil {
		return 0, rejected
	}
	current, loosest := lenient.consumer, *lenient.consumer
	loosest.LeaseMax, loosest.Skew, loosest.Policy.ResultBytesMax = claim.LeaseMax, claim.SkewMax, claim.ResultBytesMax
	loosest.DigestRequired, loosest.EventTimeRequired = false, false
	lenient.consumer = &loosest
	if _, f := lenient.checkClaim(m, r, digests); f != nil {
		return 0, rejected
	}
	found := v.grants.lookup(r.Key)
	if !repeatsGrant(&found.Record, r, found.Now) {
		return 0, rejected
	}
	r.Policy, r.Lease = found.Record.Policy, min(r.Lease, current.LeaseMax)
	return 0, nil
}

// repeatsGrant reports whether r is a resend of the live or completed attempt in rec,
// with a result that fits the limit of that grant.
func repeatsGrant(rec *claim.Record, r *claim.Request, now claim.Time) bool {
	fits := r.Record == nil || len(r.Record.Body) <= int(rec.Policy.ResultBytesMax)
	return fits && rec.AttemptID == r.Attempt && (rec.Live(now) || rec.State == claim.Completed)
}
