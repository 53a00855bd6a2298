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

const fakeWindow = 4 * time.Hour

// failingOpen is a client whose consumer is FAIL_OPEN, which it knows.
func failingOpen(t *testing.T, opts ...Option) (*Client, *fake) {
	t.Helper()
	c, f := setup(t, append([]Option{WithRetry(RetryPolicy{Tries: 1})}, opts...)...)
	f.answers(func(_ context.Context, consumer string) (*warifuv1.GetPolicyResponse, error) {
		r := policyOf(consumer, "1", serverOpen)
		r.Policy.RedeliveryWindow = durationpb.New(fakeWindow)
		return r, nil
	})
	policyIn(t, c)
	return c, f
}

// down has nobody answer, until up.
func (f *fake) down() {
	f.fail(func(context.Context, string) error { return connect.NewError(connect.CodeUnavailable, "down") })
}

func (f *fake) up() { f.fail(nil) }

// up has the server back and waits until all is reconciled.
func settleAll(t *testing.T, c *Client, f *fake) {
	t.Helper()
	f.up()
	for range 1000 {
		if s := c.Unprotected(); s.Waiting == 0 && s.Open == 0 {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Fatalf("not reconciled: %+v", c.Unprotected())
}

// "The server said no" and "nobody could be asked" never mix, whatever the policy.
func TestOnlyWhatNobodyAnsweredIsOpened(t *testing.T) {
	t.Parallel()
	tested := map[warifuv1.Reason]bool{}
	for _, row := range askedTable(t) {
		tested[row.reason] = true
		for _, item := range []bool{false, true} {
			for _, open := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					c, f := failingOpen(t)
					if !open {
						f.declare("2", serverClosed)
						time.Sleep(fakeRefresh)
						synctest.Wait()
					}
					if info := (&warifuv1.ErrorInfo{Reason: row.reason, NotApplied: true}); item {
						f.item = func(string) *warifuv1.ItemError { return &warifuv1.ItemError{Code: row.code.String(), Info: info} }
					} else {
						f.fail(func(context.Context, string) error { return rpcError(t, row.code, info) })
					}
					ran := false
					r, err := c.Do(t.Context(), event("e"), func(_ context.Context, g Grant) (Completion, error) {
						ran = g.Unprotected
						return Completion{}, nil
					})
					want := row.open && open
					e, _ := errors.AsType[*Error](err)
					switch {
					case ran != want || r.Unprotected != want || r.Accepted != want || (err == nil) != want:
						t.Errorf("%v, item %v, open %v: ran %v, %+v, %v", row, item, open, ran, r, err)
					case !want && !errors.Is(err, row.kind):
						t.Errorf("%v, item %v, open %v: %v", row, item, open, err)
					case !want && errors.Is(err, ErrUnavailable) && e.OnUnavailable != FailClosed:
						t.Errorf("%v, item %v, open %v: the policy is said to be %s", row, item, open, e.OnUnavailable)
					}
					f.item = nil
					f.up()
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

// Decisions are answers, and the caller's own context is nobody else's fault.
func TestWhatElseIsNotOpened(t *testing.T) {
	t.Parallel()
	for _, decision := range []warifuv1.Decision{
		warifuv1.Decision_DECISION_MISMATCH, warifuv1.Decision_DECISION_IN_DOUBT,
		warifuv1.Decision_DECISION_TOO_OLD, warifuv1.Decision_DECISION_IN_PROGRESS,
	} {
		c, f := failingOpen(t)
		f.edit = func(m proto.Message) {
			if batch, ok := m.(*warifuv1.BatchClaimResponse); ok {
				r := batch.GetResults()[0].GetClaim()
				r.Decision, r.Grant = decision, nil
			}
		}
		if r, err := c.Do(t.Context(), event("e"), mustNotRun(t)); r.Accepted || r.Unprotected || err == nil {
			t.Errorf("%s: %+v, %v", decision, r, err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		f.fail(func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Do(ctx, event("e"), mustNotRun(t)); !errors.Is(err, ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("error: %v", err)
		}
		if s := c.Unprotected(); s.Open != 0 || s.Waiting != 0 {
			t.Errorf("journaled: %+v", s)
		}
		f.up()
	})
}

// What a handler returns decides what is journaled, and that is what is reconciled.
func TestUnprotectedRuns(t *testing.T) {
	t.Parallel()
	body := Completion{Body: []byte("42"), ContentType: "text/plain", Metadata: map[string]string{"k": "v"}}
	ran, may := warifuv1.Evidence_EVIDENCE_RAN, warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN
	for name, tt := range map[string]struct {
		handler  Handler
		evidence warifuv1.Evidence // 0: nothing is journaled
		outcome  warifuv1.Outcome
		err      error // nil: none
		accepted bool
		panics   bool
	}{
		"succeeded": {handler: returns(body, nil), evidence: ran, outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, accepted: true},
		"rejected":  {handler: returns(Completion{}, Reject(body)), evidence: ran, outcome: warifuv1.Outcome_OUTCOME_REJECTED, err: ErrRejected, accepted: true},
		"retryable": {handler: returns(Completion{}, Retryable(errHandler)), err: errHandler},
		"failed":    {handler: returns(Completion{}, errHandler), evidence: may, err: errHandler},
		"panicked":  {handler: func(context.Context, Grant) (Completion, error) { panic("oops") }, evidence: may, panics: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := failingOpen(t)
				f.down()
				var grant Grant
				began := time.Now()
				result, err, panicked := recovered(func() (Result, error) {
					return c.Do(t.Context(), digested("e", "three"), func(ctx context.Context, g Grant) (Completion, error) {
						grant = g
						return tt.handler(ctx, g)
					})
				})
				if panicked != tt.panics || (err == nil) != (tt.err == nil && !tt.panics || tt.panics) || !errors.Is(err, tt.err) {
					t.Errorf("error: %v, panicked: %v", err, panicked)
				}
				if !panicked && (!result.Unprotected || result.Accepted != tt.accepted || IsRetryable(err) != (name == "retryable")) {
					t.Errorf("%+v, %v", result, err)
				}
				if !grant.Unprotected || grant.Fence != 0 || !grant.LeaseUntil.IsZero() || grant.AttemptID != f.attemptOr(grant) || grant.EventID != "e" {
					t.Errorf("grant: %+v", grant)
				}
				settleAll(t, c, f)
				runs := f.reconciled()
				if tt.evidence == 0 {
					if len(runs) != 0 {
						t.Errorf("reconciled: %v", runs)
					}
					return
				}
				if len(runs) != 1 || runs[0].GetEvidence() != tt.evidence || runs[0].GetAttemptId() != grant.AttemptID ||
					runs[0].GetEventId() != "e" || runs[0].GetConsumer() != "billing" || len(runs[0].GetDigests()) != 1 || !runs[0].GetRanAt().AsTime().Equal(began) {
					t.Fatalf("reconciled: %v", runs)
				}
				if done := runs[0].GetCompletion(); done.GetOutcome() != tt.outcome || tt.outcome != 0 && (string(done.GetResult()) != "42" || done.GetMetadata()["k"] != "v") {
					t.Errorf("completion: %v", done)
				}
			})
		})
	}
}

// attemptOr is the attempt that came to the server, if it was asked.
func (f *fake) attemptOr(g Grant) string {
	if as := f.attempts(g.EventID); len(as) > 0 {
		return as[0]
	}
	return g.AttemptID
}

func recovered(do func() (Result, error)) (r Result, err error, panicked bool) { //nolint:revive // as a panic is no error
	defer func() { panicked = recover() != nil }()
	r, err = do()
	return r, err, false
}

// The parts of Do do the same by themselves.
func TestUnprotectedGrants(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		end      func(context.Context, *Client, Grant) error
		evidence warifuv1.Evidence
	}{
		"completed": {func(ctx context.Context, c *Client, g Grant) error { return c.Complete(ctx, g, Completion{}) }, warifuv1.Evidence_EVIDENCE_RAN},
		"completed from what is stored of it": {func(ctx context.Context, c *Client, g Grant) error {
			g = Grant{Consumer: g.Consumer, EventID: g.EventID, AttemptID: g.AttemptID, Unprotected: true}
			return c.Complete(ctx, g, Completion{})
		}, warifuv1.Evidence_EVIDENCE_RAN},
		"released": {func(ctx context.Context, c *Client, g Grant) error { return c.Release(ctx, g) }, 0},
		"extended": {func(ctx context.Context, c *Client, g Grant) error {
			same, err := c.Extend(ctx, g, time.Hour)
			if same != g {
				t.Errorf("extended: %+v", same)
			}
			return errors.Join(err, c.Complete(ctx, g, Completion{}))
		}, warifuv1.Evidence_EVIDENCE_RAN},
		"never ended": {func(context.Context, *Client, Grant) error { return nil }, warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := failingOpen(t)
				f.down()
				a, err := c.Claim(t.Context(), event("e"))
				if err != nil || a.Decision != Unprotected || a.Accepted || a.Local || a.Err() != nil || !a.Grant.Unprotected {
					t.Fatalf("%+v, %v", a, err)
				}
				if s := c.Unprotected(); s.Open != 1 {
					t.Errorf("%+v", s)
				}
				if err := tt.end(t.Context(), c, a.Grant); err != nil {
					t.Error(err)
				}
				if name != "never ended" {
					for what, err := range map[string]error{"complete": c.Complete(t.Context(), a.Grant, Completion{}), "release": c.Release(t.Context(), a.Grant)} {
						if !errors.Is(err, ErrStale) {
							t.Errorf("%s once more: %v", what, err)
						}
					}
				}
				f.up()
				if err := c.Close(); err != nil {
					t.Error(err)
				}
				if n := c.unprotected.unreconciled.Load(); n != 0 {
					t.Errorf("%d are left", n)
				}
				runs := f.reconciled()
				if tt.evidence == 0 && len(runs) != 0 || tt.evidence != 0 && (len(runs) != 1 || runs[0].GetEvidence() != tt.evidence) {
					t.Errorf("reconciled: %v", runs)
				}
			})
		})
	}
}

// A Record says all there is to say, and nobody knows whether its effect comes
// before it or after it.
func TestRecordThatNobodyAnswers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		f.down()
		a, err := c.Record(t.Context(), event("e"), Completion{Body: []byte("x")})
		if err != nil || a.Decision != Unprotected || a.Accepted || a.Grant.Unprotected || !errors.Is(a.Err(), ErrUnprotected) {
			t.Errorf("%+v, %v", a, err)
		}
		settleAll(t, c, f)
		if runs := f.reconciled(); len(runs) != 1 || runs[0].GetEvidence() != warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN || runs[0].GetCompletion() != nil {
			t.Errorf("reconciled: %v", runs)
		}
	})
}

// Duplicates that this client saw itself are caught while nobody can be asked, those
// of FAIL_OPEN consumers, and nothing else is answered from memory.
func TestMemoryOfCompletedEvents(t *testing.T) {
	t.Parallel()
	done := Completion{Body: []byte("42"), ContentType: "text/plain", Metadata: map[string]string{"k": "v"}}
	large := Completion{Body: make([]byte, cachedBodyMax+1)}
	for name, tt := range map[string]struct {
		before func(*testing.T, *Client, *fake) // what happens while all is well
		down   func(*testing.T, *Client)        // and when it is not
		e      Event
		after  time.Duration
		opts   []Option
		want   Decision
		body   string
		omit   Omission
	}{
		"done":                {before: doing(done), e: digested("e", "three"), want: Duplicate, body: "42"},
		"recorded":            {before: recording(done), e: digested("e", "three"), want: Duplicate, body: "42"},
		"by somebody else":    {before: duplicated(done), e: digested("e", "three"), want: Duplicate, body: "42"},
		"rejected":            {before: doing(Completion{Outcome: Rejected}), e: digested("e", "three"), want: Duplicate},
		"large":               {before: doing(large), e: digested("e", "three"), want: Duplicate, omit: BatchBudget},
		"other content":       {before: doing(done), e: digested("e", "four"), want: Mismatch},
		"no common scheme":    {before: doing(done), e: event("e"), want: Mismatch},
		"another event":       {before: doing(done), e: digested("f", "three"), want: Unprotected},
		"the window's end":    {before: doing(done), e: digested("e", "three"), after: fakeWindow, want: Unprotected},
		"before it":           {before: doing(done), e: digested("e", "three"), after: fakeWindow - time.Second, want: Duplicate, body: "42"},
		"released":            {before: releasing, e: digested("e", "three"), want: Unprotected},
		"memory off":          {before: doing(done), e: digested("e", "three"), opts: []Option{WithMemory(0)}, want: Unprotected},
		"unprotected":         {down: doingDown(done), e: digested("e", "three"), want: Duplicate, body: "42"},
		"unprotected, others": {down: doingDown(done), e: digested("e", "four"), want: Mismatch},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := failingOpen(t, tt.opts...)
				if tt.before != nil {
					tt.before(t, c, f)
				}
				f.down()
				if tt.down != nil {
					tt.down(t, c)
				}
				time.Sleep(tt.after)
				policyIn(t, c) // which is not kept for as long when it is of no use
				for range 2 {
					a, err := c.Claim(t.Context(), tt.e)
					if err != nil || a.Decision != tt.want || a.Accepted != (tt.want == Duplicate) || a.Local != (tt.want != Unprotected) ||
						string(a.Stored.Body) != tt.body || a.Stored.Omitted != tt.omit {
						t.Fatalf("%+v, %v", a, err)
					}
					if tt.body != "" && (a.Stored.ContentType != "text/plain" || a.Stored.Metadata["k"] != "v" || a.Stored.Outcome != Succeeded) {
						t.Errorf("stored: %+v", a.Stored)
					}
					clear(a.Stored.Body) // it is the caller's
					clear(a.Stored.Metadata)
					if a.Decision == Unprotected {
						if err := c.Release(t.Context(), a.Grant); err != nil {
							t.Error(err)
						}
					}
				}
				f.up()
			})
		})
	}
}

func doing(done Completion) func(*testing.T, *Client, *fake) {
	return func(t *testing.T, c *Client, _ *fake) {
		t.Helper()
		doingDown(done)(t, c)
	}
}

func doingDown(done Completion) func(*testing.T, *Client) {
	return func(t *testing.T, c *Client) {
		t.Helper()
		own := Completion{done.Outcome, slices.Clone(done.Body), done.ContentType, maps.Clone(done.Metadata)}
		if r, err := c.Do(t.Context(), digested("e", "three"), returns(own, nil)); !r.Accepted {
			t.Fatal(err)
		}
		clear(own.Body) // the caller's memory is its own again
		clear(own.Metadata)
	}
}

func recording(done Completion) func(*testing.T, *Client, *fake) {
	return func(t *testing.T, c *Client, _ *fake) {
		t.Helper()
		if _, err := c.Record(t.Context(), digested("e", "three"), done); err != nil {
			t.Fatal(err)
		}
	}
}

func duplicated(done Completion) func(*testing.T, *Client, *fake) {
	return func(t *testing.T, c *Client, f *fake) {
		t.Helper()
		e := digested("e", "three")
		f.mu.Lock()
		f.mu.records["e"] = &fakeRecord{state: warifuv1.State_STATE_COMPLETED, attempt: "another", digest: e.Digests[0].Value, done: done.message(false)}
		f.mu.Unlock()
		a, err := c.Claim(t.Context(), e)
		if err != nil || a.Decision != Duplicate || a.Local {
			t.Fatalf("%+v, %v", a, err)
		}
		clear(a.Stored.Body) // it is the caller's
		clear(a.Stored.Metadata)
	}
}

func releasing(t *testing.T, c *Client, _ *fake) {
	t.Helper()
	a, err := c.Claim(t.Context(), digested("e", "three"))
	if err := errors.Join(err, c.Release(t.Context(), a.Grant)); err != nil {
		t.Fatal(err)
	}
}

// What this client is at work on itself is not run beside it.
func TestHoldingOfOwnKeys(t *testing.T) {
	t.Parallel()
	complete := func(ctx context.Context, c *Client, g Grant) error { return c.Complete(ctx, g, Completion{}) }
	for name, tt := range map[string]struct {
		granted bool // before the outage
		wait    time.Duration
		end     func(context.Context, *Client, Grant) error
		want    Decision
	}{
		"granted":                {granted: true, want: InProgress},
		"granted, nearly lapsed": {granted: true, wait: fakeLease - 1, want: InProgress},
		"granted, lapsed":        {granted: true, wait: fakeLease, want: Unprotected},
		"unprotected":            {wait: time.Hour, want: InProgress},
		"unprotected, released": {
			end: func(ctx context.Context, c *Client, g Grant) error { return c.Release(ctx, g) }, want: Unprotected,
		},
		"unprotected, completed": {end: complete, want: Duplicate},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := failingOpen(t)
				if !tt.granted {
					f.down()
				}
				first, err := c.Claim(t.Context(), event("e"))
				if err != nil || (first.Decision == Granted) != tt.granted {
					t.Fatalf("%+v, %v", first, err)
				}
				f.down()
				time.Sleep(tt.wait)
				if tt.end != nil {
					if err := tt.end(t.Context(), c, first.Grant); err != nil {
						t.Fatal(err)
					}
				}
				a, err := c.Claim(t.Context(), event("e"))
				if err != nil || a.Decision != tt.want || a.Local != (tt.want != Unprotected) {
					t.Fatalf("%+v, %v", a, err)
				}
				if a.Decision == InProgress && (a.RetryAfter <= 0 || a.RetryAfter > heldRetryAfter || a.Accepted) {
					t.Errorf("%+v", a)
				}
				f.up()
			})
		})
	}
}

// A grant that is extended is held for as long, and one that ended is not.
func TestHoldingFollowsTheLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		a, err := c.Claim(t.Context(), event("e"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Extend(t.Context(), a.Grant, time.Hour); err != nil {
			t.Fatal(err)
		}
		time.Sleep(30 * time.Minute)
		f.down()
		if again, err := c.Claim(t.Context(), event("e")); err != nil || again.Decision != InProgress {
			t.Errorf("%+v, %v", again, err)
		}
		f.up()
		if err := c.Release(t.Context(), a.Grant); err != nil {
			t.Fatal(err)
		}
		f.down()
		if again, err := c.Claim(t.Context(), event("e")); err != nil || again.Decision != Unprotected {
			t.Errorf("%+v, %v", again, err)
		}
		f.up()
	})
}

// Of many deliveries of one event to this client one runs, however they race.
func TestRacingDeliveriesRunOnce(t *testing.T) {
	t.Parallel()
	c, f := failingOpen(t)
	f.down()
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
				t.Error(err)
			}
		})
	}
	all.Wait()
	if ran.Load() != 1 || accepted.Load() < 1 {
		t.Errorf("ran %d times, accepted %d times", ran.Load(), accepted.Load())
	}
	f.up()
}

// The same attempt that asks again has its own run, not another one.
func TestTheSameUnprotectedAttempt(t *testing.T) {
	t.Parallel()
	const attempt = "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11"
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		f.down()
		first, err := c.Claim(t.Context(), event("e"), WithAttemptID(attempt))
		again, err2 := c.Claim(t.Context(), event("e"), WithAttemptID(attempt))
		if err != nil || err2 != nil || again.Grant.AttemptID != attempt || again.Decision != Unprotected || first.Grant.AttemptID != attempt {
			t.Errorf("%+v, %+v, %v, %v", first, again, err, err2)
		}
		if s := c.Unprotected(); s.Open != 1 {
			t.Errorf("%+v", s)
		}
		if err := c.Complete(t.Context(), again.Grant, Completion{}); err != nil {
			t.Error(err)
		}
		if a, err := c.Claim(t.Context(), event("e"), WithAttemptID(attempt)); err != nil || a.Decision != Duplicate || !a.OwnAttempt {
			t.Errorf("%+v, %v", a, err)
		}
		f.up()
	})
}

// A server that says UNPROTECTED itself is asked no more than one that is silent.
func TestTheServersOwnUnprotected(t *testing.T) {
	t.Parallel()
	told := func(m proto.Message) {
		if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
			a := r.GetResults()[0].GetClaim()
			a.Decision, a.Grant, *a.Accepted = warifuv1.Decision_DECISION_UNPROTECTED, nil, false
		}
	}
	for name, tt := range map[string]struct {
		client FailurePolicy
		known  bool
		ran    bool
		err    error
	}{
		"open":               {AsDeclared, true, true, nil},
		"not learned yet":    {AsDeclared, false, true, nil},
		"a stricter client":  {FailClosed, true, false, ErrUnavailable},
		"an open client too": {FailOpen, false, true, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t, WithFailurePolicy(tt.client))
				f.unaskable(unavailable(t, true))
				if tt.known {
					f.declare("1", serverOpen)
					policyIn(t, c)
				}
				f.edit = told
				ran := false
				r, err := c.Do(t.Context(), event("e"), func(_ context.Context, g Grant) (Completion, error) {
					ran = g.Unprotected
					return Completion{}, nil
				})
				e, _ := errors.AsType[*Error](err)
				if ran != tt.ran || r.Accepted != tt.ran || !errors.Is(err, tt.err) || err != nil && e.OnUnavailable != FailClosed {
					t.Errorf("ran %v: %+v, %v", ran, r, err)
				}
				f.mu.Lock()
				defer f.mu.Unlock()
				if f.mu.strict["e"] != (tt.client == FailClosed) {
					t.Errorf("the claim said FAIL_CLOSED: %v", f.mu.strict["e"])
				}
			})
		})
	}
}

// A journal without room closes, says so, and tells the server not to open either;
// it opens again when it has room.
func TestFullJournalFailsClosed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t, WithJournal("", 2<<20))
		f.down()
		full := (*Error)(nil)
		n := 0
		for ; n < 100000 && full == nil; n++ {
			_, err := c.Claim(t.Context(), event(strconv.Itoa(n)))
			full, _ = errors.AsType[*Error](err)
		}
		if full == nil || !errors.Is(full, ErrUnavailable) || full.OnUnavailable != FailClosed || !strings.Contains(full.Error(), "full") || n < 2 {
			t.Fatalf("after %d: %v", n, full)
		}
		if s := c.Unprotected(); s.Refused != 1 || s.Open != n-1 || s.Bytes > s.BytesMax || s.BytesMax != 2<<20 {
			t.Errorf("%+v", s)
		}
		if _, err := c.Do(t.Context(), event("late"), mustNotRun(t)); !errors.Is(err, ErrUnavailable) {
			t.Errorf("error: %v", err)
		}
		f.up()
		time.Sleep(10 * time.Second) // the breaker probes
		said := func(id string) bool {
			if a, err := c.Claim(t.Context(), event(id)); err != nil || a.Decision != Granted {
				t.Errorf("%s: %+v, %v", id, a, err)
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			return f.mu.strict[id]
		}
		if !said("while full") {
			t.Error("the server is not told that this client is closed")
		}
		for _, g := range c.unprotected.openGrants() {
			if err := c.Release(t.Context(), g); err != nil {
				t.Fatal(err)
			}
		}
		f.down()
		if a, err := c.Claim(t.Context(), event("room again")); err != nil || a.Decision != Unprotected {
			t.Errorf("%+v, %v", a, err)
		}
		f.up()
		time.Sleep(10 * time.Second)
		if said("afterwards") {
			t.Error("the server is told that this client is closed")
		}
	})
}

// A lone claim that may have been granted is not given back under a run.
func TestLoneClaimsRunUnprotected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		f.after = func(rpc string) error {
			if rpc == "Claim" {
				return connect.NewError(connect.CodeUnavailable, "reset by peer")
			}
			return nil
		}
		a, err := c.Claim(t.Context(), event("e"), WithWait(time.Second))
		if err != nil || a.Decision != Unprotected {
			t.Fatalf("%+v, %v", a, err)
		}
		synctest.Wait()
		if got := f.record("e").stateOf(); got != warifuv1.State_STATE_IN_PROGRESS || f.rpcs("Release") != 0 {
			t.Errorf("the event is %s", got)
		}
		if err := c.Complete(t.Context(), a.Grant, Completion{}); err != nil {
			t.Error(err)
		}
		settleAll(t, c, f)
		if got := f.record("e").stateOf(); got != warifuv1.State_STATE_COMPLETED {
			t.Errorf("the event is %s", got)
		}
	})
}

// What ran unprotected is a duplicate when the server is back, also while it is not
// reconciled yet.
func TestNothingRunsAgainBeforeItIsReconciled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		f.down()
		if r, err := c.Do(t.Context(), event("e"), returns(Completion{}, nil)); err != nil || !r.Unprotected {
			t.Fatalf("%+v, %v", r, err)
		}
		f.fail(func(_ context.Context, rpc string) error {
			if rpc == "Reconcile" {
				return connect.NewError(connect.CodeUnavailable, "not yet")
			}
			return nil
		})
		time.Sleep(10 * time.Second)
		if r, err := c.Do(t.Context(), event("e"), mustNotRun(t)); err != nil || !r.Replayed || !r.Accepted {
			t.Errorf("%+v, %v", r, err)
		}
		settleAll(t, c, f)
		if a, err := c.Claim(t.Context(), event("e")); err != nil || a.Decision != Duplicate || a.Local {
			t.Errorf("%+v, %v", a, err)
		}
	})
}
