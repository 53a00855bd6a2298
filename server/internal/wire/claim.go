package wire

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

const (
	limitRepeatedScheme = "unique within the claim"
	limitDigestRequired = "set, because this consumer requires a digest"
	limitRecoverFence   = "the fencing token of the attempt in doubt"
	limitRecoveredSteps = "set only with recover_fence, and without record"
	limitEventTime      = "a valid time after 1970-01-01T00:00:00Z"
	limitTimeRequired   = "set, because this consumer requires an event time"
)

// checkClaim validates one claim, writes it to r, and returns how long the client is willing to
// wait for another attempt to finish. digests is a preallocated buffer that the whole batch shares.
func (v *Validator) checkClaim(m *warifuv1.ClaimRequest, r *claim.Request, digests *[]claim.Digest) (wait time.Duration, f *fault.Fault) {
	if r.Key, f = v.Key(m.GetConsumer(), m.GetEventId()); f != nil {
		return 0, f
	}
	c := v.consumer
	r.Basis = v.basis
	r.Policy, r.AcceptNoCommonScheme, r.Sliding, r.InsertBefore = policyFor(r.Key.EventID, c.Policy), c.AcceptNoCommonScheme, c.Sliding, claim.Never
	if f = v.sourceWindow(m.GetRedeliveryWindow(), &r.Policy); f != nil {
		return 0, f
	}
	if f = v.claimAttempt(m.GetAttemptId(), r); f != nil {
		return 0, f
	}
	if f = v.caller(m, &r.Caller); f != nil {
		return 0, f
	}
	r.Description = claim.Description{Operation: m.GetHistoryOperation(), Reference: m.GetHistoryReference()} // repaired when it is stored
	if r.Recover = claim.Fence(m.GetRecoverFence()); r.Recover < 0 {
		return 0, fault.Invalid("recover_fence", limitRecoverFence)
	}
	if steps := m.GetRecoveredSteps(); len(steps) > 0 {
		if r.Recover == 0 || m.GetRecord() != nil {
			return 0, fault.Invalid("recovered_steps", limitRecoveredSteps)
		}
		if r.Lookups, f = v.stepChange(steps, claim.ByLookup, "recovered_steps"); f != nil {
			return 0, f
		}
	}
	r.Observed, r.HasAlternative = m.GetObserved(), m.GetHasAlternative()
	r.Gate = v.gate(m.GetGate())
	closed := m.GetOnUnavailable() == warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED || r.Recover != 0
	if closed && c.OnUnavailable == tenant.FailOpen {
		v.markFailClosed(r.Attempt)
	}
	if f = v.digests(m.GetDigests(), r, digests); f != nil {
		return 0, f
	}
	if r.Lease, f = v.lease(m.GetLease()); f != nil {
		return 0, f
	}
	if r.Lease > c.LeaseMax {
		return 0, fault.Invalid("lease", fmt.Sprintf("at most %s, the maximum lease of this consumer", window.Text(c.LeaseMax)))
	}
	if f = v.eventTime(m.GetEventTime(), r); f != nil {
		return 0, f
	}
	if c.RestoreClockBehind {
		r.InsertBefore, r.Restored = 0, claim.Never
	}
	if m.GetRecord() != nil {
		if r.Record, f = v.Completion(m.GetRecord(), "record"); f != nil {
			return 0, f
		}
	}
	if m.GetWait() != nil {
		var ok bool
		if wait, ok = ParseDuration(m.GetWait()); !ok || wait < 0 || wait > claim.WaitMax {
			return 0, fault.Invalid("wait", limitWait)
		}
	}
	return wait, nil
}

// claimAttempt parses the attempt ID, or generates a missing one. Under HOLD the client must supply
// the ID. A client that does not know it cannot recover its grant after a lost response, so the
// lease would expire and leave the event in doubt.
func (v *Validator) claimAttempt(text string, r *claim.Request) *fault.Fault {
	if text == "" {
		if v.consumer.Policy.Hold {
			return fault.Invalid("attempt_id", limitAttemptRequired)
		}
		r.Attempt = newAttempt()
		return nil
	}
	var ok bool
	if r.Attempt, ok = parseAttempt(text); !ok {
		return fault.Invalid("attempt_id", limitAttempt)
	}
	return nil
}

func (v *Validator) digests(ms []*warifuv1.Digest, r *claim.Request, slab *[]claim.Digest) *fault.Fault {
	if len(ms) == 0 {
		if v.consumer.DigestRequired {
			return fault.Invalid("digests", limitDigestRequired)
		}
		return nil
	}
	if len(ms) > claim.DigestsMax {
		return fault.Invalid("digests", limitDigests)
	}
	begin := len(*slab)
	for i, m := range ms {
		if f := checkDigest(m, (*slab)[begin:]); f != nil {
			return f.Within(fmt.Sprintf("digests[%d]", i))
		}
		*slab = append(*slab, claim.Digest{Scheme: m.GetScheme(), Value: m.GetValue()})
	}
	r.Digests = (*slab)[begin:len(*slab):len(*slab)]
	return nil
}

func checkDigest(m *warifuv1.Digest, before []claim.Digest) *fault.Fault {
	scheme := m.GetScheme()
	if scheme == "" || !plainText(scheme, claim.SchemeCharsMax) {
		return fault.Invalid("scheme", limitScheme)
	}
	if n := len(m.GetValue()); n == 0 || n > claim.DigestBytesMax {
		return fault.Invalid("value", limitDigestBytes)
	}
	for i := range before {
		if before[i].Scheme == scheme {
			return fault.Invalid("scheme", limitRepeatedScheme)
		}
	}
	return nil
}

// eventTime validates the event time and sets r.InsertBefore, the deadline for creating the event's
// record. After that deadline, a missing record may simply have expired, so the claim gets TOO_OLD.
// An event time at the Unix epoch is rejected, because it usually means an uninitialized field.
func (v *Validator) eventTime(ts *timestamppb.Timestamp, r *claim.Request) *fault.Fault {
	if ts == nil {
		if v.consumer.EventTimeRequired {
			return fault.Invalid("event_time", limitTimeRequired)
		}
		if c := v.consumer; c.RestoreOpen { // the event may predate the restore, so create no record until an operator accepts the loss
			r.InsertBefore, r.Restored, r.Provisional = 0, c.History.Restored, c.RestoreProvisional
		}
		return nil
	}
	created := claim.FromTime(ts.AsTime())
	if ts.CheckValid() != nil || created <= 0 {
		return fault.Invalid("event_time", limitEventTime)
	}
	if v.inFuture(created, v.consumer.Skew) {
		return v.futureFault("event_time", fmt.Sprintf("at most %s in the future", window.Text(v.consumer.Skew)))
	}
	r.EventTime = created
	if c := v.consumer; c.History.MayBeLost(created, c.RestoreSkew) && (c.RestoreProvisional || !c.GrantTooOld) {
		r.InsertBefore, r.Restored, r.Provisional = 0, c.History.Restored, c.RestoreProvisional
	} else {
		r.InsertBefore = InsertBeforeUnmarked(c, created)
	}
	return nil
}

// InsertBeforeUnmarked returns the time from which an event would be too old even without a restore mark.
func InsertBeforeUnmarked(c *tenant.Consumer, eventTime claim.Time) claim.Time {
	if c.GrantTooOld {
		return claim.Never
	}
	return withoutRestore(c.History).InsertBefore(eventTime, c.Skew)
}

func withoutRestore(h claim.History) claim.History {
	h.Restored = 0
	return h
}

// inFuture reports whether t is more than skew ahead of both this server's clock and the store's.
func (v *Validator) inFuture(t claim.Time, skew time.Duration) bool {
	return t > v.Now.Add(skew) && (v.StoreTime == nil || t > v.StoreTime.LastTime().Latest().Add(skew))
}

// futureFault returns the error for a time in the future. If the store's clock has jumped, the time
// may be correct, so the error is retryable. A validation error would make clients dead-letter the
// event.
func (v *Validator) futureFault(field, limit string) *fault.Fault {
	if v.StoreTime != nil && v.StoreTime.LastTime().Suspect() {
		return fault.New(warifuv1.Reason_REASON_CLOCK_SUSPECT, field+" seems to be in the future, but the store's clock is not trusted; retry later")
	}
	return fault.Invalid(field, limit)
}
