package server_test

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// The documented behavior during an outage.
const (
	fastWithin = 50 * time.Millisecond // a response that did not wait for the store
	backWithin = 2 * time.Second       // until claims are granted again after a recovery
)

// claimOutcome is one claim's timing and result.
type claimOutcome struct {
	start    time.Time
	took     time.Duration
	decision warifuv1.Decision
	err      error
}

// loadClient claims events for one consumer, completes its grants, and records each outcome.
type loadClient struct {
	w        *httpFixture
	client   warifuv1connect.ClaimServiceClient
	consumer string
	calls    sync.WaitGroup
	mu       sync.Mutex
	outcomes []claimOutcome
}

func (m *loadClient) claimAndComplete() {
	ctx, cancel := context.WithTimeout(m.w.t.Context(), callTimeout)
	defer cancel()
	sent, r := time.Now(), claimRequest(uuid.New().String(), uuid.New().String())
	r.Consumer = m.consumer
	res, err := m.client.Claim(ctx, r)
	m.mu.Lock()
	m.outcomes = append(m.outcomes, claimOutcome{sent, time.Since(sent), res.GetDecision(), err})
	m.mu.Unlock()
	if res.GetDecision() == warifuv1.Decision_DECISION_GRANTED {
		_, _ = m.client.Complete(ctx, &warifuv1.CompleteRequest{ // fails while there is no store
			Consumer: r.GetConsumer(), EventId: r.GetEventId(), AttemptId: r.GetAttemptId(), Fence: res.GetGrant().GetFence(), Completion: succeeded(""),
		})
	}
}

// runClients starts events at a rate, for each client in turn.
func runClients(perSecond int, length time.Duration, clients ...*loadClient) {
	for n := range int(length.Seconds() * float64(perSecond)) {
		time.Sleep(time.Second / time.Duration(perSecond))
		m := clients[n%len(clients)]
		m.calls.Go(m.claimAndComplete)
	}
}

func (m *loadClient) startedBetween(from, to time.Time) (out []claimOutcome) {
	for _, a := range m.outcomes {
		if !a.start.Before(from) && a.start.Before(to) {
			out = append(out, a)
		}
	}
	return out
}

// count returns how many outcomes match.
func count(all []claimOutcome, match func(*claimOutcome) bool) (n int) {
	for i := range all {
		if match(&all[i]) {
			n++
		}
	}
	return n
}

func wasGranted(a *claimOutcome) bool { return a.decision == warifuv1.Decision_DECISION_GRANTED }

func failedOpenFast(a *claimOutcome) bool {
	return a.decision == warifuv1.Decision_DECISION_UNPROTECTED && a.took < fastWithin
}

func failedClosedFast(a *claimOutcome) bool {
	return connect.CodeOf(a.err) == connect.CodeUnavailable && a.took < fastWithin
}

// The store stalls. Once the first claims time out, the circuit breaker opens. Claims of the
// FAIL_OPEN consumer "open" then get UNPROTECTED at once, which lets them run without
// deduplication. Those of the FAIL_CLOSED "orders" get a retry delay at once. Claims are granted
// again within 2 s of the recovery.
func TestClaimsFailFastDuringAnOutageAndRecoverAfterIt(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: simulates a store outage under load")
	}
	t.Parallel()
	synctest.Test(t, checkOutage)
}

func checkOutage(t *testing.T) {
	const rate, phaseLength = 40, 3 * time.Second
	long := 12 * time.Second
	if os.Getenv("WARIFU_SOAK") != "" {
		long = time.Minute
	}
	store := &slowStore{batch: 5 * time.Millisecond, key: 4 * time.Millisecond}
	w := newHTTPFixture(t, store)
	open := &loadClient{w: w, client: w.dial("shop", true), consumer: "open"}
	closed := &loadClient{w: w, client: open.client, consumer: "orders"}
	runClients(rate, phaseLength, open, closed)

	stalled := time.Now()
	endStall := store.stall()
	runClients(rate, long, open, closed)
	endStall()
	ended := time.Now()
	runClients(rate, phaseLength, open, closed)
	over := time.Now()
	open.calls.Wait()
	closed.calls.Wait()

	opened := stalled.Add(arbiter.StoreTimeoutDefault + 50*time.Millisecond)
	for _, m := range []struct {
		*loadClient
		isFast func(*claimOutcome) bool
	}{{open, failedOpenFast}, {closed, failedClosedFast}} {
		before := m.startedBetween(time.Time{}, stalled.Add(-time.Second)) // later ones may have been in flight
		if n := count(before, wasGranted); n != len(before) || n == 0 {
			t.Errorf("%s: %d of %d claims were granted before the stall, want all", m.consumer, n, len(before))
		}
		during := m.startedBetween(opened, ended)
		fast := count(during, m.isFast)
		t.Logf("%s: from %v into the stall, %d of %d claims returned at once", m.consumer, opened.Sub(stalled), fast, len(during))
		if 10*fast < 9*len(during) || fast == 0 {
			t.Errorf("%s: %d of %d claims returned at once during the outage, want 90 %%", m.consumer, fast, len(during))
		}
		after := m.startedBetween(ended.Add(backWithin), over)
		if n := count(after, wasGranted); n != len(after) || n == 0 {
			t.Errorf("%s: %d of %d claims were granted %v after the recovery, want all", m.consumer, n, len(after), backWithin)
		}
	}
	wantJitteredRetryDelays(t, closed.startedBetween(opened, ended))
	first, last := w.reactionTimes(open, stalled, ended)
	t.Logf("first UNPROTECTED within %v: %v into the stall; first grant: %v after the recovery", fastWithin, first, last)
	if got := metricValue(t, w.testServer, "warifu_breaker_opened_total"); got != 1 {
		t.Errorf("the breaker opened %v times, want 1", got)
	}
	if got := metricValue(t, w.testServer, `warifu_breaker_state{state="closed"}`); got != 1 {
		t.Error("the breaker is not closed after the recovery")
	}
	if got := metricValue(t, w.testServer, "warifu_breaker_refused_claims_total"); got < float64(rate)*(ended.Sub(opened).Seconds()-2) {
		t.Errorf("the breaker counted %v rejected claims, want nearly all of the outage's", got)
	}
}

// reactionTimes returns the time from the stall to the first fast UNPROTECTED, and
// from the recovery to the first grant.
func (w *httpFixture) reactionTimes(m *loadClient, stalled, ended time.Time) (opened, back time.Duration) {
	w.t.Helper()
	opened, back = time.Hour, time.Hour
	for i := range m.outcomes {
		a := &m.outcomes[i]
		if failedOpenFast(a) {
			opened = min(opened, a.start.Sub(stalled))
		}
		if wasGranted(a) && a.start.After(ended) {
			back = min(back, a.start.Sub(ended))
		}
	}
	return opened, back
}

func wantJitteredRetryDelays(t *testing.T, all []claimOutcome) {
	t.Helper()
	waits := map[time.Duration]bool{}
	for i := range all {
		if !failedClosedFast(&all[i]) {
			continue
		}
		err := all[i].err
		detail, wait := errorInfo(t, err), retryInfo(t, err).AsDuration()
		if detail.GetReason() != warifuv1.Reason_REASON_STORE_UNAVAILABLE || !detail.GetNotApplied() || wait <= 0 || wait > backWithin+time.Second/2 {
			t.Fatalf("a fast rejection has %v and retry delay %v, want STORE_UNAVAILABLE, not applied, within 2.5s", detail, wait)
		}
		waits[wait] = true
	}
	if len(waits) < len(all)/2 {
		t.Errorf("%d claims got only %d distinct retry delays, want them spread", len(all), len(waits))
	}
}

// openBreaker makes the store unavailable, and claims until the circuit breaker opens.
func (r *testServer) openBreaker(c warifuv1connect.ClaimServiceClient, storeCalls *atomic.Int64) {
	r.t.Helper()
	r.injectFaults(func(_ context.Context, call storagetest.Call) storagetest.Fault {
		if call.Method == storagetest.InsertOrGet {
			storeCalls.Add(1)
		}
		time.Sleep(time.Second)
		return storagetest.Fault{Before: storage.ErrUnavailable}
	})
	for range 10 {
		_, _ = c.Claim(r.t.Context(), claimRequest(uuid.New().String(), attemptA)) // there is no store
		if metricValue(r.t, r, `warifu_breaker_state{state="open"}`) == 1 {
			return
		}
	}
	r.t.Fatal("the circuit breaker did not open")
}

func withBubbleClock(c *server.Config) { c.Clock = time.Now }

// A thousand claims arrive singly, in batches and as long polls. Completions always
// reach the store, and a successful one closes the breaker.
func TestOpenBreakerSendsAtMostOneProbeOfManyClaims(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTestServer(t, withBubbleClock)
		c, storeCalls := r.client("shop"), &atomic.Int64{}
		g := r.mustGrant(claimRequest("mine", attemptA))
		r.openBreaker(c, storeCalls)
		before, start := storeCalls.Load(), time.Now()
		var racing sync.WaitGroup
		for n := range 1000 {
			racing.Go(func() {
				m := &warifuv1.ClaimRequest{Consumer: "open", EventId: fmt.Sprint(n), AttemptId: attemptA}
				switch n % 3 {
				case 0:
					m.Wait = durationpb.New(20 * time.Second)
					fallthrough
				case 1:
					if res, err := c.Claim(t.Context(), m); err != nil || res.GetDecision() != warifuv1.Decision_DECISION_UNPROTECTED {
						t.Errorf("claim = %v, %v, want UNPROTECTED", res, err)
					}
				case 2:
					res, err := c.BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{m, claimRequest(m.GetEventId(), attemptB)}})
					if err != nil || res.GetResults()[0].GetClaim().GetDecision() != warifuv1.Decision_DECISION_UNPROTECTED ||
						!res.GetResults()[1].GetError().GetInfo().GetNotApplied() {
						t.Errorf("batch = %v, %v, want UNPROTECTED for the FAIL_OPEN item and an error for the other", res, err)
					}
				}
			})
		}
		racing.Wait()
		if sent := storeCalls.Load() - before; sent > 1 || time.Since(start) > 2*time.Second {
			t.Errorf("%d store calls in %v, want at most 1 within 2s", sent, time.Since(start))
		}
		_, err := c.Complete(t.Context(), &warifuv1.CompleteRequest{
			Consumer: "orders", EventId: "mine", AttemptId: attemptA, Fence: g.GetFence(), Completion: succeeded(""),
		})
		mustFailWith(t, err, warifuv1.Reason_REASON_STORE_UNAVAILABLE)
		r.injectFaults(nil)
		r.mustComplete("mine", g, succeeded("")) // reaches the store, and closes the breaker
		if res, err := c.Claim(t.Context(), claimRequest("mine", attemptB)); err != nil || res.GetDecision() != warifuv1.Decision_DECISION_DUPLICATE {
			t.Errorf("claim after the completion = %v, %v, want DUPLICATE", res, err)
		}
	})
}

func TestClaimsFailOpenWhileStuckCompletionsHoldEverySlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTestServer(t, withBubbleClock)
		c := r.client("shop")
		r.openBreaker(c, &atomic.Int64{})
		r.injectFaults(func(ctx context.Context, _ storagetest.Call) storagetest.Fault {
			<-ctx.Done()
			return storagetest.Fault{After: storage.ErrUnknown}
		})
		var completions sync.WaitGroup
		for range 200 {
			completions.Go(func() {
				_, _ = c.Complete(t.Context(), &warifuv1.CompleteRequest{ // there is no store
					Consumer: "open", EventId: "e", AttemptId: attemptA, Fence: 1, Completion: succeeded(""),
				})
			})
		}
		synctest.Wait()
		if used, slots := metricValue(t, r, "warifu_rpc_slots_used"), metricValue(t, r, "warifu_rpc_slots"); used < slots {
			t.Fatalf("completions hold %v of %v slots, want all", used, slots)
		}
		slow := 0
		for n := range 100 {
			start := time.Now()
			res, err := c.Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "open", EventId: fmt.Sprint(n), AttemptId: attemptA})
			if err != nil || res.GetDecision() != warifuv1.Decision_DECISION_UNPROTECTED {
				t.Fatalf("claim %d = %v, %v, want UNPROTECTED", n, res, err)
			}
			if time.Since(start) > fastWithin {
				slow++
			}
		}
		if slow > 1 {
			t.Errorf("%d claims waited for the store, want at most 1", slow)
		}
		completions.Wait()
	})
}

// A probe is the occasional claim that an open breaker lets through. It gets the store's real
// decision, without waiting. A claim that is rejected before the store is not turned into UNPROTECTED.
func TestFailOpenNeverOverridesAKnownDecisionOrRejection(t *testing.T) {
	t.Parallel()
	past := time.Date(1999, 12, 1, 0, 0, 0, 0, time.UTC) // before the bubble's time, and long before the store's
	digest := func(v byte) []*warifuv1.Digest { return []*warifuv1.Digest{{Scheme: "raw", Value: []byte{v}}} }
	for name, row := range map[string]struct {
		first, then *warifuv1.ClaimRequest
		want        warifuv1.Decision
	}{
		"duplicate": {
			&warifuv1.ClaimRequest{AttemptId: attemptA, Record: succeeded("")}, &warifuv1.ClaimRequest{AttemptId: attemptB},
			warifuv1.Decision_DECISION_DUPLICATE,
		},
		"in progress": {
			&warifuv1.ClaimRequest{AttemptId: attemptA}, &warifuv1.ClaimRequest{AttemptId: attemptB, Wait: durationpb.New(20 * time.Second)},
			warifuv1.Decision_DECISION_IN_PROGRESS,
		},
		"mismatch": {
			&warifuv1.ClaimRequest{AttemptId: attemptA, Digests: digest(1)}, &warifuv1.ClaimRequest{AttemptId: attemptB, Digests: digest(2)},
			warifuv1.Decision_DECISION_MISMATCH,
		},
		"too old": {nil, &warifuv1.ClaimRequest{AttemptId: attemptB, EventTime: timestamppb.New(past)}, warifuv1.Decision_DECISION_TOO_OLD},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newTestServer(t, withBubbleClock)
				c := r.client("shop")
				claim := func(m *warifuv1.ClaimRequest) *warifuv1.ClaimResponse {
					t.Helper()
					m.Consumer, m.EventId = "open", "e"
					res, err := c.Claim(t.Context(), m)
					if err != nil {
						t.Fatal(err)
					}
					return res
				}
				if row.first != nil {
					claim(row.first)
				}
				r.openBreaker(c, &atomic.Int64{})
				if got := claim(row.then).GetDecision(); got != warifuv1.Decision_DECISION_UNPROTECTED {
					t.Errorf("decision while the breaker is open = %v, want UNPROTECTED", got)
				}
				r.injectFaults(nil)
				start := time.Now()
				time.Sleep(backWithin)
				if got := claim(row.then).GetDecision(); got != row.want {
					t.Errorf("the probe's decision = %v, want %v", got, row.want)
				}
				if took := time.Since(start); took > backWithin {
					t.Errorf("the probe took %v, want it not to wait for the event's holder", took-backWithin)
				}
			})
		})
	}
	t.Run("rejected before the store", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, checkEarlyRejections)
	})
}

// checkEarlyRejections sends claims that fail authentication, validation or a quota
// while the breaker is open.
func checkEarlyRejections(t *testing.T) {
	start := time.Now()
	r := newTestServer(t, withBubbleClock, func(c *server.Config) {
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return time.Since(start) }}); err != nil {
			t.Fatal(err)
		}
		c.QuotaDefaults = quota.Limits{Items: 2}
	})
	r.openBreaker(r.client("shop"), &atomic.Int64{})
	valid := func() *warifuv1.ClaimRequest {
		return &warifuv1.ClaimRequest{Consumer: "open", EventId: uuid.New().String(), AttemptId: attemptA}
	}
	wantRejected := func(key string, m *warifuv1.ClaimRequest, want warifuv1.Reason) {
		t.Helper()
		_, err := r.client(key).Claim(t.Context(), m)
		mustFailWith(t, err, want)
	}
	wantRejected("revoked", valid(), warifuv1.Reason_REASON_UNAUTHENTICATED)
	wantRejected("read only", valid(), warifuv1.Reason_REASON_PERMISSION_DENIED)
	unnamed := valid()
	unnamed.EventId = ""
	wantRejected("shop", unnamed, warifuv1.Reason_REASON_INVALID_FIELD)
	batch := &warifuv1.BatchClaimRequest{}
	for range 500 {
		batch.Items = append(batch.Items, valid())
	}
	refused, opened := 0, 0
	for range 2 { // the burst, and then more than it
		res, err := r.client("shop").BatchClaim(t.Context(), batch)
		if err != nil {
			t.Fatal(err)
		}
		for _, item := range res.GetResults() {
			switch {
			case item.GetError().GetInfo().GetReason() == warifuv1.Reason_REASON_QUOTA_EXCEEDED:
				refused++
			case item.GetClaim().GetDecision() == warifuv1.Decision_DECISION_UNPROTECTED:
				opened++
			default:
				t.Fatalf("item = %v, want QUOTA_EXCEEDED or UNPROTECTED", item)
			}
		}
	}
	if refused == 0 || opened == 0 {
		t.Errorf("%d items over quota and %d UNPROTECTED, want some of each", refused, opened)
	}
}

// The breaker opens once per outage, and no claim waits longer than a second.
func TestFlappingStoreIsUsedWhileItIsUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTestServer(t, withBubbleClock)
		c, start := r.client("shop"), time.Now()
		const up, down, rounds = 4 * time.Second, 3 * time.Second, 3
		storeIsUp := func() bool { return time.Since(start)%(up+down) < up }
		r.injectFaults(func(context.Context, storagetest.Call) storagetest.Fault {
			if storeIsUp() {
				return storagetest.Fault{}
			}
			time.Sleep(300 * time.Millisecond)
			return storagetest.Fault{Before: storage.ErrUnavailable}
		})
		var mu sync.Mutex
		var claims sync.WaitGroup
		protected, possible, busy, longest := 0, 0, 0, time.Duration(0)
		for n := range int(rounds * (up + down) / (50 * time.Millisecond)) {
			time.Sleep(50 * time.Millisecond)
			claims.Go(func() {
				at, wasUp := time.Now(), storeIsUp()
				res, err := c.Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "open", EventId: fmt.Sprint(n), AttemptId: attemptA})
				mu.Lock()
				defer mu.Unlock()
				longest = max(longest, time.Since(at))
				if wasUp {
					possible++
				}
				switch d := res.GetDecision(); {
				case err == nil && d == warifuv1.Decision_DECISION_GRANTED:
					protected++
				case err != nil && errorInfo(t, err).GetReason() == warifuv1.Reason_REASON_OVERLOADED:
					busy++ // before the breaker opened
				case err != nil || d != warifuv1.Decision_DECISION_UNPROTECTED:
					t.Errorf("claim %d = %v, %v, want GRANTED, UNPROTECTED or OVERLOADED", n, res, err)
				}
			})
		}
		claims.Wait()
		opened := metricValue(t, r, "warifu_breaker_opened_total")
		t.Logf("%d of %d possible claims were protected, %d were shed; the breaker opened %v times in %d rounds; the longest claim took %v", protected, possible, busy, opened, rounds, longest)
		if opened != rounds {
			t.Errorf("the breaker opened %v times in %d rounds, want once per round", opened, rounds)
		}
		if protected*2 < possible || protected > possible {
			t.Errorf("%d claims were protected of %d sent while the store was up, want at least half", protected, possible)
		}
		if busy > possible/10 {
			t.Errorf("%d claims were shed, want at most a tenth", busy)
		}
		if longest > time.Second {
			t.Errorf("a claim took %v, want at most 1s", longest)
		}
	})
}
