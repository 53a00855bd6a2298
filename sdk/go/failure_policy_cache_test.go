package warifu

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// During an outage, a consumer's policy either fails closed, with an error, or fails open: the event
// runs unprotected, without a grant, unless the client's local cache shows that it is a duplicate.

// delayPolicy makes GetPolicy return the failure policy on, or err, after the delay d.
func (f *fakeServer) delayPolicy(d time.Duration, on warifuv1.OnUnavailable, err error) {
	f.setGetPolicy(func(ctx context.Context, consumer string) (*warifuv1.GetPolicyResponse, error) {
		if backoff.Sleep(ctx, d) != nil {
			return nil, ctx.Err()
		}
		r := policyOf(consumer, "1", on)
		r.Policy.RedeliveryWindow = durationpb.New(fakeWindow)
		return r, err
	})
}

// The client caches completions and grants while its first policy fetch is in flight, in case the
// policy is FAIL_OPEN. They expire with the redelivery window. A client that cannot fail open
// caches nothing.
func TestEventsBeforeThePolicyArrivesAreCachedForAnOutage(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		client  FailurePolicy
		err     error         // the error of GetPolicy
		cached  bool          // the client is expected to cache the events
		latency time.Duration // of each request
		after   time.Duration // the time from the start of the outage to the duplicate
		want    Decision
	}{
		"policy arrives after the events": {cached: true, want: Duplicate},
		"policy arrives during a request": {cached: true, latency: 2 * time.Second, want: Duplicate},
		"within the window":               {cached: true, after: fakeWindow - 3*time.Second, want: Duplicate},
		"after the window":                {cached: true, after: fakeWindow, want: Unprotected},
		"fail-closed client":              {client: FailClosed},
		"policy fetch denied":             {err: connect.NewError(connect.CodePermissionDenied, "no")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}), WithFailurePolicy(tt.client))
				f.delayPolicy(time.Second, serverOpen, tt.err)
				f.beforeRPC = func(context.Context, string) error { time.Sleep(tt.latency); return nil }
				if tt.err != nil {
					_, _ = c.Policy(t.Context(), "billing") // fails
				}
				if r, err := c.Do(t.Context(), event("done"), handlerReturning(Completion{Body: []byte("42")}, nil)); !r.Applied {
					t.Fatal(err)
				}
				held, err := c.Claim(t.Context(), event("held"))
				if err != nil || (held.Grant.active != nil) != tt.cached {
					t.Fatalf("Claim = %+v, %v; want it tracked locally = %t", held, err, tt.cached)
				}
				time.Sleep(time.Second)
				synctest.Wait() // the policy arrives at this same instant
				f.startOutage()
				if !tt.cached {
					if _, err := c.Do(t.Context(), event("done"), mustNotRun(t)); !errors.Is(err, ErrUnavailable) {
						t.Errorf("Do in the outage = %v, want ErrUnavailable", err)
					}
					f.endOutage()
					return
				}
				if a, err := c.Claim(t.Context(), event("held")); err != nil || a.Decision != InProgress {
					t.Errorf("Claim of the held event = %+v, %v; want InProgress", a, err)
				}
				time.Sleep(tt.after)
				fetchPolicy(t, c)
				if a, err := c.Claim(t.Context(), event("done")); err != nil || a.Decision != tt.want || a.Local != (tt.want == Duplicate) {
					t.Errorf("Claim of the completed event = %+v, %v; want %s, local only if a duplicate", a, err, tt.want)
				}
				f.endOutage()
			})
		})
	}
}

// A client configured with FailOpen must not be looser than the consumer's policy. So when a claim
// fails, it waits for the policy fetch in flight. If that fails too, it fails open.
func TestFailOpenClientWaitsForThePolicyBeforeRunning(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		on   warifuv1.OnUnavailable
		err  error
		runs bool
	}{
		"closed":             {on: serverClosed},
		"open":               {on: serverOpen, runs: true},
		"policy fetch fails": {err: connect.NewError(connect.CodeUnavailable, "down"), runs: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}), WithFailurePolicy(FailOpen))
				f.delayPolicy(100*time.Millisecond, tt.on, tt.err)
				f.setBeforeRPC(func(context.Context, string) error { return storeUnavailableError(t, true) })
				ran := false
				_, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
					ran = true
					return Completion{}, nil
				})
				if e, _ := errors.AsType[*Error](err); ran != tt.runs || (err == nil) != tt.runs || e != nil && e.OnUnavailable != FailClosed {
					t.Errorf("ran = %v with error %v, want %v, and a fail-closed error otherwise", ran, err, tt.runs)
				}
				f.endOutage()
			})
		})
	}
	synctest.Test(t, func(t *testing.T) { // the wait ends with the caller's context
		c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}), WithFailurePolicy(FailOpen))
		f.delayPolicy(time.Minute, serverOpen, nil)
		f.startOutage()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		if _, err := c.Do(ctx, event("e"), mustNotRun(t)); !errors.Is(err, ErrUnavailable) || time.Since(start) != time.Second {
			t.Errorf("Do returned after %s with %v, want ErrUnavailable after 1s", time.Since(start), err)
		}
		f.endOutage()
	})
}

// This holds even if the server responds UNPROTECTED, or later denies the policy fetch.
func TestClientThatFetchedFailClosedNeverRunsUnprotected(t *testing.T) {
	t.Parallel()
	for name, client := range map[string]FailurePolicy{"declared": AsDeclared, "an open client": FailOpen} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}), WithFailurePolicy(client))
				f.delayPolicy(0, serverClosed, nil)
				fetchPolicy(t, c)
				f.editReply = func(m proto.Message) {
					if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
						a := r.GetResults()[0].GetClaim()
						a.Decision, a.Grant, *a.Accepted = warifuv1.Decision_DECISION_UNPROTECTED, nil, false
					}
				}
				_, err := c.Do(t.Context(), event("e"), mustNotRun(t))
				if e, _ := errors.AsType[*Error](err); !errors.Is(err, ErrUnavailable) || e.OnUnavailable != FailClosed {
					t.Errorf("Do after an UNPROTECTED response = %v, want ErrUnavailable, failing closed", err)
				}
				f.editReply = nil
				for range 2 { // the first denial discards the cached policy
					f.delayPolicy(0, serverClosed, connect.NewError(connect.CodePermissionDenied, "no"))
					time.Sleep(2 * fakeRefresh)
				}
				f.startOutage()
				if _, err := c.Do(t.Context(), event("e"), mustNotRun(t)); !errors.Is(err, ErrUnavailable) {
					t.Errorf("Do after denied policy fetches = %v, want ErrUnavailable", err)
				}
				f.endOutage()
			})
		})
	}
}
