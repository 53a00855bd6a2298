package warifu

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/liveness"
	"github.com/warifu/warifu/sdk/go/internal/retry"
)

const (
	// A lease is short if less than this many timeouts remain of it.
	shortLeaseTimeouts = 3
	// renewalHedgeDelay does not grow, because hedges reach the frozen server too until the balancer
	// removes it, and little of the lease is left by then.
	renewalHedgeDelay = 500 * time.Millisecond
)

// isShortLease reports whether the lease could expire while requests to a frozen server time out.
func (r *requester) isShortLease(until time.Time) bool {
	left := time.Until(until)
	return left > 0 && left/shortLeaseTimeouts < r.conn.Timeout
}

// extend renews a lease, and updates g.LeaseUntil.
func (r *requester) extend(ctx context.Context, g *Grant, lease time.Duration) *Error {
	extends := r.extends
	if r.isShortLease(g.LeaseUntil) {
		extends = r.shortExtends
	}
	call := extends.Get()
	m := &call.Item.request
	m.Consumer, m.EventId, m.AttemptId, m.Fence, m.Lease = g.Consumer, g.EventID, g.AttemptID, g.Fence, nil
	if lease != 0 {
		m.Lease = setDuration(&call.Item.lease, lease)
	}
	call.Bytes = sizeOfGrant(g)
	if failure := extends.Do(ctx, call); failure != nil {
		return errorOf(failure)
	}
	defer extends.Put(call)
	return readExtend(g, call.Reply.GetExtend(), call.SentAt)
}

func (r *requester) sendExtends(ctx context.Context, calls []*extendCall) ([]*warifuv1.ExtendResult, error) {
	return r.requestExtend(ctx, extendRequest(calls))
}

// sendShortExtends hedges its request. A shorter timeout would escape a frozen server too, but would
// lose the lease to a slow one. Hedges are free, because a frozen server also drains the retry budget.
func (r *requester) sendShortExtends(ctx context.Context, calls []*extendCall) ([]*warifuv1.ExtendResult, error) {
	request := proto.CloneOf(extendRequest(calls)) // a request that loses can outlive the calls
	hedging := retry.Hedging{Delay: renewalHedgeDelay, Allow: func(int) bool { return true }, Background: r.background}
	return retry.Hedge(ctx, hedging, func(ctx context.Context, n int) ([]*warifuv1.ExtendResult, error) {
		if n > 0 {
			ctx = liveness.WithNewConnection(ctx)
		}
		return r.requestExtend(ctx, request)
	})
}

func (r *requester) requestExtend(ctx context.Context, request *warifuv1.ExtendRequest) ([]*warifuv1.ExtendResult, error) {
	reply, err := r.conn.RPC.Extend(liveness.WithUrgency(ctx), request)
	if err == nil && reply.GetProtocolVersion() != protocolVersion {
		return nil, errProtocol
	}
	return reply.GetResults(), err
}

func extendRequest(calls []*extendCall) *warifuv1.ExtendRequest {
	items := make([]*warifuv1.ExtendItem, len(calls))
	for i, call := range calls {
		items[i] = &call.Item.request
	}
	return &warifuv1.ExtendRequest{Items: items}
}
