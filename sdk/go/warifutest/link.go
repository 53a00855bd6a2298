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
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// Link is a simulated connection between clients and the test server, on which a test injects
// faults. The Server has one link that all requests pass through. [Server.NewLink] adds one in
// front of it, for faults that affect only some clients.
type Link struct {
	server   *Server
	outer    *Link // the Server's link, which requests pass through next; nil if this is the Server's link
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

// effects is the combined effect of all faults on one request.
type effects struct {
	unreachable, lost bool
	delay             time.Duration
}

// nextEffects counts a request and combines the faults that apply to it. It stops at the first
// fault that makes the server unreachable.
func (l *Link) nextEffects(c Call) (e effects) {
	if l == nil {
		return e
	}
	l.requests[c].Add(1)
	l.mu.Lock()
	faults := l.mu.faults
	l.mu.Unlock()
	for _, fault := range faults {
		if !fault.hit(c) {
			continue
		}
		e.unreachable, e.lost, e.delay = fault.unreachable, e.lost || fault.lost, e.delay+fault.delay
		if e.unreachable {
			return e
		}
	}
	next := l.outer.nextEffects(c)
	return effects{next.unreachable, e.lost || next.lost, e.delay + next.delay}
}

type linkTransport struct{ link *Link }

func (l linkTransport) NewClientStream(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
	e := l.link.nextEffects(callKinds[spec.Procedure])
	p := l.link.server.running.Load()
	if e.unreachable || p == nil {
		return nil, dialError()
	}
	inner, err := p.transport.NewClientStream(ctx, spec)
	if err != nil {
		return nil, err
	}
	return &stream{ClientStream: inner, ctx: ctx, process: p, effects: e}, nil
}

// stream wraps one request to delay or drop its response.
type stream struct {
	connect.ClientStream
	ctx     context.Context //nolint:containedctx // Receive takes no context
	process *process
	effects effects
}

func (s *stream) Receive(msg any) error {
	err := s.ClientStream.Receive(msg)
	if s.effects.delay > 0 && backoff.Sleep(s.ctx, s.effects.delay) != nil {
		return connect.NewError(connect.CodeDeadlineExceeded, "the response was delayed").WithCause(context.Cause(s.ctx))
	}
	if s.effects.lost || s.process.crashed.Load() {
		return connect.NewError(connect.CodeUnavailable, "the response was lost").WithCause(io.ErrUnexpectedEOF)
	}
	return err
}

var errRefused = errors.New("connection refused")

// dialError imitates a refused connection.
func dialError() error {
	return connect.NewError(connect.CodeUnavailable, "the server cannot be reached").
		WithCause(&net.OpError{Op: "dial", Net: "tcp", Err: errRefused})
}

var callKinds = map[string]Call{
	warifuv1connect.ClaimServiceClaimProcedure:         CallClaim,
	warifuv1connect.ClaimServiceBatchClaimProcedure:    CallClaim,
	warifuv1connect.ClaimServiceCompleteProcedure:      CallComplete,
	warifuv1connect.ClaimServiceBatchCompleteProcedure: CallComplete,
	warifuv1connect.ClaimServiceExtendProcedure:        CallExtend,
	warifuv1connect.ClaimServiceReleaseProcedure:       CallRelease,
	warifuv1connect.ClaimServiceSaveProcedure:          CallRelease,
	warifuv1connect.ClaimServiceReconcileProcedure:     CallReconcile,
	warifuv1connect.ClaimServiceLookupProcedure:        CallLookup,
	warifuv1connect.ClaimServiceGetPolicyProcedure:     CallPolicy,
}
