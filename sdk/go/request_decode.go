package warifu

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// The functions in this file validate and convert responses. A response must match the request's
// event and protocol version and have all required fields. An unknown value never becomes a grant.

// echo has the fields that tie a response to its request.
type echo interface {
	GetConsumer() string
	GetEventId() string
	GetProtocolVersion() uint32
}

func checkEcho(op string, reply echo, consumer, eventID string) *Error {
	if err := checkVersion(op, reply.GetProtocolVersion()); err != nil {
		return err
	}
	if reply.GetConsumer() != consumer || reply.GetEventId() != eventID {
		return invalidResponse(op, "the response is for a different event")
	}
	return nil
}

func checkVersion(op string, version uint32) *Error {
	if version != protocolVersion {
		return invalidResponse(op, fmt.Sprintf("the response has protocol version %d, expected %d", version, protocolVersion))
	}
	return nil
}

func readClaim(request *warifuv1.ClaimRequest, r *warifuv1.ClaimResponse, sentAt time.Time) (Claim, *Error) {
	if err := checkEcho(opClaim, r, request.GetConsumer(), request.GetEventId()); err != nil {
		return Claim{}, err
	}
	if r.Accepted == nil {
		return Claim{}, invalidResponse(opClaim, "the response has no accepted field")
	}
	result := Claim{
		Accepted: r.GetAccepted(), OwnAttempt: r.GetOwnAttempt(),
		RetryAfter: r.GetRetryAfter().AsDuration(), ExpiresAt: timeOf(r.GetExpiresAt()), recordConsumer: strings.Clone(r.GetRecordConsumer()),
	}
	switch r.GetDecision() {
	case warifuv1.Decision_DECISION_GRANTED:
		grant, err := readGrant(request, r.GetGrant(), sentAt)
		if err != nil {
			return Claim{}, err
		}
		result.Decision, result.Grant = Granted, grant
		if result.steps, err = readSteps(r.GetSteps()); err != nil {
			return Claim{}, err
		}
		if request.GetGate() != nil {
			result.progress = readProgress(r.GetProgress())
		}
	case warifuv1.Decision_DECISION_DUPLICATE:
		stored, err := readStored(opClaim, r.GetResult())
		if err != nil {
			return Claim{}, err
		}
		result.Decision, result.Stored = Duplicate, stored
	case warifuv1.Decision_DECISION_IN_PROGRESS:
		result.Decision = InProgress
	case warifuv1.Decision_DECISION_DEFERRED:
		if request.GetGate() == nil || r.GetProgress() == nil {
			return Claim{}, invalidResponse(opClaim, "a deferral needs a gate and progress")
		}
		result.Decision, result.progress = InProgress, readProgress(r.GetProgress())
	case warifuv1.Decision_DECISION_MISMATCH:
		result.Decision = Mismatch
	case warifuv1.Decision_DECISION_IN_DOUBT:
		result.Decision, result.doubt = InDoubt, readDoubt(request, r.GetDoubt())
		var err *Error
		if result.steps, err = readSteps(r.GetSteps()); err != nil {
			return Claim{}, err
		}
	case warifuv1.Decision_DECISION_TOO_OLD:
		result.Decision = TooOld
	case warifuv1.Decision_DECISION_UNPROTECTED:
		result.Decision = Unprotected
	case warifuv1.Decision_DECISION_UNSPECIFIED:
		fallthrough
	default:
		return Claim{}, invalidResponse(opClaim, "unknown decision "+r.GetDecision().String())
	}
	return result, nil
}

func readDoubt(request *warifuv1.ClaimRequest, d *warifuv1.Doubt) *Doubt {
	if d.GetFence() <= 0 {
		return nil
	}
	return &Doubt{
		Consumer: request.GetConsumer(), EventID: request.GetEventId(), Attempt: d.GetAttempt(),
		fence: d.GetFence(), age: d.GetAge().AsDuration(),
	}
}

func readGrant(request *warifuv1.ClaimRequest, g *warifuv1.Grant, sentAt time.Time) (Grant, *Error) {
	switch {
	case g.GetFence() <= 0:
		return Grant{}, invalidResponse(opClaim, "the grant has no fencing token")
	case g.GetAttemptId() != request.GetAttemptId():
		return Grant{}, invalidResponse(opClaim, "the grant is for a different attempt")
	case g.GetRecorded() != (request.GetRecord() != nil):
		return Grant{}, invalidResponse(opClaim, "the grant's recorded field does not match the request")
	}
	grant := Grant{
		Consumer: request.GetConsumer(), EventID: request.GetEventId(), AttemptID: request.GetAttemptId(),
		Fence: g.GetFence(), Attempt: g.GetAttempt(), Takeover: Takeover(g.GetTakeover()), Recorded: g.GetRecorded(), //nolint:gosec // a small enum
	}
	if !grant.Recorded {
		grant.LeaseUntil = earliestGrantTime(g, sentAt).Add(g.GetLeaseRemaining().AsDuration())
	}
	return grant, nil
}

// earliestGrantTime returns a lower bound for the start of the lease: the time when the claim was
// sent, plus how long the server says that the claim waited. It is never in the future.
func earliestGrantTime(g *warifuv1.Grant, sentAt time.Time) time.Time {
	if g.GetWaited() == nil {
		return sentAt
	}
	return sentAt.Add(max(0, min(g.GetWaited().AsDuration(), time.Since(sentAt))))
}

func readStored(op string, r *warifuv1.StoredResult) (Stored, *Error) {
	s := Stored{ // decoded fields may share the batch response's buffer; clone them so that it can be freed
		Body: bytes.Clone(r.GetResult()), ContentType: strings.Clone(r.GetContentType()), Metadata: deepCopyMap(r.GetMetadata()),
		Omitted:     Omission(r.GetResultOmitted()), //nolint:gosec // a small enum
		CompletedAt: timeOf(r.GetCompletedAt()),
	}
	switch r.GetOutcome() {
	case warifuv1.Outcome_OUTCOME_SUCCEEDED:
		s.Outcome = Succeeded
	case warifuv1.Outcome_OUTCOME_REJECTED:
		s.Outcome = Rejected
	case warifuv1.Outcome_OUTCOME_UNSPECIFIED:
		fallthrough
	default:
		return Stored{}, invalidResponse(op, "unknown outcome "+r.GetOutcome().String())
	}
	return s, nil
}

func deepCopyMap(m map[string]string) map[string]string {
	if m == nil {
		return nil
	}
	clone := make(map[string]string, len(m))
	for name, value := range m {
		clone[strings.Clone(name)] = strings.Clone(value)
	}
	return clone
}

func readComplete(g *Grant, r *warifuv1.CompleteResponse) *Error {
	if err := checkEcho(opComplete, r, g.Consumer, g.EventID); err != nil {
		return err
	}
	if r.Accepted == nil {
		return invalidResponse(opComplete, "the response has no accepted field")
	}
	return readStatus(opComplete, r.GetStatus(), r.GetState())
}

func readExtend(g *Grant, r *warifuv1.ExtendAnswer, sentAt time.Time) *Error {
	if r.GetConsumer() != g.Consumer || r.GetEventId() != g.EventID {
		return invalidResponse(opExtend, "the response is for a different event")
	}
	if err := readStatus(opExtend, r.GetStatus(), r.GetState()); err != nil {
		return err
	}
	if until := sentAt.Add(r.GetLeaseRemaining().AsDuration()); until.After(g.LeaseUntil) {
		g.LeaseUntil = until
	}
	return nil
}

func readRelease(g *Grant, r *warifuv1.ReleaseResponse) *Error {
	if err := checkEcho(opRelease, r, g.Consumer, g.EventID); err != nil {
		return err
	}
	return readStatus(opRelease, r.GetStatus(), r.GetState())
}

func readStatus(op string, s warifuv1.Status, state warifuv1.State) *Error {
	var e *Error
	switch s {
	case warifuv1.Status_STATUS_OK:
		return nil
	case warifuv1.Status_STATUS_STALE:
		e = notAppliedError(op, ErrStale)
	case warifuv1.Status_STATUS_RESULT_CONFLICT:
		e = notAppliedError(op, ErrResultConflict)
	case warifuv1.Status_STATUS_UNSPECIFIED:
		fallthrough
	default:
		return invalidResponse(op, "unknown status "+s.String())
	}
	e.State = stateOf(state)
	return e
}

// stateOf maps states that this client does not know to StateUnknown.
func stateOf(s warifuv1.State) State {
	if s < 0 || int(s) >= len(stateNames) {
		return StateUnknown
	}
	return State(s)
}

func readLookup(consumer, eventID string, r *warifuv1.LookupResponse) (Record, *Error) {
	if err := checkVersion(opLookup, r.GetProtocolVersion()); err != nil {
		return Record{}, err
	}
	m := r.GetRecord()
	switch {
	case m.GetConsumer() != consumer || m.GetEventId() != eventID:
		return Record{}, invalidResponse(opLookup, "the response is for a different event")
	case m.GetState() == warifuv1.State_STATE_UNSPECIFIED:
		return Record{}, invalidResponse(opLookup, "the response has no state")
	case stateOf(m.GetState()) == StateUnknown:
		return Record{}, invalidResponse(opLookup, "unknown state "+m.GetState().String())
	}
	rec := Record{
		State: stateOf(m.GetState()), AttemptID: m.GetAttemptId(), Attempt: m.GetAttempt(), Fence: m.GetFence(),
		Takeover: Takeover(m.GetTakeover()), DigestSchemes: m.GetDigestSchemes(), //nolint:gosec // a small enum
		Description: Description{Operation: m.GetOperation(), Reference: m.GetReference()},
		ClaimedAt:   timeOf(m.GetClaimedAt()), GrantedAt: timeOf(m.GetGrantedAt()), LeaseUntil: timeOf(m.GetLeaseUntil()),
		ExpiresAt: timeOf(m.GetExpiresAt()), EventTime: timeOf(m.GetEventTime()),
		Hold: m.GetOnLeaseLoss() == warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD,
	}
	for _, s := range m.GetSteps() {
		rec.Steps = append(rec.Steps, StepRecord{
			Name: s.GetName(), SavedAt: timeOf(s.GetSavedAt()),
			Finished: s.GetStatus() == warifuv1.StepStatus_STEP_STATUS_FINISHED, Open: s.GetStatus() == warifuv1.StepStatus_STEP_STATUS_STARTED,
		})
	}
	if rec.State != StateCompleted {
		return rec, nil
	}
	var err *Error
	rec.Stored, err = readStored(opLookup, m.GetResult())
	return rec, err
}

func timeOf(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

// The default and bounds for the policy refresh interval that the server specifies.
const (
	refreshDefault = 30 * time.Second
	refreshMin     = time.Second
	refreshMax     = time.Hour
)

// readPolicy returns the policy and its refresh interval.
func readPolicy(consumer string, r *warifuv1.GetPolicyResponse) (Policy, time.Duration, *Error) {
	if err := checkVersion(opPolicy, r.GetProtocolVersion()); err != nil {
		return Policy{}, 0, err
	}
	switch {
	case r.GetConsumer() != consumer:
		return Policy{}, 0, invalidResponse(opPolicy, "the response is for a different consumer")
	case r.GetPolicy() == nil || r.GetVersion() == "":
		return Policy{}, 0, invalidResponse(opPolicy, "the response has no policy")
	}
	m := r.GetPolicy()
	p := Policy{
		Consumer: consumer, Version: r.GetVersion(), Declared: r.GetDeclared(),
		// Unknown enum values select the stricter behavior.
		OnUnavailable: FailClosed,
		Hold:          m.GetOnLeaseLoss() != warifuv1.OnLeaseLoss_ON_LEASE_LOSS_REGRANT,
		LeaseDefault:  m.GetLeaseDefault().AsDuration(), LeaseMax: m.GetLeaseMax().AsDuration(), HoldMax: m.GetHoldMax().AsDuration(),
		Window: m.GetRedeliveryWindow().AsDuration(), Retention: m.GetRetention().AsDuration(), AttemptsMax: m.GetAttemptsMax(),
		ResultBytesMax: int(m.GetResultBytesMax()), DigestRequired: m.GetDigestRequired(), AcceptNoCommonScheme: m.GetAcceptNoCommonScheme(),
		Labels: r.GetLabels(), WindowMax: r.GetRedeliveryWindowMax().AsDuration(),
	}
	if m.GetOnUnavailable() == warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN {
		p.OnUnavailable = FailOpen
	}
	after := refreshDefault
	if r.GetRefreshAfter() != nil {
		after = min(max(r.GetRefreshAfter().AsDuration(), refreshMin), refreshMax)
	}
	return p, after, nil
}
