package wire

import (
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage/claim"
)

const (
	// retryAfterMax caps the retry delay for IN_PROGRESS, since most attempts finish long before
	// their lease expires.
	retryAfterMax = 5 * time.Second
	// retryJitter is the largest fraction added to that delay.
	retryJitter = 0.2
	// doubtRetryAfter is the retry delay for IN_DOUBT. It is long because an operator must act.
	doubtRetryAfter = time.Minute
)

// ClaimReply holds a response and its grant in one allocation.
type ClaimReply struct {
	Response warifuv1.ClaimResponse
	grant    warifuv1.Grant
}

// Times builds the durations and timestamps of responses. It reuses the previous protobuf message
// when a value repeats, which is common among claims granted together.
type Times struct {
	lastDuration  *durationpb.Duration
	durationValue time.Duration
	expires       *timestamppb.Timestamp
	expiresValue  claim.Time

	first struct { // inline storage for the first value of each type
		lastDuration durationpb.Duration
		expires      timestamppb.Timestamp
	}
}

func (ts *Times) duration(d time.Duration) *durationpb.Duration {
	switch {
	case ts.lastDuration == nil:
		ts.lastDuration = &ts.first.lastDuration
	case ts.durationValue == d:
		return ts.lastDuration
	default:
		ts.lastDuration = &durationpb.Duration{}
	}
	ts.durationValue = d
	SetDuration(ts.lastDuration, d)
	return ts.lastDuration
}

func (ts *Times) timestamp(t claim.Time) *timestamppb.Timestamp {
	switch {
	case ts.expires == nil:
		ts.expires = &ts.first.expires
	case ts.expiresValue == t:
		return ts.expires
	default:
		ts.expires = &timestamppb.Timestamp{}
	}
	ts.expiresValue = t
	setTimestamp(ts.expires, t)
	return ts.expires
}

// The Accepted field of every response points to one of these, which saves an allocation.
var accepted, notAccepted = true, false

// Fill builds the response to message m, which was parsed as r and decided as a. The result
// callback supplies memory for the stored result, and is called only if there is one.
func (out *ClaimReply) Fill(m *warifuv1.ClaimRequest, r *claim.Request, a *claim.Answer, times *Times, result func() *StoredReply) {
	res := &out.Response
	res.Decision = Enum(decisions[:], a.Decision)
	res.Consumer, res.EventId = m.GetConsumer(), m.GetEventId()
	res.Accepted, res.ProtocolVersion = &notAccepted, ProtocolVersion
	if a.ExpiresAt != 0 && a.ExpiresAt != claim.Never {
		res.ExpiresAt = times.timestamp(a.ExpiresAt)
	}
	res.Progress, res.Steps = progressOf(a.Standing), stepsOf(a.Steps)
	if r.Key.Consumer != res.Consumer && (a.Decision == claim.Granted || a.Decision == claim.Doubtful) {
		res.RecordConsumer = r.Key.Consumer
	}
	switch a.Decision {
	case claim.Granted:
		out.fillGrant(m, r, a, times)
	case claim.Duplicate:
		res.Accepted, res.OwnAttempt = &accepted, a.OwnAttempt
		if a.Completion != nil {
			res.Result = result().Fill(a.Completion, a.EndedAt)
		}
	case claim.HeldByOther:
		res.RetryAfter = times.duration(jittered(min(a.RetryAfter, retryAfterMax)))
	case claim.Doubtful:
		res.RetryAfter = times.duration(doubtRetryAfter)
		if d := a.Doubt; d != nil {
			res.Doubt = &warifuv1.Doubt{Fence: int64(d.Fence), Attempt: d.Attempt, Age: durationpb.New(d.Age)}
		}
	case claim.Deferred:
		res.RetryAfter = res.Progress.GetDueIn()
	case claim.Mismatch, claim.TooOld, claim.Unprotected, claim.Undecided, claim.AttemptEnded:
	}
}

func (out *ClaimReply) fillGrant(m *warifuv1.ClaimRequest, r *claim.Request, a *claim.Answer, times *Times) {
	g := &out.grant
	g.Fence, g.Attempt, g.Takeover, g.Recorded = int64(a.Fence), a.Attempt, Enum(takeovers[:], a.Takeover), a.Recorded
	if g.AttemptId = m.GetAttemptId(); !canonicalAttempt(g.AttemptId) {
		g.AttemptId = AttemptText(r.Attempt)
	}
	if a.Recorded {
		out.Response.Accepted = &accepted
	} else {
		g.LeaseRemaining = times.duration(a.Lease)
	}
	out.Response.Grant = g
}

// SetWaited records in a grant how long the claim waited for another attempt. A client counts its
// lease from when it sent the claim, plus this time. Otherwise a 30 s lease granted after a 20 s
// wait would seem to have only 10 s left.
func (out *ClaimReply) SetWaited(d time.Duration) {
	if d > 0 && out.grant.LeaseRemaining != nil {
		out.grant.Waited = durationpb.New(d)
	}
}

// jittered spreads out retries. It never shortens d, so that clients do not retry too early.
func jittered(d time.Duration) time.Duration {
	later := time.Duration(rand.Float64() * retryJitter * float64(d))
	return (d + later + time.Millisecond - 1).Truncate(time.Millisecond)
}

// SetDuration writes d to out without allocating.
func SetDuration(out *durationpb.Duration, d time.Duration) {
	out.Seconds, out.Nanos = int64(d/time.Second), int32(d%time.Second)
}

// CompleteReply holds a response and its timestamp in one allocation.
type CompleteReply struct {
	Response warifuv1.CompleteResponse
	expires  timestamppb.Timestamp
}

// Fill builds the response for request m.
func (out *CompleteReply) Fill(m *warifuv1.CompleteRequest, r *claim.Reply) {
	res := &out.Response
	res.Status, res.State = Enum(statuses[:], r.Status), Enum(states[:], r.State)
	res.Consumer, res.EventId = m.GetConsumer(), m.GetEventId()
	// Accepted means that this attempt's completion is stored, so the client can stop retrying.
	res.Accepted, res.ProtocolVersion = &notAccepted, ProtocolVersion
	if r.Status == claim.OK {
		res.Accepted = &accepted
	}
	if r.ExpiresAt != 0 && r.ExpiresAt != claim.Never && r.State != claim.InDoubt {
		setTimestamp(&out.expires, r.ExpiresAt)
		res.ExpiresAt = &out.expires
	}
}

// timestamp converts t, and returns nil for claim.Never.
func timestamp(t claim.Time) *timestamppb.Timestamp {
	if t == claim.Never {
		return nil
	}
	ts := &timestamppb.Timestamp{}
	setTimestamp(ts, t)
	return ts
}

const microsPerSecond = 1_000_000

func setTimestamp(ts *timestamppb.Timestamp, t claim.Time) {
	seconds, micros := int64(t)/microsPerSecond, int64(t)%microsPerSecond
	if micros < 0 {
		seconds, micros = seconds-1, micros+microsPerSecond
	}
	ts.Seconds, ts.Nanos = seconds, int32(micros*1000)
}
