package warifu

import (
	"bytes"
	"context"
	"crypto/sha256"
	"slices"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/inprocess"
)

const (
	fakeLease     = 30 * time.Second
	fakeRetention = 48 * time.Hour
)

// fakeServer is a small in-memory claim server, with hooks to inject faults. It implements only
// the parts of the protocol that the SDK depends on. Package warifutest tests the real server.
type fakeServer struct {
	warifuv1connect.UnimplementedClaimServiceHandler

	// beforeRPC runs before an RPC is applied. If it returns an error, nothing is applied.
	beforeRPC func(ctx context.Context, rpc string) error
	// afterRPC runs after an RPC is applied. If it returns an error, the reply is lost.
	afterRPC func(rpc string) error
	// failItem can fail one item of a claim or completion batch.
	failItem func(eventID string) *warifuv1.ItemError
	// failReconcileItem can fail one item of a Reconcile request.
	failReconcileItem func(*warifuv1.ReconcileItem) *warifuv1.ItemError
	// editReply changes a reply before it is sent.
	editReply func(proto.Message)
	// getPolicy handles GetPolicy, which clients call in the background. The hooks above do not
	// apply to it. By default, every consumer fails closed, and an expired lease can be taken over.
	getPolicy func(ctx context.Context, consumer string) (*warifuv1.GetPolicyResponse, error)

	mu struct {
		sync.Mutex
		records        map[string]*fakeRecord
		fence          int64
		rpcs           map[string]int            // by method
		batchSizes     []int                     // size of each BatchClaim request
		attempts       map[string][]string       // attempt IDs by event, one for each claim received
		failClosed     map[string]bool           // events whose last claim specified FAIL_CLOSED
		runs           []*warifuv1.ReconcileItem // the Reconcile items that were applied
		reconcileSizes []int                     // size of each Reconcile request that was applied
		extends        int                       // Extend items that were applied
	}
}

type fakeRecord struct {
	state      warifuv1.State
	attempt    string
	count      uint32 // attempts so far
	fence      int64
	leaseUntil time.Time
	hold       bool // an expired lease puts the event in doubt, and allows no takeover
	digest     []byte
	completion *warifuv1.Completion
}

func newClientAndFake(t *testing.T, opts ...Option) (*Client, *fakeServer) {
	t.Helper()
	return newClientAndWrappedFake(t, func(f *fakeServer) warifuv1connect.ClaimServiceHandler { return f }, opts...)
}

// newClientAndWrappedFake connects a client to the handler that wrap builds around a new fake.
func newClientAndWrappedFake(t *testing.T, wrap func(*fakeServer) warifuv1connect.ClaimServiceHandler, opts ...Option) (*Client, *fakeServer) {
	t.Helper()
	c, f := newUnclosedClientAndFake(t, wrap, opts...)
	t.Cleanup(func() {
		f.endOutage() // Close delivers pending completions
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c, f
}

// newUnclosedClientAndFake leaves closing the client to the test.
func newUnclosedClientAndFake(t *testing.T, wrap func(*fakeServer) warifuv1connect.ClaimServiceHandler, opts ...Option) (*Client, *fakeServer) {
	t.Helper()
	f := &fakeServer{}
	f.mu.records, f.mu.rpcs, f.mu.attempts = map[string]*fakeRecord{}, map[string]int{}, map[string][]string{}
	server := connect.NewServer()
	warifuv1connect.RegisterClaimServiceHandler(server, wrap(f))
	c, err := New("", append([]Option{WithTransport(inprocess.New(server))}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	return c, f
}

// setBeforeRPC sets the beforeRPC hook, and is safe while calls are in flight.
func (f *fakeServer) setBeforeRPC(before func(context.Context, string) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.beforeRPC = before
}

// record returns a copy or nil, because a background renewal can change the record at any time.
func (f *fakeServer) record(id string) *fakeRecord {
	f.mu.Lock()
	defer f.mu.Unlock()
	if rec := f.mu.records[id]; rec != nil {
		return new(*rec)
	}
	return nil
}

func (f *fakeServer) editRecord(id string, edit func(*fakeRecord)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	edit(f.mu.records[id])
}

func (f *fakeServer) rpcCount(method string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.rpcs[method]
}

func (f *fakeServer) attemptIDs(id string) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.attempts[id]
}

// serve counts an RPC and applies it, with the fault hooks around it.
func serve[T proto.Message](ctx context.Context, f *fakeServer, rpc string, apply func() T) (T, error) {
	var none T
	f.mu.Lock()
	f.mu.rpcs[rpc]++
	before, after, edit := f.beforeRPC, f.afterRPC, f.editReply
	f.mu.Unlock()
	if before != nil {
		if err := before(ctx, rpc); err != nil {
			return none, err
		}
	}
	f.mu.Lock()
	reply := apply()
	f.mu.Unlock()
	if after != nil {
		if err := after(rpc); err != nil {
			return none, err
		}
	}
	if edit != nil {
		edit(reply)
	}
	return reply, nil
}

func (f *fakeServer) Claim(ctx context.Context, r *warifuv1.ClaimRequest) (*warifuv1.ClaimResponse, error) {
	return serve(ctx, f, "Claim", func() *warifuv1.ClaimResponse { return f.claim(r) })
}

func (f *fakeServer) BatchClaim(ctx context.Context, r *warifuv1.BatchClaimRequest) (*warifuv1.BatchClaimResponse, error) {
	return serve(ctx, f, "BatchClaim", func() *warifuv1.BatchClaimResponse {
		f.mu.batchSizes = append(f.mu.batchSizes, len(r.GetItems()))
		out := &warifuv1.BatchClaimResponse{}
		for _, item := range r.GetItems() {
			if f.failItem != nil {
				if fault := f.failItem(item.GetEventId()); fault != nil {
					f.mu.attempts[item.GetEventId()] = append(f.mu.attempts[item.GetEventId()], item.GetAttemptId())
					out.Results = append(out.Results, &warifuv1.BatchClaimResult{Result: &warifuv1.BatchClaimResult_Error{Error: fault}})
					continue
				}
			}
			out.Results = append(out.Results, &warifuv1.BatchClaimResult{Result: &warifuv1.BatchClaimResult_Claim{Claim: f.claim(item)}})
		}
		return out
	})
}

func (f *fakeServer) claim(r *warifuv1.ClaimRequest) *warifuv1.ClaimResponse {
	id := r.GetEventId()
	f.mu.attempts[id] = append(f.mu.attempts[id], r.GetAttemptId())
	if f.mu.failClosed == nil {
		f.mu.failClosed = map[string]bool{}
	}
	f.mu.failClosed[id] = r.GetOnUnavailable() == serverClosed
	out := &warifuv1.ClaimResponse{
		Consumer: r.GetConsumer(), EventId: id, Accepted: new(bool), ProtocolVersion: 1,
		ExpiresAt: timestamppb.New(time.Now().Add(fakeRetention)),
	}
	rec := f.mu.records[id]
	if rec == nil {
		rec = &fakeRecord{state: warifuv1.State_STATE_RELEASED, digest: firstDigest(r)}
		f.mu.records[id] = rec
	}
	lapsed := rec.state == warifuv1.State_STATE_IN_PROGRESS && !time.Now().Before(rec.leaseUntil)
	switch {
	case !bytes.Equal(rec.digest, firstDigest(r)):
		out.Decision = warifuv1.Decision_DECISION_MISMATCH
	case rec.state == warifuv1.State_STATE_COMPLETED:
		*out.Accepted, out.OwnAttempt = true, rec.attempt == r.GetAttemptId()
		out.Decision = warifuv1.Decision_DECISION_DUPLICATE
		out.Result = &warifuv1.StoredResult{
			Outcome: rec.completion.GetOutcome(), Result: rec.completion.GetResult(), ContentType: rec.completion.GetContentType(),
			Metadata: rec.completion.GetMetadata(), ResultOmitted: rec.completion.GetResultOmitted(), CompletedAt: timestamppb.Now(),
		}
	case lapsed && rec.hold:
		out.Decision = warifuv1.Decision_DECISION_IN_DOUBT
	case rec.state == warifuv1.State_STATE_IN_PROGRESS && !lapsed && rec.attempt != r.GetAttemptId():
		out.Decision = warifuv1.Decision_DECISION_IN_PROGRESS
		out.RetryAfter = durationpb.New(time.Until(rec.leaseUntil))
	default:
		f.grant(rec, r, out, lapsed)
	}
	return out
}

func (f *fakeServer) grant(rec *fakeRecord, r *warifuv1.ClaimRequest, out *warifuv1.ClaimResponse, lapsed bool) {
	lease := fakeLease
	if r.GetLease() != nil {
		lease = r.GetLease().AsDuration()
	}
	takeover := warifuv1.Takeover_TAKEOVER_UNSPECIFIED
	if rec.state != warifuv1.State_STATE_IN_PROGRESS || rec.attempt != r.GetAttemptId() {
		if rec.count > 0 {
			takeover = warifuv1.Takeover_TAKEOVER_RELEASED
			if lapsed {
				takeover = warifuv1.Takeover_TAKEOVER_LEASE_LAPSED
			}
		}
		f.mu.fence++
		rec.fence, rec.attempt, rec.leaseUntil = f.mu.fence, r.GetAttemptId(), time.Now().Add(lease)
		rec.state, rec.count = warifuv1.State_STATE_IN_PROGRESS, rec.count+1
	}
	out.Decision = warifuv1.Decision_DECISION_GRANTED
	out.Grant = &warifuv1.Grant{
		Fence: rec.fence, Attempt: rec.count, AttemptId: rec.attempt, Takeover: takeover,
		LeaseRemaining: durationpb.New(time.Until(rec.leaseUntil)),
	}
	if r.GetRecord() != nil {
		rec.state, rec.completion = warifuv1.State_STATE_COMPLETED, r.GetRecord()
		out.Grant.Recorded, *out.Accepted = true, true
	}
}

func (f *fakeServer) BatchComplete(ctx context.Context, r *warifuv1.BatchCompleteRequest) (*warifuv1.BatchCompleteResponse, error) {
	return serve(ctx, f, "BatchComplete", func() *warifuv1.BatchCompleteResponse {
		out := &warifuv1.BatchCompleteResponse{}
		for _, item := range r.GetItems() {
			if fault := f.refuse(item); fault != nil {
				out.Results = append(out.Results, &warifuv1.BatchCompleteResult{Result: &warifuv1.BatchCompleteResult_Error{Error: fault}})
				continue
			}
			out.Results = append(out.Results, &warifuv1.BatchCompleteResult{Result: &warifuv1.BatchCompleteResult_Complete{Complete: f.complete(item)}})
		}
		return out
	})
}

const fakeResultMax = 256 << 10

// refuse returns the error of a completion that failItem fails, or whose result is too large.
func (f *fakeServer) refuse(r *warifuv1.CompleteRequest) *warifuv1.ItemError {
	if f.failItem != nil {
		if fault := f.failItem(r.GetEventId()); fault != nil {
			return fault
		}
	}
	if len(r.GetCompletion().GetResult()) > fakeResultMax {
		return &warifuv1.ItemError{Code: "invalid_argument", Info: &warifuv1.ErrorInfo{
			Reason: warifuv1.Reason_REASON_INVALID_FIELD, Field: "items[0].completion.result", Limit: "262144 bytes", NotApplied: true,
		}}
	}
	return nil
}

func (f *fakeServer) complete(r *warifuv1.CompleteRequest) *warifuv1.CompleteResponse {
	out := &warifuv1.CompleteResponse{
		Consumer: r.GetConsumer(), EventId: r.GetEventId(), Accepted: new(bool), ProtocolVersion: 1,
		ExpiresAt: timestamppb.New(time.Now().Add(fakeRetention)),
	}
	rec := f.mu.records[r.GetEventId()]
	switch {
	case rec == nil || rec.attempt != r.GetAttemptId() || rec.fence != r.GetFence():
		out.Status = warifuv1.Status_STATUS_STALE
	case rec.state == warifuv1.State_STATE_COMPLETED && !proto.Equal(rec.completion, r.GetCompletion()):
		out.Status = warifuv1.Status_STATUS_RESULT_CONFLICT
	default:
		rec.state, rec.completion = warifuv1.State_STATE_COMPLETED, proto.CloneOf(r.GetCompletion())
		out.Status, *out.Accepted = warifuv1.Status_STATUS_OK, true
	}
	out.State = rec.stateOf()
	return out
}

func (f *fakeServer) Extend(ctx context.Context, r *warifuv1.ExtendRequest) (*warifuv1.ExtendResponse, error) {
	return serve(ctx, f, "Extend", func() *warifuv1.ExtendResponse {
		out := &warifuv1.ExtendResponse{ProtocolVersion: 1}
		for _, item := range r.GetItems() {
			f.mu.extends++
			out.Results = append(out.Results, &warifuv1.ExtendResult{Result: &warifuv1.ExtendResult_Extend{Extend: f.extend(item)}})
		}
		return out
	})
}

func (f *fakeServer) extend(r *warifuv1.ExtendItem) *warifuv1.ExtendAnswer {
	out := &warifuv1.ExtendAnswer{Consumer: r.GetConsumer(), EventId: r.GetEventId(), Status: warifuv1.Status_STATUS_STALE}
	rec := f.mu.records[r.GetEventId()]
	out.State = rec.stateOf()
	if rec == nil || rec.fence != r.GetFence() || rec.state != warifuv1.State_STATE_IN_PROGRESS || !time.Now().Before(rec.leaseUntil) {
		return out
	}
	lease := fakeLease
	if r.GetLease() != nil {
		lease = r.GetLease().AsDuration()
	}
	if until := time.Now().Add(lease); until.After(rec.leaseUntil) {
		rec.leaseUntil = until
	}
	out.Status, out.LeaseRemaining = warifuv1.Status_STATUS_OK, durationpb.New(time.Until(rec.leaseUntil))
	return out
}

func (f *fakeServer) Release(ctx context.Context, r *warifuv1.ReleaseRequest) (*warifuv1.ReleaseResponse, error) {
	return serve(ctx, f, "Release", func() *warifuv1.ReleaseResponse {
		out := &warifuv1.ReleaseResponse{Consumer: r.GetConsumer(), EventId: r.GetEventId(), ProtocolVersion: 1, Status: warifuv1.Status_STATUS_STALE}
		rec := f.mu.records[r.GetEventId()]
		if rec != nil && rec.fence == r.GetFence() && rec.state == warifuv1.State_STATE_IN_PROGRESS {
			rec.state, out.Status = warifuv1.State_STATE_RELEASED, warifuv1.Status_STATUS_OK
		}
		out.State = rec.stateOf()
		return out
	})
}

// Reconcile records the runs that a client made without a grant during an outage.
func (f *fakeServer) Reconcile(ctx context.Context, r *warifuv1.ReconcileRequest) (*warifuv1.ReconcileResponse, error) {
	return serve(ctx, f, "Reconcile", func() *warifuv1.ReconcileResponse {
		f.mu.reconcileSizes = append(f.mu.reconcileSizes, len(r.GetItems()))
		out := &warifuv1.ReconcileResponse{ProtocolVersion: 1}
		for _, item := range r.GetItems() {
			if item.GetEvidence() == warifuv1.Evidence_EVIDENCE_NOT_STARTED {
				out.Results = append(out.Results, &warifuv1.ReconcileResult{Result: &warifuv1.ReconcileResult_Reconcile{Reconcile: f.abandon(item)}})
				continue
			}
			if fault := f.refuseRun(item); fault != nil {
				out.Results = append(out.Results, &warifuv1.ReconcileResult{Result: &warifuv1.ReconcileResult_Error{Error: fault}})
				continue
			}
			out.Results = append(out.Results, &warifuv1.ReconcileResult{Result: &warifuv1.ReconcileResult_Reconcile{Reconcile: f.reconcile(item)}})
		}
		return out
	})
}

// abandon releases the event if the attempt holds it.
func (f *fakeServer) abandon(r *warifuv1.ReconcileItem) *warifuv1.ReconcileAnswer {
	rec := f.mu.records[r.GetEventId()]
	out := &warifuv1.ReconcileAnswer{Consumer: r.GetConsumer(), EventId: r.GetEventId(), Settlement: warifuv1.Settlement_SETTLEMENT_UNCHANGED}
	if rec != nil && rec.attempt == r.GetAttemptId() && rec.state == warifuv1.State_STATE_IN_PROGRESS {
		rec.state, out.Settlement = warifuv1.State_STATE_RELEASED, warifuv1.Settlement_SETTLEMENT_RELEASED
	}
	out.State = rec.stateOf()
	return out
}

func (f *fakeServer) refuseRun(r *warifuv1.ReconcileItem) *warifuv1.ItemError {
	if f.failReconcileItem == nil {
		return nil
	}
	return f.failReconcileItem(r)
}

// reconcile compares a run with the event's record. A conflict gets a finding, a report for operators.
func (f *fakeServer) reconcile(r *warifuv1.ReconcileItem) *warifuv1.ReconcileAnswer {
	f.mu.runs = append(f.mu.runs, proto.CloneOf(r))
	rec, ran := f.mu.records[r.GetEventId()], r.GetEvidence() == warifuv1.Evidence_EVIDENCE_RAN
	out := &warifuv1.ReconcileAnswer{Consumer: r.GetConsumer(), EventId: r.GetEventId(), AttemptId: r.GetAttemptId()}
	switch {
	case rec == nil && !ran:
		out.Settlement = warifuv1.Settlement_SETTLEMENT_UNKNOWN_RUN
	case rec == nil:
		out.Settlement = warifuv1.Settlement_SETTLEMENT_RECORDED
		rec = &fakeRecord{state: warifuv1.State_STATE_COMPLETED, attempt: r.GetAttemptId(), completion: r.GetCompletion()}
		if len(r.GetDigests()) > 0 {
			rec.digest = r.GetDigests()[0].GetValue()
		}
		f.mu.records[r.GetEventId()] = rec
	case rec.attempt == r.GetAttemptId() && rec.state == warifuv1.State_STATE_COMPLETED:
		out.Settlement = warifuv1.Settlement_SETTLEMENT_UNCHANGED
	case rec.attempt == r.GetAttemptId() && ran:
		out.Settlement = warifuv1.Settlement_SETTLEMENT_COMPLETED
		rec.state, rec.completion = warifuv1.State_STATE_COMPLETED, r.GetCompletion()
	case rec.state == warifuv1.State_STATE_COMPLETED:
		out.Settlement, out.FindingId = warifuv1.Settlement_SETTLEMENT_RAN_TWICE, "finding-1"
	default:
		out.Settlement, out.FindingId = warifuv1.Settlement_SETTLEMENT_MAY_RUN_TWICE, "finding-1"
	}
	out.State = rec.stateOf()
	return out
}

// reconciled returns the Reconcile items that the fake has applied, in order.
func (f *fakeServer) reconciled() []*warifuv1.ReconcileItem {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.mu.runs)
}

func (f *fakeServer) Lookup(ctx context.Context, r *warifuv1.LookupRequest) (*warifuv1.LookupResponse, error) {
	return serve(ctx, f, "Lookup", func() *warifuv1.LookupResponse {
		rec := f.mu.records[r.GetEventId()]
		out := &warifuv1.LookupResponse{ProtocolVersion: 1, Record: &warifuv1.ClaimRecord{
			Consumer: r.GetConsumer(), EventId: r.GetEventId(), State: rec.stateOf(),
		}}
		if rec != nil {
			out.Record.Fence, out.Record.AttemptId = rec.fence, rec.attempt
			if rec.completion != nil {
				out.Record.Result = &warifuv1.StoredResult{Outcome: rec.completion.GetOutcome(), Result: rec.completion.GetResult()}
			}
		}
		return out
	})
}

func (f *fakeServer) GetPolicy(ctx context.Context, r *warifuv1.GetPolicyRequest) (*warifuv1.GetPolicyResponse, error) {
	f.mu.Lock()
	f.mu.rpcs["GetPolicy"]++
	getPolicy := f.getPolicy
	f.mu.Unlock()
	if getPolicy == nil {
		return policyOf(r.GetConsumer(), "1", warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED), nil
	}
	return getPolicy(ctx, r.GetConsumer())
}

// fakeRefresh is the interval at which the fake has clients fetch a policy again.
const fakeRefresh = 20 * time.Second

func policyOf(consumer, version string, on warifuv1.OnUnavailable) *warifuv1.GetPolicyResponse {
	return &warifuv1.GetPolicyResponse{
		Consumer: consumer, Version: version, ProtocolVersion: 1, RefreshAfter: durationpb.New(fakeRefresh),
		Policy: &warifuv1.Policy{OnUnavailable: on, OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_REGRANT},
	}
}

func (r *fakeRecord) stateOf() warifuv1.State {
	if r == nil {
		return warifuv1.State_STATE_ABSENT
	}
	return r.state
}

// rpcError builds an error in the server's format.
func rpcError(t *testing.T, code connect.Code, info *warifuv1.ErrorInfo) error {
	t.Helper()
	detail, err := connectproto.NewErrorDetail(info)
	if err != nil {
		t.Fatal(err)
	}
	return connect.NewError(code, "told by the server").WithDetail(detail)
}

func storeUnavailableError(t *testing.T, notApplied bool) error {
	t.Helper()
	return rpcError(t, connect.CodeUnavailable, &warifuv1.ErrorInfo{
		Reason: warifuv1.Reason_REASON_STORE_UNAVAILABLE, NotApplied: notApplied, RequestId: "req-1",
	})
}

func event(id string) Event { return Event{Consumer: "billing", ID: id} }

func eventWithDigest(id, content string) Event {
	sum := sha256.Sum256([]byte(content))
	return Event{Consumer: "billing", ID: id, Digests: []Digest{{Scheme: "sha256/test.v1", Value: sum[:]}}}
}

func firstDigest(r *warifuv1.ClaimRequest) []byte {
	if len(r.GetDigests()) == 0 {
		return nil
	}
	return r.GetDigests()[0].GetValue()
}
