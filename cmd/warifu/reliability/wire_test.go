package reliability_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// This file sends operations through the generated client, and reduces the responses to replies that
// the model of the contract can check.

// opKind is a kind of call, or leaseExpiry, which tests cause by advancing the clock.
type opKind uint8

const (
	claimCall  opKind = iota
	recordCall        // a claim that also stores its result
	completeCall
	extendCall
	releaseCall
	lookupCall
	leaseExpiry
)

var kindNames = [...]string{"claim", "record", "complete", "extend", "release", "lookup", "lease expiry"}

func (k opKind) String() string { return kindNames[k] }

// op is one request about one key.
type op struct {
	kind            opKind
	consumer, event string
	attempt         string
	fence           int64
	body            string // of a completion or record
	called          int64  // when it was sent, for the model
}

func (o op) String() string {
	return fmt.Sprintf("%s %s/%s attempt=%.8s fence=%d body=%s", o.kind, o.consumer, o.event, o.attempt, o.fence, abbreviate(o.body))
}

// Verdicts that are not part of the API.
const (
	unknown    = "unknown"     // no response, or one with an unknown outcome
	notApplied = "not applied" // the server reports that the request changed nothing
)

// reply holds the parts of a response that the contract specifies.
type reply struct {
	verdict  string // decision, status, state of a lookup, ATTEMPT_ENDED, or one of the above
	state    string // complete, extend, release: the state after the call
	attempt  string
	takeover string // why the previous attempt lost the key
	number   uint32 // of the attempt
	fence    int64
	recorded bool   // the claim also stored its result
	own      bool   // the duplicate's result is from the caller's own attempt
	body     string // shortened
}

// shortMax is how much of a body is compared and printed as it is.
const shortMax = 48

// abbreviate replaces a long body with its length and hash, for comparisons and messages.
func abbreviate(body string) string {
	if len(body) <= shortMax {
		return body
	}
	return fmt.Sprintf("%d bytes %x", len(body), sha256.Sum256([]byte(body)))
}

// requestLease is the lease of every op. No test runs that long.
var requestLease = durationpb.New(leaseLength)

func (o op) claim() *warifuv1.ClaimRequest {
	m := &warifuv1.ClaimRequest{Consumer: o.consumer, EventId: o.event, AttemptId: o.attempt, Lease: requestLease}
	if o.kind == recordCall {
		m.Record = completion(o.body)
	}
	return m
}

func (o op) complete() *warifuv1.CompleteRequest {
	return &warifuv1.CompleteRequest{
		Consumer: o.consumer, EventId: o.event, AttemptId: o.attempt, Fence: o.fence, Completion: completion(o.body),
	}
}

func (o op) extend() *warifuv1.ExtendItem {
	return &warifuv1.ExtendItem{Consumer: o.consumer, EventId: o.event, AttemptId: o.attempt, Fence: o.fence, Lease: requestLease}
}

func completion(body string) *warifuv1.Completion {
	return &warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: []byte(body), ContentType: "text/plain"}
}

// send makes one call. An error means a response that the contract does not allow.
func send(ctx context.Context, c claimClient, o op) (reply, error) {
	switch o.kind {
	case claimCall, recordCall:
		m, err := c.Claim(ctx, o.claim())
		if err != nil {
			return replyFromError(err)
		}
		return readClaim(o, m)
	case completeCall:
		m, err := c.Complete(ctx, o.complete())
		if err != nil {
			return replyFromError(err)
		}
		return readComplete(o, m)
	case extendCall:
		replies, err := sendBatch(ctx, c, []op{o})
		if err != nil {
			return reply{}, err
		}
		return replies[0], nil
	case releaseCall:
		m, err := c.Release(ctx, &warifuv1.ReleaseRequest{Consumer: o.consumer, EventId: o.event, AttemptId: o.attempt, Fence: o.fence})
		if err != nil {
			return replyFromError(err)
		}
		return statusReply(m.GetStatus(), m.GetState()), checkEcho(o, m)
	case lookupCall:
		m, err := c.Lookup(ctx, &warifuv1.LookupRequest{Consumer: o.consumer, EventId: o.event})
		if err != nil {
			return replyFromError(err)
		}
		return readLookup(o, m.GetRecord())
	case leaseExpiry:
	}
	return reply{}, fmt.Errorf("%v is not a call", o)
}

// sendBatch makes one call for operations of one kind, on different keys;
// claims and records may travel together.
func sendBatch(ctx context.Context, c claimClient, ops []op) ([]reply, error) {
	switch ops[0].kind {
	case claimCall, recordCall:
		return callBatch(ops, op.claim, func(items []*warifuv1.ClaimRequest) ([]*warifuv1.BatchClaimResult, error) {
			m, err := c.BatchClaim(ctx, &warifuv1.BatchClaimRequest{Items: items})
			return m.GetResults(), err
		}, (*warifuv1.BatchClaimResult).GetClaim, readClaim)
	case completeCall:
		return callBatch(ops, op.complete, func(items []*warifuv1.CompleteRequest) ([]*warifuv1.BatchCompleteResult, error) {
			m, err := c.BatchComplete(ctx, &warifuv1.BatchCompleteRequest{Items: items})
			return m.GetResults(), err
		}, (*warifuv1.BatchCompleteResult).GetComplete, readComplete)
	case extendCall:
		return callBatch(ops, op.extend, func(items []*warifuv1.ExtendItem) ([]*warifuv1.ExtendResult, error) {
			m, err := c.Extend(ctx, &warifuv1.ExtendRequest{Items: items})
			return m.GetResults(), err
		}, (*warifuv1.ExtendResult).GetExtend, readExtend)
	case releaseCall, lookupCall, leaseExpiry:
	}
	return nil, fmt.Errorf("%v cannot be batched", ops[0])
}

// callBatch sends an item for each op, and reads one reply for each.
func callBatch[I any, R interface{ GetError() *warifuv1.ItemError }, M any](
	ops []op, item func(op) I, call func([]I) ([]R, error), answer func(R) M, read func(op, M) (reply, error),
) ([]reply, error) {
	items := make([]I, len(ops))
	for i, o := range ops {
		items[i] = item(o)
	}
	replies := make([]reply, len(ops))
	results, err := call(items)
	if err != nil {
		whole, err := replyFromError(err)
		for i := range replies {
			replies[i] = whole
		}
		return replies, err
	}
	if len(results) != len(ops) {
		return nil, fmt.Errorf("got %d results for %d items", len(results), len(ops))
	}
	for i, r := range results {
		if e := r.GetError(); e != nil {
			replies[i], err = replyFromReason(e.GetInfo(), fmt.Errorf("item %d: %s: %s", i, e.GetCode(), e.GetMessage()))
		} else {
			replies[i], err = read(ops[i], answer(r))
		}
		if err != nil {
			return nil, err
		}
	}
	return replies, nil
}

func readClaim(o op, m *warifuv1.ClaimResponse) (reply, error) {
	g := m.GetGrant()
	r := reply{
		verdict: enumName(m.GetDecision(), "DECISION_"), own: m.GetOwnAttempt(), body: abbreviate(string(m.GetResult().GetResult())),
		attempt: g.GetAttemptId(), number: g.GetAttempt(), fence: g.GetFence(), recorded: g.GetRecorded(),
	}
	granted, duplicate := r.verdict == "GRANTED", r.verdict == "DUPLICATE"
	if granted {
		r.takeover = enumName(g.GetTakeover(), "TAKEOVER_")
	}
	switch {
	case granted != (g.GetFence() > 0):
		return r, fmt.Errorf("%v: want a fence exactly if the claim is granted: %v", o, m)
	case m.GetAccepted() != (duplicate || r.recorded) || m.Accepted == nil:
		return r, fmt.Errorf("%v: accepted does not match the decision: %v", o, m)
	}
	return r, checkEcho(o, m)
}

func readComplete(o op, m *warifuv1.CompleteResponse) (reply, error) {
	return statusReply(m.GetStatus(), m.GetState()), checkEcho(o, m)
}

func readExtend(o op, m *warifuv1.ExtendAnswer) (reply, error) {
	if m.GetConsumer() != o.consumer || m.GetEventId() != o.event {
		return reply{}, fmt.Errorf("%v: the answer is about another event: %v", o, m)
	}
	return statusReply(m.GetStatus(), m.GetState()), nil
}

func readLookup(o op, m *warifuv1.ClaimRecord) (reply, error) {
	if m.GetConsumer() != o.consumer || m.GetEventId() != o.event {
		return reply{}, fmt.Errorf("%v: the answer is about another event: %v", o, m)
	}
	r := reply{
		verdict: enumName(m.GetState(), "STATE_"), attempt: m.GetAttemptId(), number: m.GetAttempt(), fence: m.GetFence(),
		body: abbreviate(string(m.GetResult().GetResult())),
	}
	if r.verdict != "ABSENT" {
		r.takeover = enumName(m.GetTakeover(), "TAKEOVER_")
	}
	return r, nil
}

func statusReply(status warifuv1.Status, state warifuv1.State) reply {
	return reply{verdict: enumName(status, "STATUS_"), state: enumName(state, "STATE_")}
}

// enumName returns an enum value's name without its prefix.
func enumName(value fmt.Stringer, prefix string) string {
	return strings.TrimPrefix(value.String(), prefix)
}

// checkEcho checks that a response names the request's event and protocol version 1.
func checkEcho(o op, m interface {
	GetConsumer() string
	GetEventId() string
	GetProtocolVersion() uint32
},
) error {
	if m.GetConsumer() != o.consumer || m.GetEventId() != o.event || m.GetProtocolVersion() != 1 {
		return fmt.Errorf("%v: the answer is about another event or in another protocol: %v", o, m)
	}
	return nil
}

// replyFromError converts the error of a call.
func replyFromError(err error) (reply, error) {
	var wire *connect.Error
	if !errors.As(err, &wire) {
		return reply{}, fmt.Errorf("not a Connect error: %w", err)
	}
	for _, d := range wire.Details() {
		m, detailErr := connectproto.UnmarshalErrorDetail(d)
		if detailErr != nil {
			return reply{}, fmt.Errorf("error detail: %w", detailErr)
		}
		if info, ok := m.(*warifuv1.ErrorInfo); ok {
			return replyFromReason(info, err)
		}
	}
	// A server's error always has a reason, so this one came from the network.
	return reply{verdict: unknown}, nil
}

// replyFromReason converts an error that the server returned.
func replyFromReason(info *warifuv1.ErrorInfo, err error) (reply, error) {
	switch info.GetReason() {
	case warifuv1.Reason_REASON_ATTEMPT_ENDED:
		return reply{verdict: "ATTEMPT_ENDED"}, nil
	case warifuv1.Reason_REASON_STORE_UNAVAILABLE, warifuv1.Reason_REASON_OUTCOME_UNKNOWN, warifuv1.Reason_REASON_OVERLOADED,
		warifuv1.Reason_REASON_SHUTTING_DOWN, warifuv1.Reason_REASON_DEADLINE_EXCEEDED, warifuv1.Reason_REASON_CANCELED:
		if info.GetNotApplied() {
			return reply{verdict: notApplied}, nil
		}
		return reply{verdict: unknown}, nil
	default:
		return reply{}, fmt.Errorf("unexpected error from the server: %w", err)
	}
}
