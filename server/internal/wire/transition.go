package wire

import (
	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
)

// Owner validates the fields that identify a grant and writes them to t.
func (v *Validator) Owner(t *claim.Transition, consumer, eventID, attempt string, fence int64) (f *fault.Fault) {
	if t.Key, f = v.Key(consumer, eventID); f != nil {
		return f
	}
	var ok bool
	if t.Attempt, ok = parseAttempt(attempt); !ok {
		return fault.Invalid("attempt_id", limitAttempt)
	}
	if fence <= 0 {
		return fault.Invalid("fence", LimitFence)
	}
	t.Fence, t.Basis = claim.Fence(fence), v.basis
	return nil
}

// Complete validates a completion and writes it to t. A result over the consumer's size limit is
// still valid if it fits the limit that applied when the event was granted. To check that, the
// caller must read the records listed by [Validator.WantedGrants] and validate again.
func (v *Validator) Complete(m *warifuv1.CompleteRequest, t *claim.Transition) (f *fault.Fault) {
	t.Kind = claim.Complete
	if f = v.Owner(t, m.GetConsumer(), m.GetEventId(), m.GetAttemptId(), m.GetFence()); f != nil {
		return f
	}
	limit, f := v.resultLimit(t, len(m.GetCompletion().GetResult()))
	if f != nil {
		return f
	}
	t.Completion, f = completionWithin(limit, m.GetCompletion(), "completion")
	return f
}

// Extend validates a lease extension and writes it to t.
func (v *Validator) Extend(m *warifuv1.ExtendItem, t *claim.Transition) (f *fault.Fault) {
	t.Kind = claim.Extend
	if f = v.Owner(t, m.GetConsumer(), m.GetEventId(), m.GetAttemptId(), m.GetFence()); f != nil {
		return f
	}
	t.Lease, f = v.lease(m.GetLease())
	t.Lease = min(t.Lease, v.consumer.LeaseMax) // the maximum may have been lowered since the grant
	return f
}
