package server_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	warifu "github.com/warifu/warifu/sdk/go"
)

// countingTransport counts the claims and completions that are sent, batched or not.
type countingTransport struct {
	next http.RoundTripper
	sent *atomic.Int64
}

func (i countingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	if err := errors.Join(err, r.Body.Close()); err != nil {
		return nil, err
	}
	r = r.Clone(r.Context())
	r.Body = io.NopCloser(bytes.NewReader(body))
	claims, completions := &warifuv1.BatchClaimRequest{}, &warifuv1.BatchCompleteRequest{}
	switch r.URL.Path {
	case warifuv1connect.ClaimServiceBatchClaimProcedure:
		err = proto.Unmarshal(body, claims)
	case warifuv1connect.ClaimServiceBatchCompleteProcedure:
		err = proto.Unmarshal(body, completions)
	case warifuv1connect.ClaimServiceGetPolicyProcedure: // a background request, not counted
	default:
		i.sent.Add(1)
	}
	if err != nil {
		return nil, err
	}
	i.sent.Add(int64(len(claims.GetItems()) + len(completions.GetItems())))
	return i.next.RoundTrip(r)
}

// workerPool is a set of SDK clients, each with a separate retry budget.
type workerPool struct {
	*httpFixture
	clients []*warifu.Client
	calls   atomic.Int64 // SDK calls
	sent    atomic.Int64 // items sent, including retries
}

func (w *httpFixture) newWorkerPool(n int, batching warifu.Batching) *workerPool {
	c := &workerPool{httpFixture: w}
	for range n {
		client, err := warifu.New("http://warifu.test", warifu.WithAPIKey(w.keys["shop"]), warifu.WithBatching(batching),
			warifu.WithHTTPClient(&http.Client{Transport: countingTransport{w.transport(false), &c.sent}}))
		if err != nil {
			w.t.Fatal(err)
		}
		w.t.Cleanup(func() {
			if err := client.Close(); err != nil {
				w.t.Error(err)
			}
		})
		c.clients = append(c.clients, client)
	}
	return c
}

// phaseResult summarizes the events of one load phase.
type phaseResult struct {
	mu     sync.Mutex
	good   int
	failed []error
	took   []time.Duration
}

// runLoad claims and completes events at a rate, and waits for all of them.
func (c *workerPool) runLoad(perSecond int, length time.Duration) *phaseResult {
	var p phaseResult
	var events sync.WaitGroup
	for n := range int(length.Seconds() * float64(perSecond)) {
		time.Sleep(time.Second / time.Duration(perSecond))
		events.Go(func() {
			start := time.Now()
			err := c.claimAndComplete(c.clients[n%len(c.clients)])
			p.mu.Lock()
			defer p.mu.Unlock()
			if err != nil {
				p.failed = append(p.failed, err)
				return
			}
			p.good++
			p.took = append(p.took, time.Since(start))
		})
	}
	events.Wait()
	return &p
}

// callTimeout is how long a worker waits for one event.
const callTimeout = 10 * time.Second

func (c *workerPool) claimAndComplete(client *warifu.Client) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), callTimeout)
	defer cancel()
	c.calls.Add(1)
	claimed, err := client.Claim(ctx, warifu.Event{Consumer: "orders", ID: uuid.New().String()})
	if err != nil {
		return fmt.Errorf("claim: %w", err)
	}
	if claimed.Decision != warifu.Granted {
		return fmt.Errorf("a new event got %v", claimed.Decision)
	}
	c.calls.Add(1)
	if err := client.Complete(ctx, claimed.Grant, warifu.Completion{Body: []byte("done")}); err != nil {
		return fmt.Errorf("complete: %w", err)
	}
	return nil
}

// The store stalls for 30 s at 70 % of its capacity. Clients retry only a little, and
// latency is back to normal 5 s after the stall, without a restart.
func TestStoreStallCausesNoRetryStorm(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: simulates a 30 s store stall under load")
	}
	t.Parallel()
	for name, tt := range map[string]struct {
		batching        warifu.Batching
		sendsPerCallMax float64 // during the stall
	}{
		"OneByOne":  {warifu.Batching{ItemsMax: 1, Senders: 64}, 1.2},
		"InBatches": {warifu.Batching{}, 1.2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { checkStoreStall(t, tt.batching, tt.sendsPerCallMax) })
		})
	}
}

func checkStoreStall(t *testing.T, batching warifu.Batching, sendsPerCallMax float64) {
	t.Helper()
	const rate, phaseLength, stallLength, recoveryTime = 70, 3 * time.Second, 30 * time.Second, 5 * time.Second
	store := &slowStore{batch: 5 * time.Millisecond, key: 4 * time.Millisecond}
	c := newHTTPFixture(t, store).newWorkerPool(8, batching)
	before := c.runLoad(rate, phaseLength)
	if len(before.failed) > 0 {
		t.Fatalf("before: %d events failed, such as %v", len(before.failed), before.failed[0])
	}
	calls, sent := c.calls.Load(), c.sent.Load()
	if sent != calls {
		t.Errorf("before: %d calls sent %d items, want no retries", calls, sent)
	}
	timer := time.AfterFunc(stallLength, store.stall())
	defer timer.Stop()
	during := c.runLoad(rate, stallLength+recoveryTime)
	calls, sent = c.calls.Load()-calls, c.sent.Load()-sent
	t.Logf("during the stall: %d events succeeded and %d failed; %d calls sent %d items", during.good, len(during.failed), calls, sent)
	// Events that start more than callTimeout before the stall ends should fail. Require half of them.
	if len(during.failed) < rate*int((stallLength-callTimeout)/time.Second)/2 {
		t.Errorf("only %d events failed during the stall, so it had too little effect", len(during.failed))
	}
	if float64(sent) > sendsPerCallMax*float64(calls) || sent == calls {
		t.Errorf("%d calls sent %d items, want some retries and at most %v times as many", calls, sent, sendsPerCallMax)
	}
	after := c.runLoad(rate, phaseLength)
	if len(after.failed) > 0 {
		t.Errorf("after: %d of %d events failed, such as %v", len(after.failed), after.good+len(after.failed), after.failed[0])
	}
	was, is := (&loadResult{latencies: before.took}).p50(), (&loadResult{latencies: after.took}).p50()
	if is > was*3/2 {
		t.Errorf("after: p50 = %v, want at most 1.5 times the earlier %v", is, was)
	}
}
