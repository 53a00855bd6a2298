// These tests run the whole server behind HTTP, in simulated time, so their results
// are the same on every machine. Only the store takes time. loadtest/bench measures
// CPU cost.
package server_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// slowStore adds latency for each batch and each of its keys. Batches run one after
// another unless parallel is set. It keeps a schedule, so its capacity is exact.
type slowStore struct {
	batch, key time.Duration
	parallel   bool
	mu         sync.Mutex
	idleAt     time.Time
	stalled    chan struct{} // non-nil during a stall, and closed at its end
}

func (s *slowStore) hook(ctx context.Context, c storagetest.Call) storagetest.Fault {
	s.mu.Lock()
	now, stalled := time.Now(), s.stalled
	if s.parallel || s.idleAt.Before(now) {
		s.idleAt = now
	}
	s.idleAt = s.idleAt.Add(s.batch + time.Duration(len(c.Keys))*s.key)
	wait := s.idleAt.Sub(now)
	s.mu.Unlock()
	if stalled != nil {
		select {
		case <-stalled:
		case <-ctx.Done(): // the write was sent, so its outcome is unknown
			return storagetest.Fault{After: storage.ErrUnknown}
		}
	}
	time.Sleep(wait)
	return storagetest.Fault{}
}

// stall keeps the store from responding until the returned function is called.
func (s *slowStore) stall() (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	stalled := make(chan struct{})
	s.stalled = stalled
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.stalled, s.idleAt = nil, time.Time{}
		close(stalled)
	}
}

// pipeListener is a listener without a network.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newPipeListener() *pipeListener {
	return &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (p *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipeListener) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *pipeListener) Addr() net.Addr { return pipeAddr{} }

type pipeAddr struct{}

func (pipeAddr) Network() string { return "pipe" }
func (pipeAddr) String() string  { return "127.0.0.1:1" }

func (p *pipeListener) dial(ctx context.Context) (net.Conn, error) {
	ours, theirs := net.Pipe()
	select {
	case p.conns <- theirs:
		return ours, nil
	case <-p.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// httpFixture is a test server behind the product's HTTP server, on in-memory connections.
type httpFixture struct {
	*testServer
	pipes *pipeListener
}

// newHTTPFixture must be called in a synctest bubble.
func newHTTPFixture(t *testing.T, store *slowStore, opts ...option) *httpFixture {
	t.Helper()
	opts = append([]option{func(c *server.Config) { c.Clock, c.Logger = time.Now, nil }}, opts...)
	w := &httpFixture{testServer: newTestServer(t, opts...), pipes: newPipeListener()}
	w.serve(server.NewHTTPServer(w.server.Handler()))
	w.injectFaults(store.hook)
	return w
}

func (w *httpFixture) serve(h *http.Server) {
	served := make(chan error, 1)
	go func() { served <- h.Serve(w.pipes) }()
	w.t.Cleanup(func() {
		if err := errors.Join(h.Close(), <-served); !errors.Is(err, http.ErrServerClosed) {
			w.t.Error(err)
		}
		time.Sleep(time.Second) // simulated; closed connections linger for 500 ms
	})
}

// transport returns a client transport. With HTTP/2, all calls share one connection.
func (w *httpFixture) transport(http2 bool) *http.Transport {
	protocols := &http.Protocols{}
	protocols.SetHTTP1(!http2)
	protocols.SetUnencryptedHTTP2(http2)
	network := &http.Transport{
		Protocols: protocols, MaxIdleConnsPerHost: 1 << 12, DisableCompression: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return w.pipes.dial(ctx) },
	}
	w.t.Cleanup(network.CloseIdleConnections)
	return network
}

func (w *httpFixture) dial(key string, http2 bool) warifuv1connect.ClaimServiceClient {
	transport := connecthttp.NewTransport(&http.Client{Transport: w.transport(http2)}, "http://warifu.test", connecthttp.WithCompressors())
	return warifuv1connect.NewClaimServiceClient(connect.NewClient(transport, bearer(w.keys[key])))
}

// loadResult summarizes the calls of one load phase.
type loadResult struct {
	mu                sync.Mutex
	granted           int             // granted in time
	latencies         []time.Duration // of the granted claims
	shed              int
	badErrors         []error // failures other than a retryable OVERLOADED
	failedCompletions []error
}

func (r *loadResult) p50() time.Duration {
	slices.Sort(r.latencies)
	if len(r.latencies) == 0 {
		return 0
	}
	return r.latencies[len(r.latencies)/2]
}

// runLoad sends claims of new events at a fixed rate, regardless of their results, and
// completes each grant.
func (w *httpFixture) runLoad(c warifuv1connect.ClaimServiceClient, perSecond int, length time.Duration) *loadResult {
	var result loadResult
	var calls sync.WaitGroup
	for range int(length.Seconds() * float64(perSecond)) {
		time.Sleep(time.Second / time.Duration(perSecond))
		calls.Go(func() { w.claimAndComplete(c, &result) })
	}
	calls.Wait()
	return &result
}

const claimTimeout = time.Second

func (w *httpFixture) claimAndComplete(c warifuv1connect.ClaimServiceClient, result *loadResult) {
	ctx, cancel := context.WithTimeout(w.t.Context(), claimTimeout)
	defer cancel()
	start, m := time.Now(), claimRequest(uuid.New().String(), uuid.New().String())
	res, err := c.Claim(ctx, m)
	took := time.Since(start)
	result.mu.Lock()
	switch {
	case err != nil:
		result.recordRejection(w.t, err)
	case res.GetDecision() == warifuv1.Decision_DECISION_GRANTED:
		result.granted++
		result.latencies = append(result.latencies, took)
	default:
		result.badErrors = append(result.badErrors, fmt.Errorf("a new event got %v", res.GetDecision()))
	}
	result.mu.Unlock()
	if err != nil {
		return
	}
	done, err := c.Complete(w.t.Context(), &warifuv1.CompleteRequest{
		Consumer: m.GetConsumer(), EventId: m.GetEventId(), AttemptId: m.GetAttemptId(), Fence: res.GetGrant().GetFence(), Completion: succeeded("done"),
	})
	if err != nil || !done.GetAccepted() {
		result.mu.Lock()
		result.failedCompletions = append(result.failedCompletions, fmt.Errorf("%v: %w", done, err))
		result.mu.Unlock()
	}
}

// recordRejection counts a failed claim. The caller holds mu.
func (r *loadResult) recordRejection(t *testing.T, err error) {
	t.Helper()
	r.shed++
	var wire *connect.Error
	if !errors.As(err, &wire) || connect.CodeOf(err) != connect.CodeResourceExhausted {
		r.badErrors = append(r.badErrors, err)
		return
	}
	i, retry := errorInfo(t, err), retryInfo(t, err)
	if i.GetReason() != warifuv1.Reason_REASON_OVERLOADED || !i.GetNotApplied() || i.GetRetryAfter().AsDuration() <= 0 || retry.AsDuration() <= 0 {
		r.badErrors = append(r.badErrors, fmt.Errorf("%w: %v, retry in %v", err, i, retry))
	}
}

// wantCleanShedding requires that every failed claim is a retryable OVERLOADED, and
// that every grant could be completed.
func (r *loadResult) wantCleanShedding(t *testing.T, what string) {
	t.Helper()
	if len(r.badErrors) > 0 {
		t.Errorf("%s: %d of %d failures are not a retryable OVERLOADED, such as %v", what, len(r.badErrors), r.shed, r.badErrors[0])
	}
	if len(r.failedCompletions) > 0 {
		t.Errorf("%s: %d of %d completions failed, such as %v", what, len(r.failedCompletions), r.granted, r.failedCompletions[0])
	}
}

// At three times the store's capacity for 20 s, goodput stays above 90 % of its peak.
// Latency is back to normal 5 s later.
func TestGoodputStaysNearPeakUnderOverload(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: simulates sustained overload")
	}
	t.Parallel()
	for name, http2 := range map[string]bool{"HTTP1": false, "HTTP2": true} {
		t.Run(name, func(t *testing.T) {
			if http2 && os.Getenv("WARIFU_SOAK") == "" {
				t.Skip("soak tier: repeats the HTTP/1 scenario over HTTP/2")
			}
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { goodput(t, http2) })
		})
	}
}

func goodput(t *testing.T, http2 bool) {
	t.Helper()
	// 10 ms per batch and 8 ms per key allow about 50 events a second, at two writes each.
	const capacity, phaseLength = 50, 5 * time.Second
	w := newHTTPFixture(t, &slowStore{batch: 10 * time.Millisecond, key: 8 * time.Millisecond})
	c := w.dial("shop", http2)
	before := w.runLoad(c, capacity/2, phaseLength)
	if before.wantCleanShedding(t, "half load"); before.shed > 0 {
		t.Errorf("half load: %d calls were shed", before.shed)
	}
	peak := 0.0
	for _, load := range []int{capacity * 9 / 10, capacity, capacity * 5 / 4} {
		result := w.runLoad(c, load, phaseLength)
		result.wantCleanShedding(t, fmt.Sprintf("%d/s", load))
		peak = max(peak, float64(result.granted)/phaseLength.Seconds())
	}
	const long = 20 * time.Second
	over := w.runLoad(c, 3*capacity, long)
	over.wantCleanShedding(t, "overload")
	got := float64(over.granted) / long.Seconds()
	t.Logf("peak %.0f/s; at 3x %.0f/s, p50 %v, %d shed", peak, got, over.p50(), over.shed)
	if got < 0.9*peak || over.shed == 0 {
		t.Errorf("goodput %.0f/s with %d shed, want 90 %% of %.0f/s", got, over.shed, peak)
	}
	time.Sleep(5 * time.Second)
	after := w.runLoad(c, capacity/2, phaseLength)
	if after.shed > 0 || after.p50() > before.p50()*3/2 {
		t.Errorf("after the overload: %d shed and p50 %v, want none shed and at most 1.5 times %v", after.shed, after.p50(), before.p50())
	}
}
