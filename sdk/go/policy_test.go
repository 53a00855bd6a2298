package warifu

import (
	"context"
	"errors"
	"reflect"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// During an outage, failing open runs events unprotected, without a grant, and failing closed returns
// an error. Under Hold, an expired lease blocks its event instead of allowing a takeover.

const (
	serverOpen   = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN
	serverClosed = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED
)

// As the consumer's policy, AsDeclared means that the client has not fetched one.
func TestClientMayBeStricterThanThePolicyButNeverLooser(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ client, consumer, want FailurePolicy }{
		{AsDeclared, AsDeclared, FailClosed}, // the default
		{AsDeclared, FailClosed, FailClosed},
		{AsDeclared, FailOpen, FailOpen},
		{FailClosed, AsDeclared, FailClosed},
		{FailClosed, FailClosed, FailClosed},
		{FailClosed, FailOpen, FailClosed},
		{FailOpen, AsDeclared, FailOpen}, // the client's option applies
		{FailOpen, FailClosed, FailClosed},
		{FailOpen, FailOpen, FailOpen},
	} {
		if got := effectivePolicy(tt.client, tt.consumer); got != tt.want {
			t.Errorf("client %s, consumer %s: %s, want %s", tt.client, tt.consumer, got, tt.want)
		}
	}
}

func (f *fakeServer) setGetPolicy(policy func(context.Context, string) (*warifuv1.GetPolicyResponse, error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.getPolicy = policy
}

func (f *fakeServer) setPolicy(version string, on warifuv1.OnUnavailable) {
	f.setGetPolicy(func(_ context.Context, consumer string) (*warifuv1.GetPolicyResponse, error) {
		return policyOf(consumer, version, on), nil
	})
}

func (f *fakeServer) failGetPolicy(err error) {
	f.setGetPolicy(func(context.Context, string) (*warifuv1.GetPolicyResponse, error) { return nil, err })
}

func fetchPolicy(t *testing.T, c *Client) Policy {
	t.Helper()
	p, err := c.Policy(t.Context(), "billing")
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPolicyIsRefreshed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		f.setPolicy("1", serverOpen)
		if p := fetchPolicy(t, c); p.Version != "1" || p.OnUnavailable != FailOpen || p.Hold || p.Consumer != "billing" {
			t.Errorf("policy = %+v, want version 1 for billing, failing open, without Hold", p)
		}
		for n := 2; n < 30; n++ {
			version := strconv.Itoa(n)
			f.setPolicy(version, serverClosed)
			time.Sleep(fakeRefresh)
			synctest.Wait()
			if p := fetchPolicy(t, c); p.Version != version || p.OnUnavailable != FailClosed {
				t.Fatalf("%s after the change to version %s, the policy is %+v; want that version, failing closed", fakeRefresh, version, p)
			}
		}
		// Jitter allows two fetches in each of the 28 intervals, after the first fetch.
		if got, most := f.rpcCount("GetPolicy"), 28*2+1; got > most {
			t.Errorf("%d fetches, want at most %d", got, most)
		}
	})
}

func TestCachedPolicySurvivesAnOutageButNotADenial(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		err    error
		known  bool // a FAIL_OPEN policy was fetched before the errors began
		client FailurePolicy
		want   FailurePolicy
		keeps  bool // the client keeps that policy
	}{
		{"never fetched", storeUnavailableError(t, true), false, AsDeclared, FailClosed, false},
		{"never fetched, fail-open client", storeUnavailableError(t, true), false, FailOpen, FailOpen, false},
		{"last known", storeUnavailableError(t, true), true, AsDeclared, FailOpen, true},
		{"last known, stricter client", storeUnavailableError(t, true), true, FailClosed, FailClosed, true},
		{"an unknown call", connect.NewError(connect.CodeUnimplemented, ""), false, AsDeclared, FailClosed, false},
		{"permission denied", connect.NewError(connect.CodePermissionDenied, ""), true, AsDeclared, FailClosed, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t, WithFailurePolicy(tt.client), WithRetry(RetryPolicy{Tries: 1}))
				f.setPolicy("1", serverOpen)
				if tt.known {
					fetchPolicy(t, c)
				}
				f.failGetPolicy(tt.err)
				f.setBeforeRPC(func(context.Context, string) error { return storeUnavailableError(t, true) })
				time.Sleep(time.Minute)
				p, err := c.Policy(t.Context(), "billing")
				if p.OnUnavailable != tt.want || (p.Version == "1") != tt.keeps || (err == nil) != tt.keeps || p.Hold == tt.keeps || p.Consumer != "billing" {
					t.Errorf("Policy = %+v, %v; want %s, from the cached policy = %t (else Hold and an error)", p, err, tt.want, tt.keeps)
				}
				claim, err := c.Claim(t.Context(), event("e"))
				e, ok := errors.AsType[*Error](err)
				if closed := ok && errors.Is(err, ErrUnavailable) && e.OnUnavailable == FailClosed; closed != (tt.want == FailClosed) {
					t.Errorf("Claim error = %#v, want the behavior of %s", err, tt.want)
				}
				if open := err == nil && claim.Decision == Unprotected; open != (tt.want == FailOpen) {
					t.Errorf("Claim = %+v, want the behavior of %s", claim, tt.want)
				}
				f.setBeforeRPC(nil) // so that it can be reconciled
				// The client keeps fetching at about the default interval.
				before := f.rpcCount("GetPolicy")
				time.Sleep(10 * refreshDefault)
				if got := f.rpcCount("GetPolicy") - before; got < 10 || got > 20 {
					t.Errorf("%d fetches in %s, want 10 to 20", got, 10*refreshDefault)
				}
				f.setPolicy("2", serverOpen)
				time.Sleep(refreshDefault)
				synctest.Wait()
				if p := fetchPolicy(t, c); p.Version != "2" {
					t.Errorf("policy after the recovery = %+v, want version 2", p)
				}
			})
		})
	}
}

// Only Policy calls wait for the fetch, and concurrent ones share it.
func TestClaimsDoNotWaitForPolicies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		f.setGetPolicy(func(ctx context.Context, _ string) (*warifuv1.GetPolicyResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		start := time.Now()
		for i := range 100 {
			if _, err := c.Claim(t.Context(), event(strconv.Itoa(i))); err != nil {
				t.Fatal(err)
			}
		}
		if d := time.Since(start); d != 0 {
			t.Errorf("the claims waited %s, want 0", d)
		}
		errs := make(chan error)
		for range 10 {
			go func() { errs <- errOf(c.Policy(t.Context(), "billing")) }()
		}
		for range 10 {
			if err := <-errs; !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrOutcomeUnknown) {
				t.Errorf("Policy = %v, want ErrUnavailable with a known outcome", err)
			}
		}
		if d := time.Since(start); d != timeoutDefault || f.rpcCount("GetPolicy") != 1 {
			t.Errorf("ten Policy calls waited %s for %d fetches, want one timeout and 1 fetch", d, f.rpcCount("GetPolicy"))
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := c.Policy(ctx, "another"); !errors.Is(err, context.Canceled) {
			t.Errorf("Policy with a canceled context = %v, want context.Canceled", err)
		}
	})
}

func TestCachedPolicyIsReturnedEvenWithACanceledContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		f.setPolicy("1", serverOpen)
		fetchPolicy(t, c)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for range 50 { // a select on the context would fail at random
			if p, err := c.Policy(ctx, "billing"); err != nil || p.OnUnavailable != FailOpen {
				t.Fatalf("Policy = %+v, %v; want the cached policy", p, err)
			}
		}
	})
}

func TestPolicyCacheIsBoundedAndEvictsIdleConsumers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		const refresh = 10 * time.Minute
		f.setGetPolicy(func(_ context.Context, consumer string) (*warifuv1.GetPolicyResponse, error) {
			r := policyOf(consumer, "1", serverOpen)
			r.RefreshAfter = durationpb.New(refresh)
			return r, nil
		})
		for i := range consumersMax + 10 {
			e := Event{Consumer: "c" + strconv.Itoa(i), ID: "e"}
			if _, err := c.Claim(t.Context(), e); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		if got := f.rpcCount("GetPolicy"); got != consumersMax {
			t.Errorf("fetched policies of %d consumers, want %d", got, consumersMax)
		}
		uncached := "c" + strconv.Itoa(consumersMax+1)
		if got := c.policies.current(c.policies.use(uncached)).OnUnavailable; got != FailClosed {
			t.Errorf("consumer beyond the limit: policy %s, want FailClosed", got)
		}
		if p, err := c.Policy(t.Context(), uncached); err != nil || p.OnUnavailable != FailOpen || f.rpcCount("GetPolicy") != consumersMax+1 {
			t.Errorf("consumer beyond the limit: Policy = %+v, %v; want FailOpen from one direct fetch", p, err)
		}
		// One consumer stays in use. The others are evicted when their next refresh is due.
		for range 7 { // 105 minutes: policyIdle is an hour
			time.Sleep(policyIdle / 4)
			if _, err := c.Claim(t.Context(), Event{Consumer: "c0", ID: "e"}); err != nil {
				t.Fatal(err)
			}
		}
		if got := len(*c.policies.entries.Load()); got != 1 {
			t.Errorf("%d consumers are cached, want 1", got)
		}
		before := f.rpcCount("GetPolicy")
		time.Sleep(refresh)
		if got := f.rpcCount("GetPolicy") - before; got < 1 || got > 2 {
			t.Errorf("%d fetches in %s, want 1 or 2 for the remaining consumer", got, refresh)
		}
	})
}

func TestCloseCancelsPolicyFetches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		f.setGetPolicy(func(ctx context.Context, _ string) (*warifuv1.GetPolicyResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		if _, err := c.Claim(t.Context(), event("e")); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		start := time.Now()
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		if d := time.Since(start); d != 0 {
			t.Errorf("Close waited %s for a policy fetch, want 0", d)
		}
		if p, err := c.Policy(t.Context(), "billing"); !errors.Is(err, ErrClosed) || p.OnUnavailable != FailClosed {
			t.Errorf("Policy after Close = %+v, %v; want FailClosed and ErrClosed", p, err)
		}
	})
}

// Unknown enum values are read as the safe choices: fail closed and Hold.
func TestPolicyReplyIsValidatedAndItsRefreshIntervalClamped(t *testing.T) {
	t.Parallel()
	full := func() *warifuv1.GetPolicyResponse {
		r := policyOf("billing", "v", serverOpen)
		r.Declared, r.Labels = true, []string{"loadtest", "team-a"}
		r.Policy = &warifuv1.Policy{
			OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD, OnUnavailable: serverOpen, RedeliveryWindow: durationpb.New(1),
			Retention: durationpb.New(2), LeaseDefault: durationpb.New(3), LeaseMax: durationpb.New(4), HoldMax: durationpb.New(5),
			AttemptsMax: 6, ResultBytesMax: 7, DigestRequired: true, AcceptNoCommonScheme: true,
		}
		return r
	}
	want := Policy{
		Consumer: "billing", Version: "v", Declared: true, OnUnavailable: FailOpen, Hold: true, Window: 1, Retention: 2, LeaseDefault: 3,
		LeaseMax: 4, HoldMax: 5, AttemptsMax: 6, ResultBytesMax: 7, DigestRequired: true, AcceptNoCommonScheme: true,
		Labels: []string{"loadtest", "team-a"},
	}
	if got, after, err := readPolicy("billing", full()); err != nil || !reflect.DeepEqual(got, want) || after != fakeRefresh {
		t.Errorf("readPolicy = %+v, %s, %v; want %+v, %s", got, after, err, want, fakeRefresh)
	}
	for name, tt := range map[string]struct {
		edit    func(*warifuv1.GetPolicyResponse)
		valid   bool
		refresh time.Duration
	}{
		"another version":      {func(r *warifuv1.GetPolicyResponse) { r.ProtocolVersion = 2 }, false, 0},
		"another consumer":     {func(r *warifuv1.GetPolicyResponse) { r.Consumer = "b" }, false, 0},
		"no policy":            {func(r *warifuv1.GetPolicyResponse) { r.Policy = nil }, false, 0},
		"no policy version":    {func(r *warifuv1.GetPolicyResponse) { r.Version = "" }, false, 0},
		"no refresh":           {func(r *warifuv1.GetPolicyResponse) { r.RefreshAfter = nil }, true, refreshDefault},
		"refresh too often":    {func(r *warifuv1.GetPolicyResponse) { r.RefreshAfter = durationpb.New(-1) }, true, refreshMin},
		"refresh too seldom":   {func(r *warifuv1.GetPolicyResponse) { r.RefreshAfter = durationpb.New(99 * time.Hour) }, true, refreshMax},
		"unknown failure":      {func(r *warifuv1.GetPolicyResponse) { r.Policy.OnUnavailable = 99 }, true, fakeRefresh},
		"unknown lease policy": {func(r *warifuv1.GetPolicyResponse) { r.Policy.OnLeaseLoss = 99 }, true, fakeRefresh},
	} {
		r := full()
		tt.edit(r)
		got, after, err := readPolicy("billing", r)
		if (err == nil) != tt.valid || after != tt.refresh || err != nil && !errors.Is(err, ErrReply) {
			t.Errorf("%s: refresh %s, error %v; want %s and valid = %t (else ErrReply)", name, after, err, tt.refresh, tt.valid)
		}
		if tt.valid && (!got.Hold || (got.OnUnavailable == FailOpen) != (r.GetPolicy().GetOnUnavailable() == serverOpen)) {
			t.Errorf("%s: policy = %+v, want Hold, and FailOpen only if the reply specifies it", name, got)
		}
	}
}

// RESTORED means that the store has lost records. That is a refusal, although its code is Unavailable.
func TestRestoredStoreErrorDoesNotFailOpen(t *testing.T) {
	t.Parallel()
	c, f := newClientAndFake(t, WithFailurePolicy(FailOpen), WithRetry(RetryPolicy{Tries: 1}))
	f.setBeforeRPC(func(context.Context, string) error {
		return rpcError(t, connect.CodeUnavailable, &warifuv1.ErrorInfo{Reason: warifuv1.Reason_REASON_RESTORED, NotApplied: true})
	})
	_, err := c.Claim(t.Context(), event("e"))
	if e, ok := errors.AsType[*Error](err); !ok || !errors.Is(err, ErrUnavailable) || e.OnUnavailable != FailClosed {
		t.Errorf("Claim = %#v, want ErrUnavailable, failing closed", err)
	}
}
