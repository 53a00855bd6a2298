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
	"github.com/warifu/warifu/internal/backoff"
)

// policyAfter has the consumer's policy come after d, or an error.
func (f *fake) policyAfter(d time.Duration, on warifuv1.OnUnavailable, err error) {
	f.answers(func(ctx context.Context, consumer string) (*warifuv1.GetPolicyResponse, error) {
		if backoff.Sleep(ctx, d) != nil {
			return nil, ctx.Err()
		}
		r := policyOf(consumer, "1", on)
		r.Policy.RedeliveryWindow = durationpb.New(fakeWindow)
		return r, err
	})
}

// What was done and granted before the policy was known counts when it turns out to
// be FAIL_OPEN, by its window. Where it cannot, nothing is kept.
func TestDoneBeforeThePolicyIsKnown(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		client FailurePolicy
		err    error // of the policy
		kept   bool
		takes  time.Duration // each request
		after  time.Duration
		want   Decision
	}{
		"learned later":         {kept: true, want: Duplicate},
		"learned meanwhile":     {kept: true, takes: 2 * time.Second, want: Duplicate},
		"before the window":     {kept: true, after: fakeWindow - 3*time.Second, want: Duplicate},
		"after it":              {kept: true, after: fakeWindow, want: Unprotected},
		"a closed client":       {client: FailClosed},
		"a policy that is none": {err: connect.NewError(connect.CodePermissionDenied, "no")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}), WithFailurePolicy(tt.client))
				f.policyAfter(time.Second, serverOpen, tt.err)
				f.before = func(context.Context, string) error { time.Sleep(tt.takes); return nil }
				if tt.err != nil {
					_, _ = c.Policy(t.Context(), "billing") // refused
				}
				if r, err := c.Do(t.Context(), event("done"), returns(Completion{Body: []byte("42")}, nil)); !r.Applied {
					t.Fatal(err)
				}
				held, err := c.Claim(t.Context(), event("held"))
				if err != nil || (held.Grant.active != nil) != tt.kept {
					t.Fatalf("%+v, %v", held, err)
				}
				time.Sleep(time.Second)
				synctest.Wait() // the policy arrives at this same instant
				f.down()
				if !tt.kept {
					if _, err := c.Do(t.Context(), event("done"), mustNotRun(t)); !errors.Is(err, ErrUnavailable) {
						t.Error(err)
					}
					f.up()
					return
				}
				if a, err := c.Claim(t.Context(), event("held")); err != nil || a.Decision != InProgress {
					t.Errorf("%+v, %v", a, err)
				}
				time.Sleep(tt.after)
				policyIn(t, c)
				if a, err := c.Claim(t.Context(), event("done")); err != nil || a.Decision != tt.want || a.Local != (tt.want == Duplicate) {
					t.Errorf("%+v, %v", a, err)
				}
				f.up()
			})
		})
	}
}

// A client that is open by itself is not looser than a policy that is on its way, and
// waits for it where it matters: when nobody can be asked.
func TestOpenClientsHearOfThePolicyFirst(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		on   warifuv1.OnUnavailable
		err  error
		runs bool
	}{
		"closed":           {on: serverClosed},
		"open":             {on: serverOpen, runs: true},
		"it cannot be had": {err: connect.NewError(connect.CodeUnavailable, "down"), runs: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}), WithFailurePolicy(FailOpen))
				f.policyAfter(100*time.Millisecond, tt.on, tt.err)
				f.fail(func(context.Context, string) error { return unavailable(t, true) })
				ran := false
				_, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
					ran = true
					return Completion{}, nil
				})
				if e, _ := errors.AsType[*Error](err); ran != tt.runs || (err == nil) != tt.runs || e != nil && e.OnUnavailable != FailClosed {
					t.Errorf("ran: %v, %v", ran, err)
				}
				f.up()
			})
		})
	}
	synctest.Test(t, func(t *testing.T) { // nobody waits longer than their own context
		c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}), WithFailurePolicy(FailOpen))
		f.policyAfter(time.Minute, serverOpen, nil)
		f.down()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		if _, err := c.Do(ctx, event("e"), mustNotRun(t)); !errors.Is(err, ErrUnavailable) || time.Since(began) != time.Second {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
		f.up()
	})
}

// Who was told that a consumer is closed runs nothing, also when it is told nothing
// any more, or the server goes by another policy meanwhile.
func TestToldToBeClosed(t *testing.T) {
	t.Parallel()
	for name, client := range map[string]FailurePolicy{"declared": AsDeclared, "an open client": FailOpen} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}), WithFailurePolicy(client))
				f.policyAfter(0, serverClosed, nil)
				policyIn(t, c)
				f.edit = func(m proto.Message) {
					if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
						a := r.GetResults()[0].GetClaim()
						a.Decision, a.Grant, *a.Accepted = warifuv1.Decision_DECISION_UNPROTECTED, nil, false
					}
				}
				_, err := c.Do(t.Context(), event("e"), mustNotRun(t))
				if e, _ := errors.AsType[*Error](err); !errors.Is(err, ErrUnavailable) || e.OnUnavailable != FailClosed {
					t.Errorf("the server is open: %v", err)
				}
				f.edit = nil
				for range 2 { // the second refusal finds nothing known any more
					f.policyAfter(0, serverClosed, connect.NewError(connect.CodePermissionDenied, "no"))
					time.Sleep(2 * fakeRefresh)
				}
				f.down()
				if _, err := c.Do(t.Context(), event("e"), mustNotRun(t)); !errors.Is(err, ErrUnavailable) {
					t.Errorf("the policy is refused: %v", err)
				}
				f.up()
			})
		})
	}
}
