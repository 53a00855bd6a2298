package warifu

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

var errHandler = errors.New("handler failed")

func handlerReturning(c Completion, err error) Handler {
	return func(context.Context, Grant) (Completion, error) { return c, err }
}

func mustNotRun(t *testing.T) Handler {
	t.Helper()
	return func(context.Context, Grant) (Completion, error) {
		t.Error("the handler ran")
		return Completion{}, nil
	}
}

func TestDoRunsOnceAndReplays(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		done := Completion{Body: []byte("42"), ContentType: "text/plain", Metadata: map[string]string{"k": "v"}}
		var got Grant
		r, err := c.Do(t.Context(), eventWithDigest("e", "three"), func(_ context.Context, g Grant) (Completion, error) {
			got = g
			return done, nil
		})
		if err != nil || !r.Applied || r.Replayed || !r.Accepted || string(r.Body) != "42" || r.Outcome != Succeeded {
			t.Errorf("first Do = %+v, %v; want it applied and accepted with body 42", r, err)
		}
		if got.Fence != 1 || got.Attempt != 1 || got.Consumer != "billing" || got.EventID != "e" || got.AttemptID == "" {
			t.Errorf("grant = %+v, want fence 1 and attempt 1 of billing/e, with an attempt ID", got)
		}
		r, err = c.Do(t.Context(), eventWithDigest("e", "three"), mustNotRun(t))
		if err != nil || r.Applied || !r.Replayed || !r.Accepted || string(r.Body) != "42" ||
			r.ContentType != "text/plain" || r.Metadata["k"] != "v" || r.CompletedAt.IsZero() {
			t.Errorf("second Do = %+v, %v; want a replay of the whole completion", r, err)
		}
		r, err = c.Do(t.Context(), eventWithDigest("e", "four"), mustNotRun(t))
		if !errors.Is(err, ErrMismatch) || r.Accepted || r.Body != nil {
			t.Errorf("Do with another digest = %+v, %v; want ErrMismatch and no result", r, err)
		}
	})
}

func TestDoReturnsAnErrorWithoutRunningForOtherDecisions(t *testing.T) {
	t.Parallel()
	for decision, want := range map[warifuv1.Decision]error{
		warifuv1.Decision_DECISION_IN_PROGRESS: ErrInProgress,
		warifuv1.Decision_DECISION_MISMATCH:    ErrMismatch,
		warifuv1.Decision_DECISION_IN_DOUBT:    ErrInDoubt,
		warifuv1.Decision_DECISION_TOO_OLD:     ErrTooOld,
	} {
		t.Run(decision.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				f.editReply = func(m proto.Message) {
					if batch, ok := m.(*warifuv1.BatchClaimResponse); ok {
						r := batch.GetResults()[0].GetClaim()
						r.Decision, r.Grant = decision, nil
					}
				}
				r, err := c.Do(t.Context(), event("e"), mustNotRun(t))
				if !errors.Is(err, want) || errors.Is(err, ErrOutcomeUnknown) || errors.Is(err, ErrUnavailable) || r.Applied || r.Accepted {
					t.Errorf("%+v, %v, want %v", r, err, want)
				}
			})
		})
	}
}

func TestDoFailsClosedWhenTheServerIsUnavailable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		f.setBeforeRPC(func(context.Context, string) error { return storeUnavailableError(t, true) })
		_, err := c.Do(t.Context(), event("e"), mustNotRun(t))
		if !errors.Is(err, ErrUnavailable) {
			t.Errorf("Do = %v, want ErrUnavailable", err)
		}
	})
}

func TestErrInProgressCarriesTheRetryDelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		if _, err := c.Claim(t.Context(), event("e"), WithLease(7*time.Second)); err != nil {
			t.Fatal(err)
		}
		_, err := c.Do(t.Context(), event("e"), mustNotRun(t))
		e, ok := errors.AsType[*Error](err)
		if !ok || !errors.Is(e, ErrInProgress) || e.RetryAfter != 7*time.Second {
			t.Errorf("Do = %v, want ErrInProgress with RetryAfter 7s", err)
		}
	})
}

func TestHandlerErrorDecidesTheEventsState(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		err      error
		state    warifuv1.State
		accepted bool
	}{
		{"plain error leaves the lease to expire", errHandler, warifuv1.State_STATE_IN_PROGRESS, false},
		{"retryable error releases the grant", Retryable(errHandler), warifuv1.State_STATE_RELEASED, false},
		{"rejection is stored", Reject(Completion{Body: []byte("no")}), warifuv1.State_STATE_COMPLETED, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				r, err := c.Do(t.Context(), event("e"), handlerReturning(Completion{Body: []byte("ignored")}, tt.err))
				if got := f.record("e").stateOf(); got != tt.state {
					t.Errorf("the event is %s, want %s", got, tt.state)
				}
				if r.Accepted != tt.accepted || r.Applied != tt.accepted {
					t.Errorf("result = %+v, want Accepted and Applied to be %t", r, tt.accepted)
				}
				if tt.accepted {
					checkRejected(t, r, err, false)
					r, err = c.Do(t.Context(), event("e"), mustNotRun(t))
					checkRejected(t, r, err, true)
				} else if !errors.Is(err, errHandler) {
					t.Errorf("Do = %v, want the handler's error", err)
				}
				synctest.Wait()
				if f.rpcCount("Extend") != 0 {
					t.Error("the lease was extended after the handler returned")
				}
			})
		})
	}
}

func checkRejected(t *testing.T, r Result, err error, replayed bool) {
	t.Helper()
	rejected, ok := errors.AsType[*RejectedError](err)
	if !ok || !errors.Is(err, ErrRejected) || string(rejected.Stored.Body) != "no" || rejected.Stored.Outcome != Rejected {
		t.Errorf("error = %v, want a RejectedError with the stored body", err)
	}
	if r.Replayed != replayed || !r.Accepted || r.Outcome != Rejected {
		t.Errorf("%+v, want replayed %v", r, replayed)
	}
}

func TestRetryableMarksOnlyNonNilErrors(t *testing.T) {
	t.Parallel()
	if err := Retryable(nil); err != nil {
		t.Errorf("Retryable(nil) = %v, want nil", err)
	}
	if IsRetryable(errHandler) || !IsRetryable(errors.Join(Retryable(errHandler))) {
		t.Error("want IsRetryable to be false for a plain error and true for a joined retryable one")
	}
}

func TestHandlerPanicPropagatesAndLetsTheLeaseExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		func() {
			defer func() {
				if r := recover(); r != "boom" {
					t.Errorf("recovered %v, want boom", r)
				}
			}()
			_, _ = c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) { panic("boom") })
		}()
		if got := f.record("e").stateOf(); got != warifuv1.State_STATE_IN_PROGRESS {
			t.Errorf("the event is %s, want it still in progress", got)
		}
		time.Sleep(2 * fakeLease)
		synctest.Wait()
		if f.rpcCount("Extend") != 0 {
			t.Error("the lease of a dead handler was extended")
		}
	})
}

func TestRenewalsKeepTheLeaseOfALongHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		const work = 10 * fakeLease
		r, err := c.Do(t.Context(), event("e"), func(ctx context.Context, _ Grant) (Completion, error) {
			if backoff.Sleep(ctx, work) != nil {
				t.Errorf("the context ended: %v", context.Cause(ctx))
			}
			if other, err := c.Claim(ctx, event("e")); err != nil || other.Decision != InProgress {
				t.Errorf("another attempt's claim = %+v, %v; want InProgress", other, err)
			}
			return Completion{}, nil
		}, WithLease(fakeLease))
		if err != nil || !r.Applied {
			t.Errorf("Do = %+v, %v; want it applied", r, err)
		}
		// The client renews every 10s, with 20% jitter. In 300s, that is 300/12 to 300/8 times.
		if got, low, high := f.mu.extends, 25, 38; got < low || got > high {
			t.Errorf("%d extensions in %s of a lease of %s, want %d-%d", got, work, fakeLease, low, high)
		}
		sent := f.rpcCount("Extend")
		time.Sleep(10 * fakeLease)
		if f.rpcCount("Extend") != sent {
			t.Error("the lease was extended after the completion")
		}
	})
}

func TestHandlersContextEndsWithTheLease(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		inject func(*testing.T, *fakeServer)
		after  time.Duration // the context must end no later
		stale  bool          // another attempt holds the event
	}{
		{"another attempt took over", func(_ *testing.T, f *fakeServer) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.mu.records["e"].fence, f.mu.records["e"].attempt = 99, "somebody else"
		}, fakeLease / 2, true},
		{"the server cannot be reached", func(t *testing.T, f *fakeServer) {
			t.Helper()
			f.setBeforeRPC(func(context.Context, string) error { return storeUnavailableError(t, true) })
		}, fakeLease, false},
		{"renewals hang", func(_ *testing.T, f *fakeServer) {
			f.setBeforeRPC(func(ctx context.Context, rpc string) error {
				if rpc == "Extend" {
					<-ctx.Done()
				}
				return ctx.Err()
			})
		}, fakeLease, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				r, err := c.Do(t.Context(), event("e"), func(ctx context.Context, _ Grant) (Completion, error) {
					start := time.Now()
					tt.inject(t, f)
					<-ctx.Done()
					if cause := context.Cause(ctx); !errors.Is(cause, ErrLeaseLost) || errors.Is(cause, ErrStale) != tt.stale {
						t.Errorf("context cause = %v, want ErrLeaseLost with stale = %t", cause, tt.stale)
					}
					if d := time.Since(start); d >= tt.after {
						t.Errorf("the context ended after %s, want less than %s", d, tt.after)
					}
					f.setBeforeRPC(nil)
					return Completion{}, ctx.Err()
				})
				if !errors.Is(err, ErrLeaseLost) || !errors.Is(err, context.Canceled) || r.Applied || r.Accepted {
					t.Errorf("Do = %+v, %v; want ErrLeaseLost and context.Canceled, neither applied nor accepted", r, err)
				}
			})
		})
	}
}

func TestLeaseExpiryIsDetectedWithoutRenewals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		start := time.Now()
		renewer := c.startRenewal(t.Context(), &Grant{Consumer: "billing", EventID: "none", LeaseUntil: start.Add(fakeLease)}, &claimSettings{})
		renewer.suppressRenewals()
		<-renewer.ctx.Done()
		if d := time.Since(start); d != fakeLease-renewer.margin || renewer.margin != time.Second {
			t.Errorf("the context ended after %s with a margin of %s, want 1s before the lease expires", d, renewer.margin)
		}
		if !errors.Is(renewer.lost(), ErrLeaseLost) {
			t.Errorf("lease error = %v, want ErrLeaseLost", renewer.lost())
		}
		renewer.stop()
	})
}

// The handler ignores the loss of its lease, and returns after the lease has expired.
func TestLateCompletionIsAcceptedUnlessTakenOver(t *testing.T) {
	t.Parallel()
	for _, taken := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c, f := newClientAndFake(t)
			r, err := c.Do(t.Context(), event("e"), func(ctx context.Context, _ Grant) (Completion, error) {
				f.setBeforeRPC(func(context.Context, string) error { return storeUnavailableError(t, true) })
				<-ctx.Done()
				time.Sleep(fakeLease)
				f.setBeforeRPC(nil)
				if taken {
					if other, err := c.Claim(t.Context(), event("e")); err != nil || other.Decision != Granted || other.Grant.Takeover != LeaseLapsed {
						t.Errorf("second claim = %+v, %v; want a takeover of the expired lease", other, err)
					}
				}
				return Completion{}, nil
			})
			if !r.Applied || r.Accepted == taken || errors.Is(err, ErrStale) != taken {
				t.Errorf("taken over = %v: Do = %+v, %v; want ErrStale after a takeover and acceptance otherwise", taken, r, err)
			}
			if e, ok := errors.AsType[*Error](err); taken && (!ok || e.State != StateInProgress || !e.NotApplied) {
				t.Errorf("error = %#v, want state in progress and not applied", e)
			}
		})
	}
}

func TestCanceledCallerStillRenewsAndCompletes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		ctx, cancel := context.WithCancel(t.Context())
		r, err := c.Do(ctx, event("e"), func(hctx context.Context, _ Grant) (Completion, error) {
			cancel()
			<-hctx.Done()
			if cause := context.Cause(hctx); errors.Is(cause, ErrLeaseLost) {
				t.Errorf("context cause = %v, want the caller's cancellation, not a lost lease", cause)
			}
			time.Sleep(2 * fakeLease) // the handler keeps working, so renewals must continue
			if other, err := c.Claim(t.Context(), event("e")); err != nil || other.Decision != InProgress {
				t.Errorf("another attempt's claim = %+v, %v; want InProgress", other, err)
			}
			return Completion{Body: []byte("done")}, nil
		})
		if err != nil || !r.Accepted || f.record("e").stateOf() != warifuv1.State_STATE_COMPLETED {
			t.Errorf("Do = %+v, %v; want it accepted and the event completed", r, err)
		}
	})
}

func TestCancellationBeforeTheHandlerReleasesTheGrant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		ctx, cancel := context.WithCancel(t.Context())
		claim, err := c.Claim(ctx, event("e"))
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		if _, err := c.runGranted(ctx, new(event("e")), &claim, &claimSettings{}, mustNotRun(t)); !errors.Is(err, context.Canceled) {
			t.Errorf("runGranted = %v, want context.Canceled", err)
		}
		if got := f.record("e").stateOf(); got != warifuv1.State_STATE_RELEASED {
			t.Errorf("the event is %s, want it released", got)
		}
	})
}

func TestGrantThatArrivesAfterItsLeaseIsReleasedUnused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		f.afterRPC = func(rpc string) error {
			if rpc == "BatchClaim" {
				time.Sleep(2 * time.Second)
			}
			return nil
		}
		_, err := c.Do(t.Context(), event("e"), mustNotRun(t), WithLease(time.Second))
		if !errors.Is(err, ErrLeaseLost) {
			t.Errorf("Do = %v, want ErrLeaseLost", err)
		}
		if got := f.record("e").stateOf(); got != warifuv1.State_STATE_RELEASED {
			t.Errorf("the event is %s, want it released", got)
		}
	})
}

func TestCompletionIsTriedUntilTheLeaseIsOver(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		down time.Duration
		want error
	}{{fakeLease / 2, nil}, {2 * fakeLease, ErrOutcomeUnknown}} {
		synctest.Test(t, func(t *testing.T) {
			c, f := newClientAndFake(t)
			r, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
				back := time.Now().Add(tt.down)
				f.setBeforeRPC(func(context.Context, string) error {
					if time.Now().Before(back) {
						return connect.NewError(connect.CodeUnavailable, "restarting")
					}
					return nil
				})
				return Completion{}, nil
			})
			if !r.Applied || r.Accepted != (tt.want == nil) || !errors.Is(err, tt.want) {
				t.Errorf("down for %s: Do = %+v, %v; want it applied, with error %v", tt.down, r, err, tt.want)
			}
			if got := f.rpcCount("Extend"); got != 0 {
				t.Errorf("down for %s: %d renewals while resending the completion, want 0", tt.down, got)
			}
		})
	}
}

func TestCompletionIsResentAfterALostReply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		lose := errorSequence(errors.New("lost"))
		f.afterRPC = func(rpc string) error {
			if rpc == "BatchComplete" && lose() != nil {
				return connect.NewError(connect.CodeUnavailable, "reset by peer")
			}
			return nil
		}
		r, err := c.Do(t.Context(), event("e"), handlerReturning(Completion{Body: []byte("x")}, nil))
		if err != nil || !r.Accepted || f.rpcCount("BatchComplete") != 2 {
			t.Errorf("Do = %+v, %v; want it accepted after 2 sends", r, err)
		}
	})
}

func TestOversizedResultIsStoredAsAHashOnly(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		bytes   int
		omitted Omission
		sends   int // 2 if only the server knows that the result is too large
	}{
		{"at the consumer's limit", fakeResultMax, NotOmitted, 1},
		{"over the consumer's limit", fakeResultMax + 1, TooLarge, 2},
		{"over every limit", resultBytesMax + 1, TooLarge, 1},
		{"over what fits into a request", 3 << 20, TooLarge, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				body := bytes.Repeat([]byte("x"), tt.bytes)
				r, err := c.Do(t.Context(), event("e"), handlerReturning(Completion{Body: body, ContentType: "text/plain"}, nil))
				if err != nil || r.Omitted != tt.omitted || len(r.Body) != tt.bytes || !r.Accepted {
					t.Errorf("Do: omitted %s, %d bytes, %v; want %s with the whole body, accepted", r.Omitted, len(r.Body), err, tt.omitted)
				}
				if got := f.rpcCount("BatchComplete"); got != tt.sends {
					t.Errorf("sent %d times, want %d", got, tt.sends)
				}
				stored := f.record("e").completion
				if sum := sha256.Sum256(body); tt.omitted == TooLarge && (!bytes.Equal(stored.GetResultSha256(), sum[:]) || stored.GetContentType() != "text/plain") {
					t.Errorf("stored completion = %v, want the body's hash and the content type", stored)
				}
				r, err = c.Do(t.Context(), event("e"), mustNotRun(t))
				if err != nil || r.Omitted != tt.omitted || !r.Replayed || (len(r.Body) > 0) != (tt.omitted == NotOmitted) {
					t.Errorf("replay: omitted %s, %d bytes, %v; want %s, with a body only if not omitted", r.Omitted, len(r.Body), err, tt.omitted)
				}
			})
		})
	}
}

// The server omits results that do not fit in a batch reply. The client then sends a single Claim.
func TestBodiesLeftOutOfABatchAreFetched(t *testing.T) {
	t.Parallel()
	for _, reachable := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c, f := newClientAndFake(t)
			if _, err := c.Record(t.Context(), event("e"), Completion{Body: []byte("large")}); err != nil {
				t.Fatal(err)
			}
			f.editReply = func(m proto.Message) {
				if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
					res := r.GetResults()[0].GetClaim().GetResult()
					res.Result, res.ResultOmitted = nil, warifuv1.ResultOmitted_RESULT_OMITTED_BATCH_BUDGET
				}
			}
			f.setBeforeRPC(func(_ context.Context, rpc string) error {
				if rpc == "Claim" && !reachable {
					return storeUnavailableError(t, true)
				}
				return nil
			})
			r, err := c.Do(t.Context(), event("e"), mustNotRun(t))
			want, body := NotOmitted, "large"
			if !reachable {
				want, body = BatchBudget, ""
			}
			if err != nil || !r.Replayed || r.Omitted != want || string(r.Body) != body {
				t.Errorf("reachable %v: Do = %+v, %v; want a replay of %q, omitted %s", reachable, r, err, body, want)
			}
		})
	}
}

func TestRecordClaimsAndCompletesInOneCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		got, err := c.Record(t.Context(), event("e"), Completion{Body: []byte("x")})
		if err != nil || got.Decision != Granted || !got.Grant.Recorded || !got.Accepted || !got.Grant.LeaseUntil.IsZero() {
			t.Errorf("first Record = %+v, %v; want an accepted, recorded grant without a lease", got, err)
		}
		got, err = c.Record(t.Context(), event("e"), Completion{Body: []byte("y")})
		if err != nil || got.Decision != Duplicate || string(got.Stored.Body) != "x" || got.Err() != nil {
			t.Errorf("second Record = %+v, %v; want Duplicate with the first body", got, err)
		}
		got, err = c.Record(t.Context(), event("no"), Completion{Outcome: Rejected})
		if err != nil || !got.Grant.Recorded {
			t.Errorf("Record of a rejection = %+v, %v; want it recorded", got, err)
		}
		got, err = c.Claim(t.Context(), event("no"))
		if err != nil || got.Decision != Duplicate || !errors.Is(got.Err(), ErrRejected) {
			t.Errorf("Claim of the rejected event = %+v, %v; want Duplicate with ErrRejected", got, err)
		}
	})
}

func TestOnlyTheCurrentGrantCanExtendReleaseOrComplete(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		ctx := t.Context()
		got, err := c.Claim(ctx, event("e"), WithLease(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		g := got.Grant
		longer, err := c.Extend(ctx, g, time.Hour)
		if d := time.Until(longer.LeaseUntil); err != nil || d != time.Hour || longer.Fence != g.Fence {
			t.Errorf("Extend = %+v, %v; want an hour's lease with the same fence", longer, err)
		}
		if shorter, err := c.Extend(ctx, longer, time.Second); err != nil || shorter.LeaseUntil.Before(longer.LeaseUntil) {
			t.Errorf("Extend by 1s = %+v, %v; want the lease not to shrink", shorter, err)
		}
		if err := c.Release(ctx, g); err != nil {
			t.Error(err)
		}
		if rec, err := c.Lookup(ctx, "billing", "e"); err != nil || rec.State != StateReleased {
			t.Errorf("Lookup after Release = %+v, %v; want StateReleased", rec, err)
		}
		if got, err = c.Claim(ctx, event("e")); err != nil || got.Grant.Takeover != AttemptReleased || got.Grant.Attempt != 2 {
			t.Fatalf("second Claim = %+v, %v; want attempt 2 after a release", got, err)
		}
		for name, err := range map[string]error{
			"complete": c.Complete(ctx, g, Completion{}), "release": c.Release(ctx, g), "extend": errOf(c.Extend(ctx, g, 0)),
		} {
			e, ok := errors.AsType[*Error](err)
			if !ok || !errors.Is(err, ErrStale) || e.State != StateInProgress || e.Op != name || !e.NotApplied {
				t.Errorf("%s of an old grant = %v, want ErrStale, not applied, in state in progress", name, err)
			}
		}
		if err := c.Complete(ctx, got.Grant, Completion{Body: []byte("a")}); err != nil {
			t.Error(err)
		}
		if err := c.Complete(ctx, got.Grant, Completion{Body: []byte("a")}); err != nil {
			t.Errorf("repeating the completion = %v, want success", err)
		}
		if err := c.Complete(ctx, got.Grant, Completion{Body: []byte("b")}); !errors.Is(err, ErrResultConflict) {
			t.Errorf("completing with another result = %v, want ErrResultConflict", err)
		}
		if rec, err := c.Lookup(ctx, "billing", "e"); err != nil || rec.State != StateCompleted || string(rec.Stored.Body) != "a" {
			t.Errorf("Lookup after Complete = %+v, %v; want it completed with body a", rec, err)
		}
		if rec, err := c.Lookup(ctx, "billing", "never"); err != nil || rec.State != StateAbsent {
			t.Errorf("Lookup of an unknown event = %+v, %v; want StateAbsent", rec, err)
		}
	})
}

func TestErrorMessageIncludesEveryDetail(t *testing.T) {
	t.Parallel()
	e := &Error{
		Op: "claim", kind: ErrInvalid, Reason: "INVALID_FIELD", Field: "event_id", Limit: "1-512 bytes", RequestID: "r1",
		RetryAfter: time.Second, cause: errHandler,
	}
	for _, part := range []string{"claim", "INVALID_FIELD", "event_id", "1-512 bytes", "r1", "1s", "handler failed", "outcome unknown"} {
		if !strings.Contains(e.Error(), part) {
			t.Errorf("%q does not contain %q", e, part)
		}
	}
	e.NotApplied = true
	if strings.Contains(e.Error(), "unknown") {
		t.Errorf("message = %q, want no unknown outcome for a call that was not applied", e)
	}
}
