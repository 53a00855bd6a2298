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

const (
	serverOpen   = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN
	serverClosed = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED
)

// A client may be stricter than the consumer's policy, never looser.
func TestEffectiveFailurePolicy(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ client, consumer, want FailurePolicy }{
		{AsDeclared, AsDeclared, FailClosed}, // nobody said anything
		{AsDeclared, FailClosed, FailClosed},
		{AsDeclared, FailOpen, FailOpen},
		{FailClosed, AsDeclared, FailClosed},
		{FailClosed, FailClosed, FailClosed},
		{FailClosed, FailOpen, FailClosed},
		{FailOpen, AsDeclared, FailOpen}, // what is compiled in holds
		{FailOpen, FailClosed, FailClosed},
		{FailOpen, FailOpen, FailOpen},
	} {
		if got := effectivePolicy(tt.client, tt.consumer); got != tt.want {
			t.Errorf("client %s, consumer %s: %s, want %s", tt.client, tt.consumer, got, tt.want)
		}
	}
}

// answers makes the fake answer GetPolicy as the test says.
func (f *fake) answers(policy func(context.Context, string) (*warifuv1.GetPolicyResponse, error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.policy = policy
}

func (f *fake) declare(version string, on warifuv1.OnUnavailable) {
	f.answers(func(_ context.Context, consumer string) (*warifuv1.GetPolicyResponse, error) {
		return policyOf(consumer, version, on), nil
	})
}

func (f *fake) unaskable(err error) {
	f.answers(func(context.Context, string) (*warifuv1.GetPolicyResponse, error) { return nil, err })
}

func policyIn(t *testing.T, c *Client) Policy {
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
		c, f := setup(t)
		f.declare("1", serverOpen)
		if p := policyIn(t, c); p.Version != "1" || p.OnUnavailable != FailOpen || p.Hold || p.Consumer != "billing" {
			t.Errorf("%+v", p)
		}
		for n := 2; n < 30; n++ {
			version := strconv.Itoa(n)
			f.declare(version, serverClosed)
			time.Sleep(fakeRefresh)
			synctest.Wait()
			if p := policyIn(t, c); p.Version != version || p.OnUnavailable != FailClosed {
				t.Fatalf("%s after the change to %s: %+v", fakeRefresh, version, p)
			}
		}
		if got, most := f.rpcs("GetPolicy"), 28*2+1; got > most {
			t.Errorf("asked %d times, want at most %d", got, most)
		}
	})
}

func TestPolicyWhileTheServerCannotBeAsked(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		err    error
		known  bool // a policy was learned before
		client FailurePolicy
		want   FailurePolicy
		keeps  bool // the policy that was learned
	}{
		{"never learned", unavailable(t, true), false, AsDeclared, FailClosed, false},
		{"never learned, compiled in", unavailable(t, true), false, FailOpen, FailOpen, false},
		{"last known", unavailable(t, true), true, AsDeclared, FailOpen, true},
		{"last known, stricter client", unavailable(t, true), true, FailClosed, FailClosed, true},
		{"an older server", connect.NewError(connect.CodeUnimplemented, ""), false, AsDeclared, FailClosed, false},
		{"the server says no", connect.NewError(connect.CodePermissionDenied, ""), true, AsDeclared, FailClosed, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t, WithFailurePolicy(tt.client), WithRetry(RetryPolicy{Tries: 1}))
				f.declare("1", serverOpen)
				if tt.known {
					policyIn(t, c)
				}
				f.unaskable(tt.err)
				f.fail(func(context.Context, string) error { return unavailable(t, true) })
				time.Sleep(time.Minute)
				p, err := c.Policy(t.Context(), "billing")
				if p.OnUnavailable != tt.want || (p.Version == "1") != tt.keeps || (err == nil) != tt.keeps || p.Hold == tt.keeps || p.Consumer != "billing" {
					t.Errorf("%+v, %v", p, err)
				}
				answer, err := c.Claim(t.Context(), event("e"))
				e, ok := errors.AsType[*Error](err)
				if closed := ok && errors.Is(err, ErrUnavailable) && e.OnUnavailable == FailClosed; closed != (tt.want == FailClosed) {
					t.Errorf("claim: %#v", err)
				}
				if open := err == nil && answer.Decision == Unprotected; open != (tt.want == FailOpen) {
					t.Errorf("claim: %+v", answer)
				}
				f.fail(nil) // so that it can be reconciled
				// Asked again, neither rarely nor all the time.
				before := f.rpcs("GetPolicy")
				time.Sleep(10 * refreshDefault)
				if got := f.rpcs("GetPolicy") - before; got < 10 || got > 20 {
					t.Errorf("asked %d times in %s", got, 10*refreshDefault)
				}
				f.declare("2", serverOpen)
				time.Sleep(refreshDefault)
				synctest.Wait()
				if p := policyIn(t, c); p.Version != "2" {
					t.Errorf("when it could be asked again: %+v", p)
				}
			})
		})
	}
}

// A claim does not wait for a policy, only who asks for it does, and all of them
// for the same question.
func TestClaimsDoNotWaitForPolicies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
		f.answers(func(ctx context.Context, _ string) (*warifuv1.GetPolicyResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		began := time.Now()
		for i := range 100 {
			if _, err := c.Claim(t.Context(), event(strconv.Itoa(i))); err != nil {
				t.Fatal(err)
			}
		}
		if d := time.Since(began); d != 0 {
			t.Errorf("claims waited %s", d)
		}
		errs := make(chan error)
		for range 10 {
			go func() { errs <- second(c.Policy(t.Context(), "billing")) }()
		}
		for range 10 {
			if err := <-errs; !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrOutcomeUnknown) {
				t.Errorf("error: %v", err)
			}
		}
		if d := time.Since(began); d != timeoutDefault || f.rpcs("GetPolicy") != 1 {
			t.Errorf("ten waited %s for %d questions", d, f.rpcs("GetPolicy"))
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := c.Policy(ctx, "another"); !errors.Is(err, context.Canceled) {
			t.Errorf("who does not wait: %v", err)
		}
	})
}

// A policy that is at hand is had by whoever asks, in a hurry or not.
func TestKnownPolicyNeedsNoTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
		f.declare("1", serverOpen)
		policyIn(t, c)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for range 50 { // a select would choose by chance
			if p, err := c.Policy(ctx, "billing"); err != nil || p.OnUnavailable != FailOpen {
				t.Fatalf("%+v, %v", p, err)
			}
		}
	})
}

func TestPoliciesAreBoundedAndForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
		const refresh = 10 * time.Minute
		f.answers(func(_ context.Context, consumer string) (*warifuv1.GetPolicyResponse, error) {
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
		if got := f.rpcs("GetPolicy"); got != consumersMax {
			t.Errorf("asked for %d consumers, want %d", got, consumersMax)
		}
		late := "c" + strconv.Itoa(consumersMax+1)
		if got := c.policies.current(c.policies.use(late)).OnUnavailable; got != FailClosed {
			t.Errorf("one too many: %s", got)
		}
		if p, err := c.Policy(t.Context(), late); err != nil || p.OnUnavailable != FailOpen || f.rpcs("GetPolicy") != consumersMax+1 {
			t.Errorf("one too many, asked for: %+v, %v", p, err)
		}
		// One stays in use. That a policy is unused is noticed when it is asked for.
		for range 7 {
			time.Sleep(policyIdle / 4)
			if _, err := c.Claim(t.Context(), Event{Consumer: "c0", ID: "e"}); err != nil {
				t.Fatal(err)
			}
		}
		if got := len(*c.policies.entries.Load()); got != 1 {
			t.Errorf("%d consumers are remembered, want 1", got)
		}
		before := f.rpcs("GetPolicy")
		time.Sleep(refresh)
		if got := f.rpcs("GetPolicy") - before; got < 1 || got > 2 {
			t.Errorf("%d questions for one consumer in %s", got, refresh)
		}
	})
}

func TestCloseEndsTheQuestionsForPolicies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
		f.answers(func(ctx context.Context, _ string) (*warifuv1.GetPolicyResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		if _, err := c.Claim(t.Context(), event("e")); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		began := time.Now()
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		if d := time.Since(began); d != 0 {
			t.Errorf("Close waited %s for an answer nobody needs", d)
		}
		if p, err := c.Policy(t.Context(), "billing"); !errors.Is(err, ErrClosed) || p.OnUnavailable != FailClosed {
			t.Errorf("%+v, %v", p, err)
		}
	})
}

func TestReadPolicy(t *testing.T) {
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
		t.Errorf("%+v, %s, %v", got, after, err)
	}
	for name, tt := range map[string]struct {
		edit    func(*warifuv1.GetPolicyResponse)
		trusted bool
		after   time.Duration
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
		if (err == nil) != tt.trusted || after != tt.after || err != nil && !errors.Is(err, ErrReply) {
			t.Errorf("%s: %s, %v", name, after, err)
		}
		if tt.trusted && (!got.Hold || (got.OnUnavailable == FailOpen) != (r.GetPolicy().GetOnUnavailable() == serverOpen)) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

// TestRestoredIsARefusal: a store that says what it has forgotten was asked. Nothing
// runs unprotected for it.
func TestRestoredIsARefusal(t *testing.T) {
	t.Parallel()
	c, f := setup(t, WithFailurePolicy(FailOpen), WithRetry(RetryPolicy{Tries: 1}))
	f.fail(func(context.Context, string) error {
		return rpcError(t, connect.CodeUnavailable, &warifuv1.ErrorInfo{Reason: warifuv1.Reason_REASON_RESTORED, NotApplied: true})
	})
	_, err := c.Claim(t.Context(), event("e"))
	if e, ok := errors.AsType[*Error](err); !ok || !errors.Is(err, ErrUnavailable) || e.OnUnavailable != FailClosed {
		t.Errorf("%#v", err)
	}
}
