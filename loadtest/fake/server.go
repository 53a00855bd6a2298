// Package fake provides a claim server for testing the load generator. It has a configurable
// capacity and can violate guarantees on purpose. It uses in-memory pipes, so it works under
// testing/synctest.
package fake

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// URL is the base URL to use with the transport that [Server.Start] returns.
const URL = "http://fake.invalid"

// Server is an in-memory claim service. Set its fields before the first request.
type Server struct {
	warifuv1connect.UnimplementedClaimServiceHandler

	// Before, if set, runs before every call except GetPolicy. If it returns an error, the call
	// fails with it. It must be safe for concurrent use.
	Before func(ctx context.Context, method string) error
	// Gap is the service time per claim, the inverse of the capacity. Zero means unlimited
	// capacity.
	Gap time.Duration
	// These flags make the server misbehave. With Twice, it grants events that another attempt
	// holds. With OtherBytes, it replays a wrong result. With Stale, it rejects every completion as
	// stale.
	Twice, OtherBytes, Stale bool
	// OtherEvent puts a wrong event ID in claim responses.
	OtherEvent bool
	// Labels and Retention apply to every consumer.
	Labels    []string
	Retention time.Duration
	// Key, if set, is the only API key that the server accepts.
	Key string

	mu        sync.Mutex
	records   map[string]*record
	fence     int64
	busyUntil time.Time // when all queued claims will have been served
	calls     map[string]int
}

type record struct {
	fence    int64
	attempt  string
	leaseEnd time.Time
	result   []byte
	done     bool
}

// Start serves until stop is called, and returns a transport that connects to the server.
func (s *Server) Start() (transport *http.Transport, stop func()) {
	s.records, s.calls = map[string]*record{}, map[string]int{}
	rpc := connect.NewServer()
	warifuv1connect.RegisterClaimServiceHandler(rpc, s)
	calls := http.NewServeMux()
	connecthttp.Mount(calls, rpc)
	l := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	h := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.Key != "" && r.Header.Get("Authorization") != "Bearer "+s.Key {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		calls.ServeHTTP(w, r)
	})}
	var serving sync.WaitGroup
	serving.Go(func() { _ = h.Serve(l) })
	return &http.Transport{DialContext: l.dial}, func() {
		_ = h.Close()
		serving.Wait()
	}
}

// Calls is how often a method was called.
func (s *Server) Calls(method string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls[method]
}

// begin counts a call, runs Before, and sleeps for the simulated queueing and service time.
func (s *Server) begin(ctx context.Context, method string, claims int) error {
	s.mu.Lock()
	s.calls[method]++
	now := time.Now()
	if s.busyUntil.Before(now) {
		s.busyUntil = now
	}
	s.busyUntil = s.busyUntil.Add(time.Duration(claims) * s.Gap)
	delay := s.busyUntil.Sub(now)
	s.mu.Unlock()
	if s.Before != nil {
		if err := s.Before(ctx, method); err != nil {
			return err
		}
	}
	if delay > 0 && backoff.Sleep(ctx, delay) != nil {
		return ctx.Err()
	}
	return nil
}

// Claim implements the service.
func (s *Server) Claim(ctx context.Context, r *warifuv1.ClaimRequest) (*warifuv1.ClaimResponse, error) {
	if err := s.begin(ctx, "Claim", 1); err != nil {
		return nil, err
	}
	return s.claim(r), nil
}

// BatchClaim implements the service.
func (s *Server) BatchClaim(ctx context.Context, r *warifuv1.BatchClaimRequest) (*warifuv1.BatchClaimResponse, error) {
	if err := s.begin(ctx, "BatchClaim", len(r.GetItems())); err != nil {
		return nil, err
	}
	out := &warifuv1.BatchClaimResponse{}
	for _, item := range r.GetItems() {
		out.Results = append(out.Results, &warifuv1.BatchClaimResult{Result: &warifuv1.BatchClaimResult_Claim{Claim: s.claim(item)}})
	}
	return out, nil
}

func (s *Server) claim(r *warifuv1.ClaimRequest) *warifuv1.ClaimResponse {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	out := &warifuv1.ClaimResponse{
		Consumer: r.GetConsumer(), EventId: r.GetEventId(), Accepted: new(bool), ProtocolVersion: 1, ExpiresAt: timestamppb.New(now.Add(time.Hour)),
	}
	if s.OtherEvent {
		out.EventId += "x"
	}
	rec := s.records[r.GetEventId()]
	switch {
	case rec == nil:
		rec = &record{}
		s.records[r.GetEventId()] = rec
	case rec.done:
		out.Decision, *out.Accepted = warifuv1.Decision_DECISION_DUPLICATE, true
		out.Result = &warifuv1.StoredResult{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: rec.result, CompletedAt: timestamppb.New(now)}
		if s.OtherBytes {
			out.Result.Result = []byte("something else")
		}
		return out
	case rec.attempt != r.GetAttemptId() && now.Before(rec.leaseEnd) && !s.Twice:
		out.Decision, out.RetryAfter = warifuv1.Decision_DECISION_IN_PROGRESS, durationpb.New(rec.leaseEnd.Sub(now))
		return out
	}
	lease := 30 * time.Second
	if r.GetLease() != nil {
		lease = r.GetLease().AsDuration()
	}
	if rec.attempt != r.GetAttemptId() {
		s.fence++
		rec.fence, rec.attempt, rec.leaseEnd = s.fence, r.GetAttemptId(), now.Add(lease)
	}
	out.Decision = warifuv1.Decision_DECISION_GRANTED
	out.Grant = &warifuv1.Grant{Fence: rec.fence, Attempt: 1, AttemptId: rec.attempt, LeaseRemaining: durationpb.New(rec.leaseEnd.Sub(now))}
	return out
}

// Complete implements the service.
func (s *Server) Complete(ctx context.Context, r *warifuv1.CompleteRequest) (*warifuv1.CompleteResponse, error) {
	if err := s.begin(ctx, "Complete", 0); err != nil {
		return nil, err
	}
	return s.complete(r), nil
}

// BatchComplete implements the service.
func (s *Server) BatchComplete(ctx context.Context, r *warifuv1.BatchCompleteRequest) (*warifuv1.BatchCompleteResponse, error) {
	if err := s.begin(ctx, "BatchComplete", 0); err != nil {
		return nil, err
	}
	out := &warifuv1.BatchCompleteResponse{}
	for _, item := range r.GetItems() {
		out.Results = append(out.Results, &warifuv1.BatchCompleteResult{Result: &warifuv1.BatchCompleteResult_Complete{Complete: s.complete(item)}})
	}
	return out, nil
}

func (s *Server) complete(r *warifuv1.CompleteRequest) *warifuv1.CompleteResponse {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := &warifuv1.CompleteResponse{
		Consumer: r.GetConsumer(), EventId: r.GetEventId(), Accepted: new(bool), ProtocolVersion: 1, ExpiresAt: timestamppb.New(time.Now().Add(time.Hour)),
		Status: warifuv1.Status_STATUS_STALE, State: warifuv1.State_STATE_IN_PROGRESS,
	}
	if rec := s.records[r.GetEventId()]; rec != nil && rec.attempt == r.GetAttemptId() && rec.fence == r.GetFence() && !s.Stale {
		rec.done, rec.result = true, r.GetCompletion().GetResult()
		out.Status, out.State, *out.Accepted = warifuv1.Status_STATUS_OK, warifuv1.State_STATE_COMPLETED, true
	}
	return out
}

// Extend implements the service.
func (s *Server) Extend(ctx context.Context, r *warifuv1.ExtendRequest) (*warifuv1.ExtendResponse, error) {
	if err := s.begin(ctx, "Extend", 0); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	out := &warifuv1.ExtendResponse{ProtocolVersion: 1}
	for _, item := range r.GetItems() {
		a := &warifuv1.ExtendAnswer{Consumer: item.GetConsumer(), EventId: item.GetEventId(), Status: warifuv1.Status_STATUS_STALE}
		if rec := s.records[item.GetEventId()]; rec != nil && rec.fence == item.GetFence() && !rec.done {
			rec.leaseEnd = time.Now().Add(item.GetLease().AsDuration())
			a.Status, a.State, a.LeaseRemaining = warifuv1.Status_STATUS_OK, warifuv1.State_STATE_IN_PROGRESS, item.GetLease()
		}
		out.Results = append(out.Results, &warifuv1.ExtendResult{Result: &warifuv1.ExtendResult_Extend{Extend: a}})
	}
	return out, nil
}

// GetPolicy implements the service.
func (s *Server) GetPolicy(_ context.Context, r *warifuv1.GetPolicyRequest) (*warifuv1.GetPolicyResponse, error) {
	retention := cmp.Or(s.Retention, 48*time.Hour)
	return &warifuv1.GetPolicyResponse{
		Consumer: r.GetConsumer(), Version: "1", Declared: true, ProtocolVersion: 1, Labels: s.Labels, RefreshAfter: durationpb.New(time.Hour),
		Policy: &warifuv1.Policy{
			OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_REGRANT, OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED,
			OnTooOld:         warifuv1.OnTooOld_ON_TOO_OLD_REFUSE,
			RedeliveryWindow: durationpb.New(retention / 2), Retention: durationpb.New(retention),
			LeaseDefault: durationpb.New(30 * time.Second), LeaseMax: durationpb.New(time.Hour), HoldMax: durationpb.New(24 * time.Hour),
			ResultBytesMax: 1 << 18,
		},
	}, nil
}

type pipeListener struct {
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func (l *pipeListener) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.closed:
		return nil, fmt.Errorf("dial: %w", net.ErrClosed)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept implements net.Listener.
func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "fake", Net: "unix"} }
