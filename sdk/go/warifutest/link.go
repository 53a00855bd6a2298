package warifutest

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/internal/backoff"
)

// Link is a simulated connection between clients and the server, on which a test
// injects faults. All clients share the Server's link. See also [Server.NewLink].
type Link struct {
	server   *Server
	outer    *Link // nil: none
	requests [callsEnd]atomic.Int64

	mu struct {
		sync.Mutex
		faults []*Fault
	}
}

// Requests returns the number of requests of the given kinds sent on this link,
// including failed ones. Without arguments, it counts every kind except CallPolicy
// and CallReconcile. A batch of concurrent calls is one request.
func (l *Link) Requests(calls ...Call) int {
	if len(calls) == 0 {
		calls = []Call{CallClaim, CallComplete, CallExtend, CallRelease, CallLookup}
	}
	n := int64(0)
	for _, c := range calls {
		n += l.requests[c].Load()
	}
	return int(n)
}

// fate is what becomes of one request.
type fate struct {
	unheard, lost bool
	delay         time.Duration
}

// fate of the next request of a kind. Who is not heard meets no other fault.
func (l *Link) fate(c Call) (f fate) {
	if l == nil {
		return f
	}
	l.requests[c].Add(1)
	l.mu.Lock()
	faults := l.mu.faults
	l.mu.Unlock()
	for _, fault := range faults {
		if !fault.strikes(c) {
			continue
		}
		f.unheard, f.lost, f.delay = fault.unheard, f.lost || fault.lost, f.delay+fault.delay
		if f.unheard {
			return f
		}
	}
	next := l.outer.fate(c)
	return fate{next.unheard, f.lost || next.lost, f.delay + next.delay}
}

// route is a link as clients use it.
type route struct{ link *Link }

// NewClientStream implements connect.Transport.
func (r route) NewClientStream(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
	f := r.link.fate(kinds[spec.Procedure])
	p := r.link.server.running.Load()
	if f.unheard || p == nil {
		return nil, unheard()
	}
	inner, err := p.transport.NewClientStream(ctx, spec)
	if err != nil {
		return nil, err
	}
	return &stream{ClientStream: inner, ctx: ctx, process: p, fate: f}, nil
}

// stream is one request whose reply may not come.
type stream struct {
	connect.ClientStream
	ctx     context.Context //nolint:containedctx // the call's, as in the stream it wraps
	process *process
	fate    fate
}

// Receive implements connect.ClientStream.
func (s *stream) Receive(msg any) error {
	err := s.ClientStream.Receive(msg)
	if s.fate.delay > 0 && backoff.Sleep(s.ctx, s.fate.delay) != nil {
		return connect.NewError(connect.CodeDeadlineExceeded, "the response was delayed").WithCause(context.Cause(s.ctx))
	}
	if s.fate.lost || s.process.dead.Load() {
		return connect.NewError(connect.CodeUnavailable, "the response was lost").WithCause(io.ErrUnexpectedEOF)
	}
	return err
}

var errNobody = errors.New("connection refused")

// unheard is the error of a connection that could not be made.
func unheard() error {
	return connect.NewError(connect.CodeUnavailable, "the server cannot be reached").
		WithCause(&net.OpError{Op: "dial", Net: "tcp", Err: errNobody})
}

var kinds = map[string]Call{
	warifuv1connect.ClaimServiceClaimProcedure:         CallClaim,
	warifuv1connect.ClaimServiceBatchClaimProcedure:    CallClaim,
	warifuv1connect.ClaimServiceCompleteProcedure:      CallComplete,
	warifuv1connect.ClaimServiceBatchCompleteProcedure: CallComplete,
	warifuv1connect.ClaimServiceExtendProcedure:        CallExtend,
	warifuv1connect.ClaimServiceReleaseProcedure:       CallRelease,
	warifuv1connect.ClaimServiceReconcileProcedure:     CallReconcile,
	warifuv1connect.ClaimServiceLookupProcedure:        CallLookup,
	warifuv1connect.ClaimServiceGetPolicyProcedure:     CallPolicy,
}
