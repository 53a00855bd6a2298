package wire

import (
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// RecordMessage converts a record to its API message, in its state at the given time. An expired
// record is reported as absent, even if it has not been swept yet.
func RecordMessage(rec *claim.Record, now claim.Time) *warifuv1.ClaimRecord {
	if rec.State == claim.Absent || rec.Expired(now) {
		return &warifuv1.ClaimRecord{State: warifuv1.State_STATE_ABSENT}
	}
	state, description := rec.Effective(now), rec.Description()
	out := &warifuv1.ClaimRecord{
		Consumer: rec.Key.Consumer, EventId: rec.Key.EventID,
		State: Enum(states[:], state), AttemptId: AttemptText(rec.AttemptID), Attempt: rec.Attempt,
		Fence: int64(rec.Fence), Takeover: Enum(takeovers[:], rec.Takeover),
		ClaimedAt: timestamp(rec.ClaimedAt), GrantedAt: timestamp(rec.GrantedAt),
		OnLeaseLoss: onLeaseLoss(rec.Policy.Hold), Operation: description.Operation, Reference: description.Reference,
	}
	for i := range rec.Digests {
		out.DigestSchemes = append(out.DigestSchemes, rec.Digests[i].Scheme)
	}
	if state == claim.InProgress {
		out.LeaseUntil = timestamp(rec.LeaseUntil)
	}
	if state != claim.InDoubt { // in-doubt records never expire
		out.ExpiresAt = timestamp(rec.ExpiresAt)
	}
	if rec.EventTime != 0 {
		out.EventTime = timestamp(rec.EventTime)
	}
	if rec.HoldsBack() {
		standing := rec.Standing(now)
		standing.Note = nil // only the holder of a grant reads it
		out.Progress = progressOf(&standing)
	}
	out.Failed = state == claim.InProgress && rec.Failed()
	if len(rec.StepResults) > 0 {
		out.Steps = stepsOf(rec.StepsWithResults())
	} else { // they are finished with, or were not loaded
		out.Steps = stepsOf(claim.DecodeSteps(rec.Steps))
	}
	if rec.Completion != nil {
		out.Result = (&StoredReply{}).Fill(rec.Completion, rec.EndedAt)
	}
	return out
}

// RecordWithoutResult is like RecordMessage, but strips the stored result down to its outcome and
// completion time, and leaves out the results of steps.
func RecordWithoutResult(rec *claim.Record, now claim.Time) *warifuv1.ClaimRecord {
	out := RecordMessage(rec, now)
	for _, step := range out.GetSteps() {
		step.Result = nil
	}
	if r := out.GetResult(); r != nil {
		out.Result = &warifuv1.StoredResult{Outcome: r.GetOutcome(), CompletedAt: r.GetCompletedAt()}
	}
	return out
}

// PolicyMessage converts a consumer's policy.
func PolicyMessage(c *tenant.Consumer) *warifuv1.Policy {
	p := &warifuv1.Policy{
		OnLeaseLoss: onLeaseLoss(c.Policy.Hold), OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED,
		RedeliveryWindow: durationpb.New(c.Policy.Window), Retention: durationpb.New(c.Policy.Retention),
		LeaseDefault: durationpb.New(c.LeaseDefault), LeaseMax: durationpb.New(c.LeaseMax),
		HoldMax: durationpb.New(c.Policy.HoldMax), AttemptsMax: c.Policy.AttemptsMax,
		ResultBytesMax: uint32(c.Policy.ResultBytesMax), //nolint:gosec // never negative
		DigestRequired: c.DigestRequired, AcceptNoCommonScheme: c.AcceptNoCommonScheme,
		Sliding: c.Sliding, OnTooOld: warifuv1.OnTooOld_ON_TOO_OLD_REFUSE, EventTimeRequired: c.EventTimeRequired,
	}
	if c.GrantTooOld {
		p.OnTooOld = warifuv1.OnTooOld_ON_TOO_OLD_GRANT
	}
	if c.OnUnavailable == tenant.FailOpen {
		p.OnUnavailable = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN
	}
	return p
}
