package server_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// decisionRow prepares the event "e" of a consumer, and specifies the response to the
// next claim, by attempt B.
type decisionRow struct {
	name     string
	consumer string
	claim    string // further fields of the claim, as JSON
	prepare  func(*testing.T, *testServer)
	// The compact JSON response must contain each of want and none of never.
	want, never []string
	check       func(*testing.T, *warifuv1.ClaimResponse)
}

func grantTo(consumer, attempt string) func(*testing.T, *testServer) {
	return func(_ *testing.T, r *testServer) {
		r.mustGrant(&warifuv1.ClaimRequest{Consumer: consumer, EventId: "e", AttemptId: attempt})
	}
}

func thenAdvance(prepare func(*testing.T, *testServer), d time.Duration) func(*testing.T, *testServer) {
	return func(t *testing.T, r *testServer) {
		t.Helper()
		prepare(t, r)
		r.clock.Advance(d)
	}
}

func completedBy(attempt string) func(*testing.T, *testServer) {
	return func(_ *testing.T, r *testServer) {
		g := r.mustGrant(claimRequest("e", attempt))
		c := succeeded("receipt 7")
		c.ContentType, c.Metadata = "text/plain", map[string]string{"b": "2", "a": "1"}
		r.mustComplete("e", g, c)
	}
}

func released(_ *testing.T, r *testServer) {
	g := r.mustGrant(claimRequest("e", attemptA))
	res, err := r.client("shop").Release(r.t.Context(), &warifuv1.ReleaseRequest{Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: g.GetFence()})
	if err != nil || res.GetStatus() != warifuv1.Status_STATUS_OK || res.GetState() != warifuv1.State_STATE_RELEASED {
		r.t.Fatalf("Release = %v, %v, want OK and RELEASED", res, err)
	}
}

func noSetup(*testing.T, *testServer) {}

// The clock starts at 2026-03-01T12:00:00Z. A first fencing token is that time in microseconds.
// By default a lease lasts 30 s and a record 48 h. The consumers other than "orders" differ in
// one setting: "loose" accepts digests without a common scheme, "held" (HOLD) grants no expired
// lease again, "capped" allows one attempt, and "open" (FAIL_OPEN) runs during an outage.
func decisionRows() []decisionRow {
	const past = `"eventTime":"2026-01-01T00:00:00Z"`
	return []decisionRow{
		{
			name: "absent", consumer: "orders", prepare: noSetup,
			want: []string{
				`"decision":"DECISION_GRANTED"`, `"accepted":false`, `"protocolVersion":1`, `"consumer":"orders"`, `"eventId":"e"`,
				`"fence":"1772366400000000"`, `"attempt":1`, `"leaseRemaining":"30s"`, `"attemptId":"` + attemptB + `"`, `"expiresAt":"2026-03-03T12:00:00Z"`,
			},
			never: []string{"takeover", "recorded", "retryAfter", "result"},
		},
		{
			name: "released", consumer: "orders", prepare: released,
			want: []string{`"decision":"DECISION_GRANTED"`, `"takeover":"TAKEOVER_RELEASED"`, `"attempt":2`, `"accepted":false`},
		},
		{
			name: "expired lease", consumer: "orders", prepare: thenAdvance(grantTo("orders", attemptA), 30*time.Second),
			want: []string{`"decision":"DECISION_GRANTED"`, `"takeover":"TAKEOVER_LEASE_LAPSED"`, `"attempt":2`},
		},
		{
			name: "resend during its own lease", consumer: "orders", prepare: thenAdvance(grantTo("orders", attemptB), 10*time.Second),
			want: []string{`"decision":"DECISION_GRANTED"`, `"leaseRemaining":"20s"`, `"attempt":1`}, never: []string{"takeover"},
		},
		{
			name: "claim and completion in one call", consumer: "orders", prepare: noSetup, claim: `,"record":{"outcome":"OUTCOME_REJECTED"}`,
			want:  []string{`"decision":"DECISION_GRANTED"`, `"accepted":true`, `"recorded":true`},
			never: []string{"leaseRemaining"},
		},
		{
			name: "completed", consumer: "orders", prepare: completedBy(attemptA),
			want: []string{
				`"decision":"DECISION_DUPLICATE"`, `"accepted":true`, `"outcome":"OUTCOME_SUCCEEDED"`, `"result":"cmVjZWlwdCA3"`,
				`"contentType":"text/plain"`, `"completedAt":"2026-03-01T12:00:00Z"`, `"expiresAt":`,
			},
			never: []string{"grant", "ownAttempt", "resultOmitted", "retryAfter"},
			check: func(t *testing.T, res *warifuv1.ClaimResponse) {
				t.Helper()
				if m := res.GetResult().GetMetadata(); len(m) != 2 || m["a"] != "1" || m["b"] != "2" {
					t.Errorf("metadata = %v, want a=1 and b=2", m)
				}
			},
		},
		{
			name: "completed by itself", consumer: "orders", prepare: completedBy(attemptB),
			want: []string{`"decision":"DECISION_DUPLICATE"`, `"accepted":true`, `"ownAttempt":true`},
		},
		{
			name: "leased to another attempt", consumer: "orders", prepare: grantTo("orders", attemptA),
			want: []string{`"decision":"DECISION_IN_PROGRESS"`, `"accepted":false`, `"retryAfter":"`}, never: []string{"grant", "fence"},
			check: func(t *testing.T, res *warifuv1.ClaimResponse) {
				t.Helper()
				if d := res.GetRetryAfter().AsDuration(); d < 5*time.Second || d > 6*time.Second {
					t.Errorf("retry_after = %v, want 5 s and up to a fifth more", d)
				}
			},
		},
		{
			name: "leased to another attempt, nearly expired", consumer: "orders", prepare: thenAdvance(grantTo("orders", attemptA), 29*time.Second),
			want: []string{`"decision":"DECISION_IN_PROGRESS"`},
			check: func(t *testing.T, res *warifuv1.ClaimResponse) {
				t.Helper()
				if d := res.GetRetryAfter().AsDuration(); d < time.Second || d > 1200*time.Millisecond {
					t.Errorf("retry_after = %v, want 1 s and up to a fifth more", d)
				}
			},
		},
		{
			name: "other content", consumer: "orders", claim: `,"digests":[{"scheme":"raw","value":"AQ=="}]`,
			prepare: func(_ *testing.T, r *testServer) {
				m := claimRequest("e", attemptA)
				m.Digests = []*warifuv1.Digest{{Scheme: "raw", Value: []byte{2}}}
				r.mustComplete("e", r.mustGrant(m), succeeded("secret of another"))
			},
			want:  []string{`"decision":"DECISION_MISMATCH"`, `"accepted":false`},
			never: []string{"result", "grant", "expiresAt", "retryAfter", "ownAttempt", "raw"},
		},
		{
			name: "no common scheme", consumer: "orders", claim: `,"digests":[{"scheme":"raw","value":"AQ=="}]`, prepare: grantTo("orders", attemptA),
			want: []string{`"decision":"DECISION_MISMATCH"`},
		},
		{
			name: "no common scheme, accepted", consumer: "loose", claim: `,"digests":[{"scheme":"raw","value":"AQ=="}]`, prepare: grantTo("loose", attemptA),
			want: []string{`"decision":"DECISION_IN_PROGRESS"`},
		},
		{
			name: "expired lease, HOLD", consumer: "held", prepare: thenAdvance(grantTo("held", attemptA), 30*time.Second),
			want: []string{`"decision":"DECISION_IN_DOUBT"`, `"accepted":false`, `"retryAfter":"60s"`}, never: []string{"grant", "expiresAt"},
		},
		{
			name: "at the attempt limit", consumer: "capped", prepare: thenAdvance(grantTo("capped", attemptA), 30*time.Second),
			want: []string{`"decision":"DECISION_IN_DOUBT"`},
		},
		{
			name: "too old", consumer: "orders", prepare: noSetup, claim: "," + past,
			want: []string{`"decision":"DECISION_TOO_OLD"`, `"accepted":false`}, never: []string{"grant", "expiresAt", "retryAfter"},
		},
		{
			name: "store unavailable, FAIL_OPEN", consumer: "open",
			prepare: func(_ *testing.T, r *testServer) { r.injectFaults(failEveryCall(storage.ErrUnavailable)) },
			want:    []string{`"decision":"DECISION_UNPROTECTED"`, `"accepted":false`, `"consumer":"open"`, `"eventId":"e"`}, never: []string{"grant", "expiresAt"},
		},
	}
}

// Each claim is sent as JSON over HTTP, and then in process. The second has the same
// attempt ID, so it is a resend and must get the same decision.
func TestClaimDecisionFollowsRecordStateAndPolicy(t *testing.T) {
	t.Parallel()
	for _, row := range decisionRows() {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			r := newTestServer(t)
			row.prepare(t, r)
			status, body := r.post("shop", "Claim", fmt.Sprintf(`{"consumer":%q,"eventId":"e","attemptId":%q%s}`, row.consumer, attemptB, row.claim))
			if status != 200 {
				t.Fatalf("status %d, want 200: %s", status, body)
			}
			got := compactJSON(t, body)
			for _, part := range row.want {
				if !strings.Contains(got, part) {
					t.Errorf("%s\nlacks %s", got, part)
				}
			}
			for _, part := range row.never {
				if strings.Contains(got, part) {
					t.Errorf("%s\nmust not contain %s", got, part)
				}
			}
			if row.claim != "" {
				return
			}
			res, err := r.client("shop").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: row.consumer, EventId: "e", AttemptId: attemptB})
			if err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(got, `"decision":"`+res.GetDecision().String()+`"`) || res.Accepted == nil || res.GetProtocolVersion() != 1 {
				t.Errorf("in process: %v, want the same decision, accepted set and protocol version 1", res)
			}
			if row.check != nil {
				row.check(t, res)
			}
		})
	}
}

func TestReleasedAttemptCannotClaimAgain(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	released(t, r)
	_, err := r.client("shop").Claim(t.Context(), claimRequest("e", attemptA))
	if connect.CodeOf(err) != connect.CodeFailedPrecondition || errorInfo(t, err).GetReason() != warifuv1.Reason_REASON_ATTEMPT_ENDED || !errorInfo(t, err).GetNotApplied() {
		t.Errorf("claim by the released attempt = %v, want ATTEMPT_ENDED, not applied", err)
	}
}

// UNPROTECTED tells a worker to run the event without deduplication. Every other call
// returns an error that hides its cause.
func TestOnlyFailOpenClaimsGoUnprotectedInAnOutage(t *testing.T) {
	t.Parallel()
	rows := []struct {
		err        error
		failsOpen  bool // the FAIL_OPEN consumer gets UNPROTECTED
		code       connect.Code
		reason     warifuv1.Reason
		notApplied bool
		retry      bool // the error has a retry delay
	}{
		{storage.ErrUnavailable, true, connect.CodeUnavailable, warifuv1.Reason_REASON_STORE_UNAVAILABLE, true, true},
		{storage.ErrUnknown, true, connect.CodeUnavailable, warifuv1.Reason_REASON_OUTCOME_UNKNOWN, false, true},
		{storage.ErrFull, false, connect.CodeResourceExhausted, warifuv1.Reason_REASON_STORE_FULL, true, true},
		{storage.ErrClockSuspect, false, connect.CodeUnavailable, warifuv1.Reason_REASON_CLOCK_SUSPECT, true, true},
		{storage.ErrDamaged, true, connect.CodeInternal, warifuv1.Reason_REASON_INTERNAL, false, false},
		{storage.ErrClosed, false, connect.CodeUnavailable, warifuv1.Reason_REASON_SHUTTING_DOWN, true, true},
	}
	for _, row := range rows {
		t.Run(row.err.Error(), func(t *testing.T) {
			t.Parallel()
			r := newTestServer(t)
			c := r.client("shop")
			g := r.mustGrant(claimRequest("mine", attemptA))
			r.injectFaults(failEveryCall(fmt.Errorf("driver detail 4711: %w", row.err)))
			wantStoreError := func(what string, err error) {
				t.Helper()
				i := errorInfo(t, err)
				if connect.CodeOf(err) != row.code || i.GetReason() != row.reason || i.GetNotApplied() != row.notApplied {
					t.Errorf("%s: %v %v, want %v %v with not_applied = %v", what, err, i, row.code, row.reason, row.notApplied)
				}
				if (i.GetRetryAfter() != nil) != row.retry || (retryInfo(t, err) != nil) != row.retry {
					t.Errorf("%s: retry_after %v, RetryInfo %v, want both set = %v", what, i.GetRetryAfter(), retryInfo(t, err), row.retry)
				}
				if strings.Contains(err.Error(), "4711") {
					t.Errorf("%s leaks its cause: %v", what, err)
				}
			}
			_, err := c.Claim(t.Context(), claimRequest("e", attemptA))
			wantStoreError("claim", err)
			res, err := c.Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "open", EventId: "e", AttemptId: attemptA, Record: succeeded("x")})
			if row.failsOpen {
				if err != nil || res.GetDecision() != warifuv1.Decision_DECISION_UNPROTECTED || res.GetAccepted() || res.GetGrant() != nil {
					t.Errorf("FAIL_OPEN claim = %v, %v, want UNPROTECTED without a grant", res, err)
				}
			} else {
				wantStoreError("FAIL_OPEN claim", err)
			}
			_, err = c.Complete(t.Context(), &warifuv1.CompleteRequest{Consumer: "open", EventId: "mine", AttemptId: attemptA, Fence: g.GetFence(), Completion: succeeded("")})
			wantStoreError("complete", err)
			_, err = c.Release(t.Context(), &warifuv1.ReleaseRequest{Consumer: "open", EventId: "mine", AttemptId: attemptA, Fence: g.GetFence()})
			wantStoreError("release", err)
			ext, err := c.Extend(t.Context(), &warifuv1.ExtendRequest{Items: []*warifuv1.ExtendItem{{Consumer: "open", EventId: "mine", AttemptId: attemptA, Fence: g.GetFence()}}})
			if err != nil || ext.GetResults()[0].GetError().GetInfo().GetReason() != row.reason {
				t.Errorf("extend = %v, %v, want an item error %v", ext, err, row.reason)
			}
			if info := r.save("shop", saveItem(g, retryInAnHour())).GetError().GetInfo(); info.GetReason() != row.reason || info.GetNotApplied() != row.notApplied {
				t.Errorf("save = %v, want an item error %v with not_applied = %v", info, row.reason, row.notApplied)
			}
			batch, err := c.BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{
				claimRequest("f", attemptA), {Consumer: "open", EventId: "g", AttemptId: attemptA},
			}})
			if err != nil {
				t.Fatal(err)
			}
			closed, open := batch.GetResults()[0], batch.GetResults()[1]
			if closed.GetError().GetInfo().GetReason() != row.reason || closed.GetError().GetCode() != row.code.String() {
				t.Errorf("FAIL_CLOSED item = %v, want %v", closed, row.reason)
			}
			if got := open.GetClaim().GetDecision() == warifuv1.Decision_DECISION_UNPROTECTED; got != row.failsOpen {
				t.Errorf("FAIL_OPEN item = %v, want UNPROTECTED = %v", open, row.failsOpen)
			}
		})
	}
}

func TestReadWithAnUnknownOutcomeIsReportedAsNotApplied(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	r.injectFaults(failEveryCall(storage.ErrUnknown))
	_, err := r.client("shop").Lookup(t.Context(), &warifuv1.LookupRequest{Consumer: "orders", EventId: "e"})
	if i := errorInfo(t, err); i.GetReason() != warifuv1.Reason_REASON_STORE_UNAVAILABLE || !i.GetNotApplied() {
		t.Errorf("Lookup error = %v, want STORE_UNAVAILABLE, not applied", i)
	}
	_, err = r.adminClient("shop").ListClaims(t.Context(), &warifuv1.ListClaimsRequest{})
	if i := errorInfo(t, err); i.GetReason() != warifuv1.Reason_REASON_STORE_UNAVAILABLE || !i.GetNotApplied() {
		t.Errorf("ListClaims error = %v, want STORE_UNAVAILABLE, not applied", i)
	}
}

func TestWaitingClaimGetsTheResultWhenTheHolderCompletes(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	g := r.mustGrant(claimRequest("e", attemptA))
	answer := make(chan *warifuv1.ClaimResponse, 1)
	go func() {
		m := claimRequest("e", attemptB)
		withWait(30 * time.Second)(m)
		res, err := r.client("shop").Claim(r.t.Context(), m)
		if err != nil {
			t.Error(err)
		}
		answer <- res
	}()
	poll.Eventually(t, "the claim to wait", func() bool { return metricValue(t, r, "warifu_waiters") == 1 })
	if n := metricValue(t, r, "warifu_rpc_in_flight"); n != 0 {
		t.Errorf("%v calls in flight, want 0 because a waiting claim releases its slot", n)
	}
	r.mustComplete("e", g, succeeded("done"))
	res := <-answer
	if res.GetDecision() != warifuv1.Decision_DECISION_DUPLICATE || string(res.GetResult().GetResult()) != "done" {
		t.Errorf("after the wait: %v, want DUPLICATE with the result", res)
	}
}

// The client needs this so that it does not count the wait as part of the lease.
func TestGrantReportsHowLongItsClaimWaited(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	g := r.mustGrant(claimRequest("e", attemptA))
	answer := make(chan *warifuv1.ClaimResponse, 1)
	go func() {
		m := claimRequest("e", attemptB)
		withWait(30 * time.Second)(m)
		res, err := r.client("shop").Claim(r.t.Context(), m)
		if err != nil {
			t.Error(err)
		}
		answer <- res
	}()
	poll.Eventually(t, "the claim to wait", func() bool { return metricValue(t, r, "warifu_waiters") == 1 })
	r.clock.Advance(12 * time.Second)
	if _, err := r.client("shop").Release(t.Context(), &warifuv1.ReleaseRequest{
		Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: g.GetFence(),
	}); err != nil {
		t.Fatal(err)
	}
	late := (<-answer).GetGrant()
	if late.GetWaited().AsDuration() != 12*time.Second || late.GetLeaseRemaining().AsDuration() != claim.LeaseDefault {
		t.Errorf("grant = %v, want 12s waited and a full lease", late)
	}
	if g.GetWaited() != nil {
		t.Errorf("grant without a wait = %v, want waited unset", g)
	}
	m := claimRequest("unheld", attemptA)
	withWait(time.Second)(m)
	if res, err := r.client("shop").Claim(t.Context(), m); err != nil || res.GetGrant().GetWaited() != nil {
		t.Errorf("grant of a free event = %v, %v, want waited unset", res, err)
	}
	// The two claims that asked to wait are measured separately from the one that did not.
	for method, want := range map[string]float64{"Claim": 1, "ClaimWait": 2} {
		if got := metricValue(t, r, `warifu_rpc_duration_seconds_count{method="`+method+`"}`); got != want {
			t.Errorf("%v durations were recorded as %s, want %v", got, method, want)
		}
	}
}

func TestAttemptIDIsGeneratedOrNormalized(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	g := r.mustGrant(claimRequest("e", ""))
	if len(g.GetAttemptId()) != 36 || g.GetAttemptId()[14] != '4' {
		t.Fatalf("generated attempt ID %q is not a version 4 UUID", g.GetAttemptId())
	}
	r.mustComplete("e", g, succeeded("x"))
	upper := r.mustGrant(claimRequest("f", strings.ToUpper(attemptA)))
	if upper.GetAttemptId() != attemptA {
		t.Errorf("attempt ID = %q, want it as 8-4-4-4-12 in lower case", upper.GetAttemptId())
	}
	bare := r.mustGrant(claimRequest("f", strings.ReplaceAll(attemptA, "-", "")))
	if bare.GetAttemptId() != attemptA || bare.GetFence() != upper.GetFence() {
		t.Errorf("the same attempt ID without dashes = %v, want %v", bare, upper)
	}
}

func TestOnlyTheOwnerExtendsAndAResultCannotChange(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	c := r.client("shop")
	g := r.mustGrant(claimRequest("e", attemptA))
	r.clock.Advance(10 * time.Second)
	ext, err := c.Extend(t.Context(), &warifuv1.ExtendRequest{Items: []*warifuv1.ExtendItem{
		{Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: g.GetFence()},
		{Consumer: "orders", EventId: "e", AttemptId: attemptB, Fence: g.GetFence()},
		{Consumer: "orders", EventId: "e", AttemptId: "nonsense", Fence: g.GetFence()},
		{Consumer: "orders", EventId: "none", AttemptId: attemptA, Fence: 1},
	}})
	if err != nil {
		t.Fatal(err)
	}
	got := ext.GetResults()
	if a := got[0].GetExtend(); a.GetStatus() != warifuv1.Status_STATUS_OK || a.GetLeaseRemaining().AsDuration() != 30*time.Second || a.GetState() != warifuv1.State_STATE_IN_PROGRESS {
		t.Errorf("extend by the owner = %v, want OK with 30s remaining", a)
	}
	if a := got[1].GetExtend(); a.GetStatus() != warifuv1.Status_STATUS_STALE || a.GetLeaseRemaining() != nil {
		t.Errorf("extend by another attempt = %v, want STALE", a)
	}
	if e := got[2].GetError(); e.GetInfo().GetField() != "items[2].attempt_id" || e.GetCode() != "invalid_argument" {
		t.Errorf("extend with an invalid attempt ID = %v, want an error for items[2].attempt_id", e)
	}
	if a := got[3].GetExtend(); a.GetStatus() != warifuv1.Status_STATUS_STALE || a.GetState() != warifuv1.State_STATE_ABSENT {
		t.Errorf("extend of an unknown event = %v, want STALE and ABSENT", a)
	}
	r.mustComplete("e", g, succeeded("one"))
	r.mustComplete("e", g, succeeded("one")) // a resend
	res, err := c.Complete(t.Context(), &warifuv1.CompleteRequest{Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: g.GetFence(), Completion: succeeded("two")})
	if err != nil || res.GetStatus() != warifuv1.Status_STATUS_RESULT_CONFLICT || res.GetAccepted() || res.Accepted == nil || res.GetState() != warifuv1.State_STATE_COMPLETED {
		t.Errorf("completion with another result = %v, %v, want RESULT_CONFLICT, not accepted", res, err)
	}
	if n := metricValue(t, r, `warifu_transitions_total{kind="complete",status="ok"}`); n != 2 {
		t.Errorf("%v successful completions counted, want 2", n)
	}
}

func TestLookupAppliesLeaseAndRecordExpiry(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	lookup := func(consumer, event string) *warifuv1.ClaimRecord {
		t.Helper()
		res, err := r.client("shop").Lookup(t.Context(), &warifuv1.LookupRequest{Consumer: consumer, EventId: event})
		if err != nil {
			t.Fatal(err)
		}
		return res.GetRecord()
	}
	if rec := lookup("orders", "e"); rec.GetState() != warifuv1.State_STATE_ABSENT || rec.GetEventId() != "e" || rec.GetClaimedAt() != nil {
		t.Errorf("unknown event = %v, want ABSENT", rec)
	}
	m := &warifuv1.ClaimRequest{Consumer: "held", EventId: "e", AttemptId: attemptA}
	withDigest("raw", 4)(m)
	withEventTime(storagetest.Start.Add(-time.Minute))(m)
	r.mustGrant(m)
	rec := lookup("held", "e")
	if rec.GetState() != warifuv1.State_STATE_IN_PROGRESS || rec.GetLeaseUntil().AsTime() != storagetest.Start.Add(30*time.Second) ||
		rec.GetDigestSchemes()[0] != "raw" || rec.GetEventTime().AsTime() != storagetest.Start.Add(-time.Minute) || rec.GetOnLeaseLoss() != warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD {
		t.Errorf("granted event = %v, want IN_PROGRESS with its lease, digest scheme, event time and HOLD", rec)
	}
	r.clock.Advance(30 * time.Second)
	if rec := lookup("held", "e"); rec.GetState() != warifuv1.State_STATE_IN_DOUBT || rec.GetExpiresAt() != nil {
		t.Errorf("expired lease under HOLD = %v, want IN_DOUBT without an expiry", rec)
	}
	r.mustComplete("f", r.mustGrant(claimRequest("f", attemptA)), succeeded("body"))
	if rec := lookup("orders", "f"); string(rec.GetResult().GetResult()) != "body" || rec.GetState() != warifuv1.State_STATE_COMPLETED {
		t.Errorf("completed event = %v, want COMPLETED with its body", rec)
	}
	r.clock.Advance(claim.RetentionDefault)
	if rec := lookup("orders", "f"); rec.GetState() != warifuv1.State_STATE_ABSENT || rec.GetResult() != nil {
		t.Errorf("expired record = %v, want ABSENT", rec)
	}
}

func TestUndeclaredConsumerGetsDefaultsUnlessTheTenantIsStrict(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	c := r.client("shop")
	res, err := c.GetPolicy(t.Context(), &warifuv1.GetPolicyRequest{Consumer: "open"})
	if err != nil || !res.GetDeclared() || res.GetPolicy().GetOnUnavailable() != warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN || res.GetProtocolVersion() != 1 {
		t.Errorf("declared consumer = %v, %v, want its FAIL_OPEN policy", res, err)
	}
	res, err = c.GetPolicy(t.Context(), &warifuv1.GetPolicyRequest{Consumer: "made-up"})
	p := res.GetPolicy()
	if err != nil || res.GetDeclared() || p.GetRedeliveryWindow().AsDuration() != 24*time.Hour || p.GetRetention().AsDuration() != 48*time.Hour ||
		p.GetLeaseDefault().AsDuration() != 30*time.Second || p.GetOnLeaseLoss() != warifuv1.OnLeaseLoss_ON_LEASE_LOSS_REGRANT ||
		p.GetOnUnavailable() != warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED || p.GetResultBytesMax() != 256<<10 || len(res.GetVersion()) != 16 {
		t.Errorf("undeclared consumer = %v, %v, want the default policy", res, err)
	}
	_, err = r.client("strict").GetPolicy(t.Context(), &warifuv1.GetPolicyRequest{Consumer: "made-up"})
	if connect.CodeOf(err) != connect.CodeNotFound || errorInfo(t, err).GetReason() != warifuv1.Reason_REASON_UNKNOWN_CONSUMER {
		t.Errorf("undeclared consumer of a strict tenant = %v, want UNKNOWN_CONSUMER", err)
	}
	// A consumer that is no longer declared can finish its work, but not start more.
	granted, err := r.client("strict").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "known", EventId: "e", AttemptId: attemptA})
	if err != nil {
		t.Fatal(err)
	}
	r.dir.Swap(r.undeclared)
	done, err := r.client("strict").Complete(t.Context(), &warifuv1.CompleteRequest{
		Consumer: "known", EventId: "e", AttemptId: attemptA, Fence: granted.GetGrant().GetFence(), Completion: succeeded(""),
	})
	if err != nil || done.GetStatus() != warifuv1.Status_STATUS_OK {
		t.Errorf("completion for a removed consumer = %v, %v, want OK", done, err)
	}
	if res, err := r.client("strict").Lookup(t.Context(), &warifuv1.LookupRequest{Consumer: "known", EventId: "e"}); err != nil || res.GetRecord().GetState() != warifuv1.State_STATE_COMPLETED {
		t.Errorf("lookup for a removed consumer = %v, %v, want COMPLETED", res, err)
	}
	r.store.Reset()
	_, err = r.client("strict").Claim(t.Context(), claimRequest("e", attemptA))
	if errorInfo(t, err).GetReason() != warifuv1.Reason_REASON_UNKNOWN_CONSUMER || r.store.Calls(storagetest.InsertOrGet) != 0 {
		t.Errorf("claim for an undeclared consumer = %v, want UNKNOWN_CONSUMER without a store call", err)
	}
}
