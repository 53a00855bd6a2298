package warifu

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/batch"
	"github.com/warifu/warifu/sdk/go/internal/retry"
	"github.com/warifu/warifu/sdk/go/internal/transport"
)

type (
	claimCall    = batch.Call[claimItem, *warifuv1.BatchClaimResult]
	completeCall = batch.Call[completeItem, *warifuv1.BatchCompleteResult]
	extendCall   = batch.Call[extendItem, *warifuv1.ExtendResult]
	saveCall     = batch.Call[warifuv1.SaveItem, *warifuv1.SaveResult]
)

// requester makes the server's calls in terms of the public types. It joins the packages transport,
// retry and batch, and knows nothing of failure policies or earlier attempts.
type requester struct {
	conn      *transport.Conn
	retrier   *retry.Retrier
	claims    *batch.Batcher[claimItem, *warifuv1.BatchClaimResult]
	completes *batch.Batcher[completeItem, *warifuv1.BatchCompleteResult]
	extends   *batch.Batcher[extendItem, *warifuv1.ExtendResult]
	saves     *batch.Batcher[warifuv1.SaveItem, *warifuv1.SaveResult]
	// shortExtends has its own senders, so that short leases do not wait for requests that are not hedged.
	shortExtends *batch.Batcher[extendItem, *warifuv1.ExtendResult]
	hedgeDelay   time.Duration
	background   *sync.WaitGroup
}

func newRequester(cfg *config, callers func() int64, background *sync.WaitGroup, onResponse func()) (*requester, error) {
	conn, err := transport.New(&transport.Config{
		URL: cfg.url, APIKey: cfg.apiKey, KeyFile: cfg.keyFile, HTTP: cfg.http, Transport: cfg.transport,
		Timeout: cfg.timeout, Senders: cfg.batching.Senders, Trace: cfg.tracer != nil, Logger: cfg.logger, OnResponse: onResponse,
	})
	if err != nil {
		return nil, err
	}
	r := &requester{conn: conn, retrier: retry.New(retry.Policy(cfg.retry), conn, cfg.logger), hedgeDelay: cfg.hedgeDelay, background: background}
	batching := &batch.Config{
		Conn: conn, Retrier: r.retrier, ItemsMax: cfg.batching.ItemsMax, Senders: cfg.batching.Senders, Adaptive: cfg.adaptiveSenders,
		Callers: callers, Background: background, Tracer: cfg.tracer,
		EndSpan: func(s trace.Span, f *transport.Failure) { span{s}.endCall(errorOf(f)) },
	}
	r.claims = batch.New(batching, opClaim, r.sendClaims)
	r.completes = batch.New(batching, opComplete, r.sendCompletes)
	r.extends = batch.New(batching, opExtend, r.sendExtends)
	r.saves = batch.New(batching, opSave, r.sendSaves)
	r.shortExtends = batch.New(batching, opExtend, r.sendShortExtends)
	if conn.Streams != nil && cfg.adaptiveSenders {
		batch.ShareLane(r.claims, r.completes)
	}
	return r, nil
}

// claim sends a claim with retries. One that may wait for another attempt to finish is sent alone,
// and all others are batched.
func (r *requester) claim(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, result *Claim) (err *Error) {
	if s.wait != 0 {
		*result, err = r.claimUnbatched(ctx, e, s, record)
		return err
	}
	call := r.newClaimCall(e, &s, record)
	if failure := r.claims.Do(ctx, call); failure != nil {
		return errorOf(failure)
	}
	*result, err = readClaim(&call.Item.request, call.Reply.GetClaim(), call.SentAt)
	result.resent = call.Resent
	call.Item.reset()
	r.claims.Put(call)
	return err
}

func (r *requester) newClaimCall(e *Event, s *claimSettings, record *warifuv1.Completion) *claimCall {
	call := r.claims.Get()
	call.Item.fill(e, s, record)
	call.Bytes = sizeOfClaim(e, s, record)
	return call
}

func (r *requester) sendClaims(ctx context.Context, calls []*claimCall) ([]*warifuv1.BatchClaimResult, error) {
	items := make([]*warifuv1.ClaimRequest, len(calls))
	for i, call := range calls {
		items[i] = &call.Item.request
	}
	ctx = transport.WithReplyBuffers(ctx, calls, func(c *claimCall) transport.ReplyBuffer[*warifuv1.BatchClaimResult] { return &c.Item.buffer })
	reply, err := r.conn.RPC.BatchClaim(ctx, &warifuv1.BatchClaimRequest{Items: items})
	return reply.GetResults(), err
}

// claimUnbatched sends one claim in its own request. A claim can ask the server to wait for another
// attempt to finish, and in a batch that wait would delay all the other claims.
//
// After an error, the server may still have granted the claim. A caller that then gives up must
// abandon the attempt.
func (r *requester) claimUnbatched(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion) (Claim, *Error) {
	var (
		item   claimItem
		reply  *warifuv1.ClaimResponse
		sentAt time.Time
		tries  int
	)
	item.fill(e, &s, record)
	failure := r.retrier.Unbatched(ctx, opClaim, s.wait, func(ctx context.Context) (err error) {
		sentAt = time.Now()
		tries++
		reply, err = r.conn.RPC.Claim(ctx, &item.request)
		return err
	})
	if failure != nil {
		return Claim{}, errorOf(failure)
	}
	result, err := readClaim(&item.request, reply, sentAt)
	result.resent = tries > 1
	return result, err
}

type completeResult struct {
	omitted   Omission  // why the body was left out
	expiresAt time.Time // on the store's clock
}

func (r *requester) complete(ctx context.Context, g *Grant, done *preparedCompletion, omitBody bool) (completeResult, *Error) {
	if err := checkGrant(opComplete, g); err != nil {
		return completeResult{}, err
	}
	if err := checkCompletion(opComplete, done.ContentType, done.Metadata); err != nil {
		return completeResult{}, err
	}
	call := r.completes.Get()
	call.Item.fill(g, done, omitBody)
	call.Bytes = sizeOfGrant(g) + sizeOfCompletion(&call.Item.completion)
	if failure := r.completes.Do(ctx, call); failure != nil {
		return completeResult{}, errorOf(failure)
	}
	reply := call.Reply.GetComplete()
	result := completeResult{Omission(call.Item.completion.GetResultOmitted()), timeOf(reply.GetExpiresAt())} //nolint:gosec // a small enum
	err := readComplete(g, reply)
	call.Item.reset()
	r.completes.Put(call)
	return result, err
}

func (r *requester) sendCompletes(ctx context.Context, calls []*completeCall) ([]*warifuv1.BatchCompleteResult, error) {
	items := make([]*warifuv1.CompleteRequest, len(calls))
	for i, call := range calls {
		items[i] = &call.Item.request
	}
	ctx = transport.WithReplyBuffers(ctx, calls, func(c *completeCall) transport.ReplyBuffer[*warifuv1.BatchCompleteResult] { return &c.Item.buffer })
	reply, err := r.conn.RPC.BatchComplete(ctx, &warifuv1.BatchCompleteRequest{Items: items})
	return reply.GetResults(), err
}

var errProtocol = errors.New("unsupported protocol version")

func (r *requester) release(ctx context.Context, g *Grant) *Error {
	var reply *warifuv1.ReleaseResponse
	request := &warifuv1.ReleaseRequest{Consumer: g.Consumer, EventId: g.EventID, AttemptId: g.AttemptID, Fence: g.Fence}
	failure := r.retrier.Unbatched(ctx, opRelease, 0, func(ctx context.Context) (err error) {
		reply, err = r.conn.RPC.Release(ctx, request)
		return err
	})
	if failure != nil {
		return errorOf(failure)
	}
	return readRelease(g, reply)
}

func (r *requester) lookup(ctx context.Context, consumer, eventID string) (Record, *Error) {
	var reply *warifuv1.LookupResponse
	request := &warifuv1.LookupRequest{Consumer: consumer, EventId: eventID}
	read := func(ctx context.Context, _ int) (*warifuv1.LookupResponse, error) {
		return r.conn.RPC.Lookup(ctx, request)
	}
	allow := func(n int) bool { return n == 1 && r.retrier.Budget.Spend(opLookup, "") }
	failure := r.retrier.Unbatched(ctx, opLookup, 0, func(ctx context.Context) (err error) {
		reply, err = retry.Hedge(ctx, retry.Hedging{Delay: r.hedgeDelay, Allow: allow, Background: r.background}, read)
		return err
	})
	if failure != nil {
		return Record{}, errorOf(failure)
	}
	return readLookup(consumer, eventID, reply)
}

// reconcile makes one try. Without an error, there is one result for each item.
func (r *requester) reconcile(ctx context.Context, items []*warifuv1.ReconcileItem) ([]*warifuv1.ReconcileResult, *Error) {
	ctx, cancel := context.WithTimeout(ctx, r.conn.Timeout)
	defer cancel()
	reply, err := r.conn.RPC.Reconcile(ctx, &warifuv1.ReconcileRequest{Items: items})
	switch {
	case err != nil:
		return nil, fromRPCError(opReconcile, err)
	case reply.GetProtocolVersion() != protocolVersion:
		return nil, invalidResponse(opReconcile, errProtocol.Error())
	case len(reply.GetResults()) != len(items):
		return nil, invalidResponse(opReconcile, "the response has the wrong number of results")
	}
	return reply.GetResults(), nil
}
