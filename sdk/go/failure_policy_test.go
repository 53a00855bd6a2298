package warifu

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// During an outage, a consumer's policy either fails closed, with an error, or fails open: the event
// runs unprotected, without the server's grant. The client keeps each such run in a journal, and later
// reconciles it: it reports the run, with the evidence RAN or MAY_HAVE_RUN. A local decision is one
// that the client made without the server.

// fakeWindow is the redelivery window, within which an event can arrive again.
const fakeWindow = 4 * time.Hour

// newFailOpenClient returns a client that has fetched a FAIL_OPEN policy, and does not retry.
func newFailOpenClient(t *testing.T, opts ...Option) (*Client, *fakeServer) {
	t.Helper()
	c, f := newClientAndFake(t, append([]Option{WithRetry(RetryPolicy{Tries: 1})}, opts...)...)
	f.setGetPolicy(func(_ context.Context, consumer string) (*warifuv1.GetPolicyResponse, error) {
		r := policyOf(consumer, "1", serverOpen)
		r.Policy.RedeliveryWindow = durationpb.New(fakeWindow)
		return r, nil
	})
	fetchPolicy(t, c)
	return c, f
}

// startOutage makes every RPC except GetPolicy fail as unavailable, until endOutage.
func (f *fakeServer) startOutage() {
	f.setBeforeRPC(func(context.Context, string) error { return connect.NewError(connect.CodeUnavailable, "down") })
}

func (f *fakeServer) endOutage() { f.setBeforeRPC(nil) }

// endOutageAndAwaitReconcile waits until the client's journal is empty.
func endOutageAndAwaitReconcile(t *testing.T, c *Client, f *fakeServer) {
	t.Helper()
	f.endOutage()
	for range 1000 {
		if s := c.Unprotected(); s.Waiting == 0 && s.Open == 0 {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Fatalf("stats = %+v after 100s, want every run reconciled", c.Unprotected())
}

// A client fails open only if the policy allows it and the error means that no decision was
// possible. It never does after a rejection. Each error is tried for a request and for one item.
func TestOnlyOutageErrorsFailOpen(t *testing.T) {
	t.Parallel()
	tested := map[warifuv1.Reason]bool{}
	for _, row := range claimErrorCases(t) {
		tested[row.reason] = true
		for _, item := range []bool{false, true} {
			for _, open := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					c, f := newFailOpenClient(t)
					if !open {
						f.setPolicy("2", serverClosed)
						time.Sleep(fakeRefresh)
						synctest.Wait()
					}
					if info := (&warifuv1.ErrorInfo{Reason: row.reason, NotApplied: true}); item {
						f.failItem = func(string) *warifuv1.ItemError { return &warifuv1.ItemError{Code: row.code.String(), Info: info} }
					} else {
						f.setBeforeRPC(func(context.Context, string) error { return rpcError(t, row.code, info) })
					}
					ran := false
					r, err := c.Do(t.Context(), event("e"), func(_ context.Context, g Grant) (Completion, error) {
						ran = g.Unprotected
						return Completion{}, nil
					})
					want := row.failsOpen && open
					e, _ := errors.AsType[*Error](err)
					switch {
					case ran != want || r.Unprotected != want || r.Accepted != want || (err == nil) != want:
						t.Errorf("%v, item %v, open %v: ran %v, %+v, %v; want an unprotected run = %t", row, item, open, ran, r, err, want)
					case !want && !errors.Is(err, row.kind):
						t.Errorf("%v, item %v, open %v: Do = %v, want %v", row, item, open, err, row.kind)
					case !want && errors.Is(err, ErrUnavailable) && e.OnUnavailable != FailClosed:
						t.Errorf("%v, item %v, open %v: the error's OnUnavailable = %s, want FailClosed", row, item, open, e.OnUnavailable)
					}
					f.failItem = nil
					f.endOutage()
				})
			}
		}
	}
	for n := range warifuv1.Reason_name {
		if !tested[warifuv1.Reason(n)] {
			t.Errorf("%s is not tested", warifuv1.Reason(n))
		}
	}
}

func TestDecisionsAndCallerDeadlinesDoNotFailOpen(t *testing.T) {
	t.Parallel()
	for _, decision := range []warifuv1.Decision{
		warifuv1.Decision_DECISION_MISMATCH, warifuv1.Decision_DECISION_IN_DOUBT,
		warifuv1.Decision_DECISION_TOO_OLD, warifuv1.Decision_DECISION_IN_PROGRESS,
	} {
		c, f := newFailOpenClient(t)
		f.editReply = func(m proto.Message) {
			if batch, ok := m.(*warifuv1.BatchClaimResponse); ok {
				r := batch.GetResults()[0].GetClaim()
				r.Decision, r.Grant = decision, nil
			}
		}
		if r, err := c.Do(t.Context(), event("e"), mustNotRun(t)); r.Accepted || r.Unprotected || err == nil {
			t.Errorf("%s: Do = %+v, %v; want an error and no run", decision, r, err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		f.setBeforeRPC(func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Do(ctx, event("e"), mustNotRun(t)); !errors.Is(err, ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Do = %v, want ErrUnavailable and DeadlineExceeded", err)
		}
		if s := c.Unprotected(); s.Open != 0 || s.Waiting != 0 {
			t.Errorf("stats = %+v, want an empty journal", s)
		}
		f.endOutage()
	})
}

func TestUnprotectedHandlersResultDecidesWhatIsReconciled(t *testing.T) {
	t.Parallel()
	body := Completion{Body: []byte("42"), ContentType: "text/plain", Metadata: map[string]string{"k": "v"}}
	ran, mayHaveRun := warifuv1.Evidence_EVIDENCE_RAN, warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN
	for name, tt := range map[string]struct {
		handler  Handler
		evidence warifuv1.Evidence // 0: nothing is journaled
		outcome  warifuv1.Outcome
		err      error // nil: none
		accepted bool
		panics   bool
	}{
		"succeeded": {handler: handlerReturning(body, nil), evidence: ran, outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, accepted: true},
		"rejected":  {handler: handlerReturning(Completion{}, Reject(body)), evidence: ran, outcome: warifuv1.Outcome_OUTCOME_REJECTED, err: ErrRejected, accepted: true},
		"retryable": {handler: handlerReturning(Completion{}, Retryable(errHandler)), err: errHandler},
		"failed":    {handler: handlerReturning(Completion{}, errHandler), evidence: mayHaveRun, err: errHandler},
		"panicked":  {handler: func(context.Context, Grant) (Completion, error) { panic("oops") }, evidence: mayHaveRun, panics: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newFailOpenClient(t)
				f.startOutage()
				var grant Grant
				start := time.Now()
				result, err, panicked := catchPanic(func() (Result, error) {
					return c.Do(t.Context(), eventWithDigest("e", "three"), func(ctx context.Context, g Grant) (Completion, error) {
						grant = g
						return tt.handler(ctx, g)
					})
				})
				if panicked != tt.panics || (err == nil) != (tt.err == nil && !tt.panics || tt.panics) || !errors.Is(err, tt.err) {
					t.Errorf("error %v, panicked %v; want %v, %v", err, panicked, tt.err, tt.panics)
				}
				if !panicked && (!result.Unprotected || result.Accepted != tt.accepted || IsRetryable(err) != (name == "retryable")) {
					t.Errorf("Do = %+v, %v; want it unprotected, accepted = %t, and retryable only if the handler's error is", result, err, tt.accepted)
				}
				if !grant.Unprotected || grant.Fence != 0 || !grant.LeaseUntil.IsZero() || grant.AttemptID == "" || grant.EventID != "e" {
					t.Errorf("grant = %+v, want an unprotected grant of e with an attempt ID, no fence and no lease", grant)
				}
				endOutageAndAwaitReconcile(t, c, f)
				runs := f.reconciled()
				if tt.evidence == 0 {
					if len(runs) != 0 {
						t.Errorf("reconciled runs = %v, want none", runs)
					}
					return
				}
				if len(runs) != 1 || runs[0].GetEvidence() != tt.evidence || runs[0].GetAttemptId() != grant.AttemptID ||
					runs[0].GetEventId() != "e" || runs[0].GetConsumer() != "billing" || len(runs[0].GetDigests()) != 1 || !runs[0].GetRanAt().AsTime().Equal(start) {
					t.Fatalf("reconciled runs = %v, want one with %v and the run's identity, digest and time", runs, tt.evidence)
				}
				if done := runs[0].GetCompletion(); done.GetOutcome() != tt.outcome || tt.outcome != 0 && (string(done.GetResult()) != "42" || done.GetMetadata()["k"] != "v") {
					t.Errorf("completion = %v, want outcome %v with the handler's result", done, tt.outcome)
				}
			})
		})
	}
}

func catchPanic(do func() (Result, error)) (r Result, err error, panicked bool) { //nolint:revive // the panic flag follows Do's own results
	defer func() { panicked = recover() != nil }()
	r, err = do()
	return r, err, false
}

// The caller uses Claim, Complete, Release and Extend instead of Do.
func TestUnprotectedGrantEndsOnceAndIsReconciledAccordingly(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		end      func(context.Context, *Client, Grant) error
		evidence warifuv1.Evidence
	}{
		"completed": {func(ctx context.Context, c *Client, g Grant) error { return c.Complete(ctx, g, Completion{}) }, warifuv1.Evidence_EVIDENCE_RAN},
		"completed with a rebuilt grant": {func(ctx context.Context, c *Client, g Grant) error {
			g = Grant{Consumer: g.Consumer, EventID: g.EventID, AttemptID: g.AttemptID, Unprotected: true}
			return c.Complete(ctx, g, Completion{})
		}, warifuv1.Evidence_EVIDENCE_RAN},
		"released": {func(ctx context.Context, c *Client, g Grant) error { return c.Release(ctx, g) }, 0},
		"extended": {func(ctx context.Context, c *Client, g Grant) error {
			same, err := c.Extend(ctx, g, time.Hour)
			if same != g {
				t.Errorf("Extend = %+v, want the grant unchanged", same)
			}
			return errors.Join(err, c.Complete(ctx, g, Completion{}))
		}, warifuv1.Evidence_EVIDENCE_RAN},
		"never ended": {func(context.Context, *Client, Grant) error { return nil }, warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newFailOpenClient(t)
				f.startOutage()
				a, err := c.Claim(t.Context(), event("e"))
				if err != nil || a.Decision != Unprotected || a.Accepted || a.Local || a.Err() != nil || !a.Grant.Unprotected {
					t.Fatalf("Claim = %+v, %v; want an unprotected grant", a, err)
				}
				if s := c.Unprotected(); s.Open != 1 {
					t.Errorf("stats = %+v, want 1 open run", s)
				}
				if err := tt.end(t.Context(), c, a.Grant); err != nil {
					t.Error(err)
				}
				if name != "never ended" {
					for what, err := range map[string]error{"complete": c.Complete(t.Context(), a.Grant, Completion{}), "release": c.Release(t.Context(), a.Grant)} {
						if !errors.Is(err, ErrStale) {
							t.Errorf("%s of the ended grant = %v, want ErrStale", what, err)
						}
					}
				}
				f.endOutage()
				if err := c.Close(); err != nil {
					t.Error(err)
				}
				if n := c.unprotected.unreconciled.Load(); n != 0 {
					t.Errorf("%d runs are unreconciled after Close, want 0", n)
				}
				runs := f.reconciled()
				if tt.evidence == 0 && len(runs) != 0 || tt.evidence != 0 && (len(runs) != 1 || runs[0].GetEvidence() != tt.evidence) {
					t.Errorf("reconciled runs = %v, want one with %v, or none if released", runs, tt.evidence)
				}
			})
		})
	}
}

// The client cannot know whether the effect comes before or after the Record call.
func TestRecordDuringAnOutageIsReconciledAsMayHaveRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		f.startOutage()
		a, err := c.Record(t.Context(), event("e"), Completion{Body: []byte("x")})
		if err != nil || a.Decision != Unprotected || a.Accepted || a.Grant.Unprotected || !errors.Is(a.Err(), ErrUnprotected) {
			t.Errorf("Record = %+v, %v; want Unprotected without a grant, and ErrUnprotected from Err", a, err)
		}
		endOutageAndAwaitReconcile(t, c, f)
		if runs := f.reconciled(); len(runs) != 1 || runs[0].GetEvidence() != warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN || runs[0].GetCompletion() != nil {
			t.Errorf("reconciled runs = %v, want one MAY_HAVE_RUN without a completion", runs)
		}
	})
}

// During an outage, a fail-open client decides from its cache for the events that it saw completed
// within the redelivery window. Every other event runs unprotected.
func TestCachedCompletionsCatchDuplicatesDuringAnOutage(t *testing.T) {
	t.Parallel()
	done := Completion{Body: []byte("42"), ContentType: "text/plain", Metadata: map[string]string{"k": "v"}}
	large := Completion{Body: make([]byte, cachedBodyMax+1)}
	for name, tt := range map[string]struct {
		before func(*testing.T, *Client, *fakeServer) // runs before the outage
		during func(*testing.T, *Client)              // runs during the outage
		e      Event                                  // claimed during the outage, after the delay
		delay  time.Duration
		opts   []Option
		want   Decision
		body   string
		omit   Omission
	}{
		"done":                        {before: completeByDo(done), e: eventWithDigest("e", "three"), want: Duplicate, body: "42"},
		"recorded":                    {before: completeByRecord(done), e: eventWithDigest("e", "three"), want: Duplicate, body: "42"},
		"completed by another client": {before: completeByAnotherClient(done), e: eventWithDigest("e", "three"), want: Duplicate, body: "42"},
		"rejected":                    {before: completeByDo(Completion{Outcome: Rejected}), e: eventWithDigest("e", "three"), want: Duplicate},
		"large":                       {before: completeByDo(large), e: eventWithDigest("e", "three"), want: Duplicate, omit: BatchBudget}, // cached without its body
		"other content":               {before: completeByDo(done), e: eventWithDigest("e", "four"), want: Mismatch},
		"no common scheme":            {before: completeByDo(done), e: event("e"), want: Mismatch},
		"another event":               {before: completeByDo(done), e: eventWithDigest("f", "three"), want: Unprotected},
		"at the window's end":         {before: completeByDo(done), e: eventWithDigest("e", "three"), delay: fakeWindow, want: Unprotected},
		"within the window":           {before: completeByDo(done), e: eventWithDigest("e", "three"), delay: fakeWindow - time.Second, want: Duplicate, body: "42"},
		"released":                    {before: claimAndRelease, e: eventWithDigest("e", "three"), want: Unprotected},
		"memory off":                  {before: completeByDo(done), e: eventWithDigest("e", "three"), opts: []Option{WithMemory(0)}, want: Unprotected},
		"unprotected":                 {during: doEventWith(done), e: eventWithDigest("e", "three"), want: Duplicate, body: "42"},
		"unprotected, other content":  {during: doEventWith(done), e: eventWithDigest("e", "four"), want: Mismatch},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newFailOpenClient(t, tt.opts...)
				if tt.before != nil {
					tt.before(t, c, f)
				}
				f.startOutage()
				if tt.during != nil {
					tt.during(t, c)
				}
				time.Sleep(tt.delay)
				fetchPolicy(t, c) // the client evicts an idle policy
				for range 2 {
					a, err := c.Claim(t.Context(), tt.e)
					if err != nil || a.Decision != tt.want || a.Accepted != (tt.want == Duplicate) || a.Local != (tt.want != Unprotected) ||
						string(a.Stored.Body) != tt.body || a.Stored.Omitted != tt.omit {
						t.Fatalf("Claim = %+v, %v; want %s with body %q and omission %s, local unless unprotected", a, err, tt.want, tt.body, tt.omit)
					}
					if tt.body != "" && (a.Stored.ContentType != "text/plain" || a.Stored.Metadata["k"] != "v" || a.Stored.Outcome != Succeeded) {
						t.Errorf("stored result = %+v, want the original content type, metadata and outcome", a.Stored)
					}
					clear(a.Stored.Body) // must not change the cache
					clear(a.Stored.Metadata)
					if a.Decision == Unprotected {
						if err := c.Release(t.Context(), a.Grant); err != nil {
							t.Error(err)
						}
					}
				}
				f.endOutage()
			})
		})
	}
}

func completeByDo(done Completion) func(*testing.T, *Client, *fakeServer) {
	return func(t *testing.T, c *Client, _ *fakeServer) {
		t.Helper()
		doEventWith(done)(t, c)
	}
}

// doEventWith returns a step that calls Do for event "e", with a handler that returns done.
func doEventWith(done Completion) func(*testing.T, *Client) {
	return func(t *testing.T, c *Client) {
		t.Helper()
		own := Completion{done.Outcome, slices.Clone(done.Body), done.ContentType, maps.Clone(done.Metadata)}
		if r, err := c.Do(t.Context(), eventWithDigest("e", "three"), handlerReturning(own, nil)); !r.Accepted {
			t.Fatal(err)
		}
		clear(own.Body) // the client must have copied it
		clear(own.Metadata)
	}
}

func completeByRecord(done Completion) func(*testing.T, *Client, *fakeServer) {
	return func(t *testing.T, c *Client, _ *fakeServer) {
		t.Helper()
		if _, err := c.Record(t.Context(), eventWithDigest("e", "three"), done); err != nil {
			t.Fatal(err)
		}
	}
}

func completeByAnotherClient(done Completion) func(*testing.T, *Client, *fakeServer) {
	return func(t *testing.T, c *Client, f *fakeServer) {
		t.Helper()
		e := eventWithDigest("e", "three")
		f.mu.Lock()
		f.mu.records["e"] = &fakeRecord{state: warifuv1.State_STATE_COMPLETED, attempt: "another", digest: e.Digests[0].Value, completion: done.message(false)}
		f.mu.Unlock()
		a, err := c.Claim(t.Context(), e)
		if err != nil || a.Decision != Duplicate || a.Local {
			t.Fatalf("Claim = %+v, %v; want Duplicate from the server", a, err)
		}
		clear(a.Stored.Body) // must not change the cache
		clear(a.Stored.Metadata)
	}
}

func claimAndRelease(t *testing.T, c *Client, _ *fakeServer) {
	t.Helper()
	a, err := c.Claim(t.Context(), eventWithDigest("e", "three"))
	if err := errors.Join(err, c.Release(t.Context(), a.Grant)); err != nil {
		t.Fatal(err)
	}
}

func TestEventThatThisClientHoldsDoesNotRunUnprotected(t *testing.T) {
	t.Parallel()
	complete := func(ctx context.Context, c *Client, g Grant) error { return c.Complete(ctx, g, Completion{}) }
	for name, tt := range map[string]struct {
		granted bool                                        // before the outage
		wait    time.Duration                               // between the two claims
		end     func(context.Context, *Client, Grant) error // ends the first grant, if set
		want    Decision
	}{
		"granted":                 {granted: true, want: InProgress},
		"granted, nearly expired": {granted: true, wait: fakeLease - 1, want: InProgress},
		"granted, expired":        {granted: true, wait: fakeLease, want: Unprotected},
		"unprotected":             {wait: time.Hour, want: InProgress},
		"unprotected, released": {
			end: func(ctx context.Context, c *Client, g Grant) error { return c.Release(ctx, g) }, want: Unprotected,
		},
		"unprotected, completed": {end: complete, want: Duplicate},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newFailOpenClient(t)
				if !tt.granted {
					f.startOutage()
				}
				first, err := c.Claim(t.Context(), event("e"))
				if err != nil || (first.Decision == Granted) != tt.granted {
					t.Fatalf("first claim = %+v, %v; want Granted before the outage and Unprotected during it", first, err)
				}
				f.startOutage()
				time.Sleep(tt.wait)
				if tt.end != nil {
					if err := tt.end(t.Context(), c, first.Grant); err != nil {
						t.Fatal(err)
					}
				}
				a, err := c.Claim(t.Context(), event("e"))
				if err != nil || a.Decision != tt.want || a.Local != (tt.want != Unprotected) {
					t.Fatalf("second claim = %+v, %v; want %s, local unless unprotected", a, err, tt.want)
				}
				if a.Decision == InProgress && (a.RetryAfter <= 0 || a.RetryAfter > heldRetryAfter || a.Accepted) {
					t.Errorf("second claim = %+v, want a retry delay of at most heldRetryAfter, not accepted", a)
				}
				f.endOutage()
			})
		})
	}
}

func TestLocalLeaseFollowsExtendAndRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		a, err := c.Claim(t.Context(), event("e"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Extend(t.Context(), a.Grant, time.Hour); err != nil {
			t.Fatal(err)
		}
		time.Sleep(30 * time.Minute)
		f.startOutage()
		if again, err := c.Claim(t.Context(), event("e")); err != nil || again.Decision != InProgress {
			t.Errorf("Claim within the extended lease = %+v, %v; want InProgress", again, err)
		}
		f.endOutage()
		if err := c.Release(t.Context(), a.Grant); err != nil {
			t.Fatal(err)
		}
		f.startOutage()
		if again, err := c.Claim(t.Context(), event("e")); err != nil || again.Decision != Unprotected {
			t.Errorf("Claim after the release = %+v, %v; want Unprotected", again, err)
		}
		f.endOutage()
	})
}

func TestRacingDeliveriesRunOnceDuringAnOutage(t *testing.T) {
	t.Parallel()
	c, f := newFailOpenClient(t)
	f.startOutage()
	var (
		ran, accepted atomic.Int64
		all           sync.WaitGroup
	)
	for range 200 {
		all.Go(func() {
			r, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
				ran.Add(1)
				return Completion{}, nil
			})
			switch {
			case r.Accepted:
				accepted.Add(1)
			case !errors.Is(err, ErrInProgress):
				t.Errorf("Do = %v, want it accepted or ErrInProgress", err)
			}
		})
	}
	all.Wait()
	if ran.Load() != 1 || accepted.Load() < 1 {
		t.Errorf("ran %d times and accepted %d times, want one run, accepted at least once", ran.Load(), accepted.Load())
	}
	f.endOutage()
}

func TestRepeatedUnprotectedClaimGetsTheSameRun(t *testing.T) {
	t.Parallel()
	const attempt = "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11"
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		f.startOutage()
		first, err := c.Claim(t.Context(), event("e"), WithAttemptID(attempt))
		again, err2 := c.Claim(t.Context(), event("e"), WithAttemptID(attempt))
		if err != nil || err2 != nil || again.Grant.AttemptID != attempt || again.Decision != Unprotected || first.Grant.AttemptID != attempt {
			t.Errorf("claims = %+v and %+v, errors %v and %v; want unprotected grants of the same attempt", first, again, err, err2)
		}
		if s := c.Unprotected(); s.Open != 1 {
			t.Errorf("stats = %+v, want 1 open run", s)
		}
		if err := c.Complete(t.Context(), again.Grant, Completion{}); err != nil {
			t.Error(err)
		}
		if a, err := c.Claim(t.Context(), event("e"), WithAttemptID(attempt)); err != nil || a.Decision != Duplicate || !a.OwnAttempt {
			t.Errorf("Claim after the completion = %+v, %v; want Duplicate of its own attempt", a, err)
		}
		f.endOutage()
	})
}

// A server whose store is down can itself respond UNPROTECTED.
func TestServersUnprotectedDecisionRunsUnlessTheClientFailsClosed(t *testing.T) {
	t.Parallel()
	respondUnprotected := func(m proto.Message) {
		if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
			a := r.GetResults()[0].GetClaim()
			a.Decision, a.Grant, *a.Accepted = warifuv1.Decision_DECISION_UNPROTECTED, nil, false
		}
	}
	for name, tt := range map[string]struct {
		client        FailurePolicy
		policyFetched bool
		ran           bool
		err           error
	}{
		"open":                   {AsDeclared, true, true, nil},
		"policy not fetched yet": {AsDeclared, false, true, nil},
		"a stricter client":      {FailClosed, true, false, ErrUnavailable},
		"an open client too":     {FailOpen, false, true, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t, WithFailurePolicy(tt.client))
				f.failGetPolicy(storeUnavailableError(t, true))
				if tt.policyFetched {
					f.setPolicy("1", serverOpen)
					fetchPolicy(t, c)
				}
				f.editReply = respondUnprotected
				ran := false
				r, err := c.Do(t.Context(), event("e"), func(_ context.Context, g Grant) (Completion, error) {
					ran = g.Unprotected
					return Completion{}, nil
				})
				e, _ := errors.AsType[*Error](err)
				if ran != tt.ran || r.Accepted != tt.ran || !errors.Is(err, tt.err) || err != nil && e.OnUnavailable != FailClosed {
					t.Errorf("ran %v, Do = %+v, %v; want ran %v and error %v", ran, r, err, tt.ran, tt.err)
				}
				f.mu.Lock()
				defer f.mu.Unlock()
				if f.mu.failClosed["e"] != (tt.client == FailClosed) {
					t.Errorf("the claim specified FAIL_CLOSED: %v; want it only from a fail-closed client", f.mu.failClosed["e"])
				}
			})
		})
	}
}

// While the journal is full, claims also specify FAIL_CLOSED, so that the server does not fail open.
func TestFullJournalFailsClosedUntilItHasSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t, WithJournal("", 2<<20))
		f.startOutage()
		// Runs that never end fill the journal.
		full := (*Error)(nil)
		n := 0
		for ; n < 100000 && full == nil; n++ {
			_, err := c.Claim(t.Context(), event(strconv.Itoa(n)))
			full, _ = errors.AsType[*Error](err)
		}
		if full == nil || !errors.Is(full, ErrUnavailable) || full.OnUnavailable != FailClosed || !strings.Contains(full.Error(), "full") || n < 2 {
			t.Fatalf("after %d claims: %v, want ErrUnavailable, failing closed because the journal is full", n, full)
		}
		if s := c.Unprotected(); s.Refused != 1 || s.Open != n-1 || s.Bytes > s.BytesMax || s.BytesMax != 2<<20 {
			t.Errorf("stats = %+v, want 1 refused run and all others open, within 2 MiB", s)
		}
		if _, err := c.Do(t.Context(), event("late"), mustNotRun(t)); !errors.Is(err, ErrUnavailable) {
			t.Errorf("Do with a full journal = %v, want ErrUnavailable", err)
		}
		// The server is back, but the open runs still fill the journal.
		f.endOutage()
		time.Sleep(10 * time.Second) // lets the circuit breaker allow a probe
		claimsFailClosed := func(id string) bool {
			if a, err := c.Claim(t.Context(), event(id)); err != nil || a.Decision != Granted {
				t.Errorf("%s: Claim = %+v, %v; want Granted", id, a, err)
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			return f.mu.failClosed[id]
		}
		if !claimsFailClosed("while full") {
			t.Error("the claim did not specify FAIL_CLOSED while the journal was full")
		}
		// Releasing the runs frees the space.
		for _, g := range c.unprotected.openGrants() {
			if err := c.Release(t.Context(), g); err != nil {
				t.Fatal(err)
			}
		}
		f.startOutage()
		if a, err := c.Claim(t.Context(), event("room again")); err != nil || a.Decision != Unprotected {
			t.Errorf("Claim after the releases = %+v, %v; want Unprotected", a, err)
		}
		f.endOutage()
		time.Sleep(10 * time.Second)
		if claimsFailClosed("afterwards") {
			t.Error("the claim still specified FAIL_CLOSED after the journal had space")
		}
	})
}

// A waiting claim is sent alone, and its reply is lost. The server has granted it, so a release
// would let another worker run the event beside the unprotected run.
func TestLostGrantIsNotReleasedDuringItsUnprotectedRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		f.afterRPC = func(rpc string) error {
			if rpc == "Claim" {
				return connect.NewError(connect.CodeUnavailable, "reset by peer")
			}
			return nil
		}
		a, err := c.Claim(t.Context(), event("e"), WithWait(time.Second))
		if err != nil || a.Decision != Unprotected {
			t.Fatalf("Claim = %+v, %v; want Unprotected", a, err)
		}
		synctest.Wait()
		if got := f.record("e").stateOf(); got != warifuv1.State_STATE_IN_PROGRESS || f.rpcCount("Release") != 0 {
			t.Errorf("the event is %s, want it in progress with no Release sent", got)
		}
		if err := c.Complete(t.Context(), a.Grant, Completion{}); err != nil {
			t.Error(err)
		}
		endOutageAndAwaitReconcile(t, c, f)
		if got := f.record("e").stateOf(); got != warifuv1.State_STATE_COMPLETED {
			t.Errorf("the event is %s, want it completed", got)
		}
	})
}

func TestUnprotectedRunIsADuplicateBeforeAndAfterReconciling(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		f.startOutage()
		if r, err := c.Do(t.Context(), event("e"), handlerReturning(Completion{}, nil)); err != nil || !r.Unprotected {
			t.Fatalf("first Do = %+v, %v; want an unprotected run", r, err)
		}
		f.setBeforeRPC(func(_ context.Context, rpc string) error {
			if rpc == "Reconcile" {
				return connect.NewError(connect.CodeUnavailable, "not yet")
			}
			return nil
		})
		time.Sleep(10 * time.Second)
		if r, err := c.Do(t.Context(), event("e"), mustNotRun(t)); err != nil || !r.Replayed || !r.Accepted {
			t.Errorf("Do before reconciliation = %+v, %v; want an accepted replay", r, err)
		}
		endOutageAndAwaitReconcile(t, c, f)
		if a, err := c.Claim(t.Context(), event("e")); err != nil || a.Decision != Duplicate || a.Local {
			t.Errorf("Claim after reconciliation = %+v, %v; want Duplicate from the server", a, err)
		}
	})
}
