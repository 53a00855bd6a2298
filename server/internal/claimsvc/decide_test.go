package claimsvc

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/breaker"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// While the circuit breaker is open, a call that skips the store needs no concurrency slot.
// A claim that might exceed a quota needs a store lookup first.
func TestOnlyClaimsWithinQuotaSkipTheStoreInAnOutage(t *testing.T) {
	t.Parallel()
	quotas, err := quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }})
	if err != nil {
		t.Fatal(err)
	}
	const claims, batches = warifuv1connect.ClaimServiceClaimProcedure, warifuv1connect.ClaimServiceBatchClaimProcedure
	for name, row := range map[string]struct {
		class     overload.Class
		procedure string
		limits    quota.Limits
		quotas    *quota.Quotas
		want      bool
	}{
		"claims":                   {overload.Claim, claims, quota.Limits{}, quotas, true},
		"without quotas":           {overload.Claim, claims, quota.Limits{}, nil, true},
		"batches":                  {overload.Claim, batches, quota.Limits{Keys: claim.BatchItemsMax}, quotas, true},
		"a claim that fits":        {overload.Claim, claims, quota.Limits{Keys: 1}, quotas, true},
		"a batch that may not fit": {overload.Claim, batches, quota.Limits{Keys: claim.BatchItemsMax - 1}, quotas, false},
		"completions":              {overload.Finish, warifuv1connect.ClaimServiceCompleteProcedure, quota.Limits{}, quotas, false},
		"reads":                    {overload.Read, warifuv1connect.ClaimServiceLookupProcedure, quota.Limits{}, nil, false},
		"lists":                    {overload.Console, warifuv1connect.ClaimAdminServiceListClaimsProcedure, quota.Limits{}, quotas, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := New(Config{Quotas: row.quotas, QuotaDefaults: row.limits})
			call := &interceptor.Call{Method: &interceptor.Method{Class: row.class}, Principal: &tenant.Principal{Tenant: &tenant.Tenant{ID: 1}}}
			if got := s.skipsStore(call, connect.Spec{Procedure: row.procedure}); got != row.want {
				t.Errorf("skipsStore = %v, want %v", got, row.want)
			}
		})
	}
}

// outageStub is both an unavailable store and a stream that receives an empty message.
type outageStub struct {
	storage.Store
	connect.ServerStream
}

func (outageStub) Transition(context.Context, []claim.Transition) ([]storage.Found, error) {
	return nil, storage.ErrUnavailable
}

func (outageStub) Receive(any) error { return nil }

// The in-flight limit bounds the memory of request bodies, so it still applies.
func TestClaimInAnOutageCountsAsInFlightButTakesNoSlot(t *testing.T) {
	t.Parallel()
	now := time.Now()
	b, err := breaker.New(breaker.Config{Clock: func() time.Time { now = now.Add(time.Second); return now }})
	if err != nil {
		t.Fatal(err)
	}
	limiter, err := interceptor.NewLimiter(10)
	if err != nil {
		t.Fatal(err)
	}
	s := New(Config{Limiter: limiter, Breaker: b})
	usageDuringClaim := func() (inFlight int64, slots int) {
		handler := s.Limit()(func(_ context.Context, _ connect.Spec, stream connect.ServerStream) error {
			err := stream.Receive(nil)
			inFlight, slots = limiter.InFlight(), limiter.Working()
			return err
		})
		call := &interceptor.Call{Context: t.Context(), Method: &interceptor.Method{Class: overload.Claim}, Principal: &tenant.Principal{}}
		if err := handler(call, connect.Spec{StreamType: connect.StreamTypeUnary}, outageStub{}); err != nil {
			t.Fatal(err)
		}
		return inFlight, slots
	}
	if inFlight, slots := usageDuringClaim(); inFlight != 1 || slots != 1 {
		t.Errorf("healthy store: %d in flight and %d slots, want 1 and 1", inFlight, slots)
	}
	for store := b.Watch(outageStub{}); !b.Away(); {
		_, _ = store.Transition(t.Context(), make([]claim.Transition, 1)) // fails until the breaker opens
	}
	if inFlight, slots := usageDuringClaim(); inFlight != 1 || slots != 0 {
		t.Errorf("open breaker: %d in flight and %d slots, want 1 and 0", inFlight, slots)
	}
	if limiter.InFlight() != 0 {
		t.Error("a finished call still counts as in flight")
	}
}

// To fail open is to return UNPROTECTED in an outage, so that the handler runs without deduplication.
// The server must first log the run in its local journal. Without one, it returns an error.
// The response has the time of the breaker's next probe. The logged error names the missing journal.
func TestFailOpenConsumerFailsClosedWithoutAJournal(t *testing.T) {
	t.Parallel()
	const after = 1234 * time.Millisecond
	s := New(Config{})
	state := failOpenCall(t)
	requests := []claim.Request{{Key: claim.Key{Tenant: 1, Consumer: "c", EventID: "e"}, Attempt: claim.AttemptID{1}}}
	results := []arbiter.Answered{{Err: apierr.BreakerOpen(after)}}
	s.applyFailurePolicy(t.Context(), state, &interceptor.Call{Principal: &tenant.Principal{}}, requests, results)
	f := apierr.ForWrite(results[0].Err)
	if f.Reason != warifuv1.Reason_REASON_STORE_UNAVAILABLE || f.RetryAfter() != after || !f.NotApplied() {
		t.Errorf("error = %+v, want STORE_UNAVAILABLE, not applied, with the breaker's retry delay", f)
	}
	if !errors.Is(f, breaker.ErrAway) || !errors.Is(f, storage.ErrUnavailable) || !strings.Contains(f.Error(), "journal") {
		t.Errorf("error = %q, want it to wrap ErrAway and ErrUnavailable and to mention the journal", f.Error())
	}
}

// A disconnected caller never receives UNPROTECTED, so the journal must not record a run for it.
func TestOnlyAConnectedCallerFailsOpenAndIsJournaled(t *testing.T) {
	t.Parallel()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	j, err := journal.New(journal.Config{Dir: filepath.Join(t.TempDir(), "journal"), Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := j.Close(); err != nil {
			t.Error(err)
		}
	}()
	call := &interceptor.Call{Principal: &tenant.Principal{KeyID: "k"}, RequestID: "r"}
	failClaim := func(ctx context.Context, j *journal.Journal) arbiter.Answered {
		s := New(Config{Journal: j, Clock: func() time.Time { return call.Began }})
		state := failOpenCall(t)
		requests := []claim.Request{{Key: claim.Key{Tenant: 1, Consumer: "c", EventID: "e"}, Attempt: claim.AttemptID{1}}}
		results := []arbiter.Answered{{Err: storage.ErrUnknown}}
		s.applyFailurePolicy(ctx, state, call, requests, results)
		return results[0]
	}
	if a := failClaim(canceled, j); a.Err == nil {
		t.Error("a canceled call failed open, want an error")
	}
	if a := failClaim(t.Context(), nil); a.Err == nil || apierr.ForWrite(a.Err).Reason != warifuv1.Reason_REASON_OUTCOME_UNKNOWN {
		t.Errorf("without a journal: got %+v, want OUTCOME_UNKNOWN", a)
	}
	if a := failClaim(t.Context(), j); a.Err != nil || a.Decision != claim.Unprotected {
		t.Errorf("a connected caller got %+v, want UNPROTECTED", a)
	}
	entries := 0
	for r, err := range j.All(0) {
		if entries++; err != nil || r.Key.EventID != "e" || r.RequestID != "r" || r.KeyID != "k" {
			t.Errorf("journal entry = %+v (error %v), want event e, request r and key k", r, err)
		}
	}
	if entries != 1 {
		t.Errorf("the journal has %d entries, want 1", entries)
	}
}

// failOpenCall returns the state of a call whose tenant has the FAIL_OPEN consumer "c".
func failOpenCall(t *testing.T) *callState {
	t.Helper()
	table, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "shop", Consumers: []tenant.ConsumerConfig{{Name: "c", OnUnavailable: tenant.FailOpen}}}})
	if err != nil {
		t.Fatal(err)
	}
	shop, _ := table.Tenant("shop")
	return &callState{Validator: wire.Validator{Tenant: shop}}
}
