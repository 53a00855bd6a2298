package warifu

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

func internalError(t *testing.T) error {
	t.Helper()
	return rpcError(t, connect.CodeInternal, &warifuv1.ErrorInfo{Reason: warifuv1.Reason_REASON_INTERNAL})
}

// The handler has already had its effect. So Do resends the completion after an internal error
// or a proxy's error, until the server decides or the lease expires.
func TestFailedCompletionIsResentWhileTheLeaseLasts(t *testing.T) {
	t.Parallel()
	for name, broken := range map[string]error{
		"internal":                 internalError(t),
		"unknown from a proxy":     connect.NewError(connect.CodeUnknown, "from a proxy"),
		"not found from a proxy":   connect.NewError(connect.CodeNotFound, "from a proxy"),
		"data loss from a proxy":   connect.NewError(connect.CodeDataLoss, "from a proxy"),
		"unavailable from a proxy": connect.NewError(connect.CodeUnavailable, "from a proxy"),
	} {
		// The keys are how long the sends fail. Only the last outlasts the lease.
		for down, want := range map[time.Duration]error{0: nil, fakeLease / 2: nil, 2 * fakeLease: ErrOutcomeUnknown} {
			t.Run(name+" for "+down.String(), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c, f := newClientAndFake(t)
					var start time.Time
					first := errorSequence(broken)
					r, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
						start = time.Now()
						f.setBeforeRPC(func(context.Context, string) error {
							if time.Since(start) < down {
								return broken
							}
							return first() // the first send always fails
						})
						return Completion{}, nil
					})
					if !r.Applied || r.Accepted != (want == nil) || !errors.Is(err, want) {
						t.Errorf("Do = %+v, %v; want it applied, with error %v, and accepted only without one", r, err, want)
					}
					if d := time.Since(start); d > fakeLease {
						t.Errorf("tried for %s, beyond the lease", d)
					}
					// Rounds of sends are at least half of completeBackoff apart. The first send and the retries
					// that the retry budget allows are added to those.
					if got, most := f.rpcCount("BatchComplete"), int(fakeLease/(completeBackoff/2))+budgetTokens+1; got > most {
						t.Errorf("%d sends, want at most %d", got, most)
					}
				})
			})
		}
	}
}

func TestHungCompletionEndsWithTheLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t, WithTimeout(2*fakeLease))
		var leaseUntil time.Time
		_, err := c.Do(t.Context(), event("e"), func(_ context.Context, g Grant) (Completion, error) {
			leaseUntil = g.LeaseUntil
			f.setBeforeRPC(func(ctx context.Context, _ string) error {
				<-ctx.Done()
				return ctx.Err()
			})
			return Completion{}, nil
		})
		if late := time.Since(leaseUntil); late != 0 || !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("Do returned %s after the lease expired with %v, want ErrOutcomeUnknown at the expiry", late, err)
		}
	})
}

// The first send may have been stored. Later sends that were certainly not applied do not change
// that. Only a decision of the server does.
func TestCompletionOutcomeStaysUnknownUntilTheServerDecides(t *testing.T) {
	t.Parallel()
	refusal := rpcError(t, connect.CodePermissionDenied, &warifuv1.ErrorInfo{Reason: warifuv1.Reason_REASON_PERMISSION_DENIED, NotApplied: true})
	for _, tt := range []struct {
		name    string
		later   error // the error of later sends; with nil, the server finds the grant stale
		kind    error
		unknown bool
	}{
		{"then unavailable", storeUnavailableError(t, true), ErrUnavailable, true},
		{"then denied", refusal, ErrPermissionDenied, true},
		{"then stale", nil, ErrStale, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1})) // each round is one send
				first := errorSequence(internalError(t))
				r, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
					f.mu.Lock()
					f.mu.records["e"].attempt = "somebody else"
					f.mu.Unlock()
					f.setBeforeRPC(func(context.Context, string) error {
						if err := first(); err != nil {
							return err
						}
						return tt.later
					})
					return Completion{}, nil
				})
				if !r.Applied || r.Accepted || !errors.Is(err, tt.kind) || errors.Is(err, ErrOutcomeUnknown) != tt.unknown {
					t.Errorf("Do = %+v, %v; want it applied but not accepted, with %v and outcome unknown = %t", r, err, tt.kind, tt.unknown)
				}
			})
		})
	}
}

func TestCompletionIsResentAfterAReplyForAnotherEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		firstReply := errorSequence(errors.New("once"))
		f.editReply = func(m proto.Message) {
			if r, ok := m.(*warifuv1.BatchCompleteResponse); ok && firstReply() != nil {
				r.GetResults()[0].GetComplete().EventId = "another"
			}
		}
		r, err := c.Do(t.Context(), event("e"), handlerReturning(Completion{}, nil))
		if err != nil || !r.Accepted || f.rpcCount("BatchComplete") != 2 {
			t.Errorf("Do = %+v after %d sends, %v; want it accepted after 2", r, f.rpcCount("BatchComplete"), err)
		}
	})
}

func TestRefusedCompletionIsSentOnce(t *testing.T) {
	t.Parallel()
	for reason, want := range map[warifuv1.Reason]error{
		warifuv1.Reason_REASON_PERMISSION_DENIED: ErrPermissionDenied,
		warifuv1.Reason_REASON_UNAUTHENTICATED:   ErrUnauthenticated,
		warifuv1.Reason_REASON_INVALID_FIELD:     ErrInvalid,
	} {
		t.Run(reason.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				refusal := rpcError(t, connect.CodeInternal, &warifuv1.ErrorInfo{Reason: reason, NotApplied: true})
				_, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
					f.setBeforeRPC(func(context.Context, string) error { return refusal })
					return Completion{}, nil
				})
				if !errors.Is(err, want) || f.rpcCount("BatchComplete") != 1 {
					t.Errorf("%d sends, error %v; want 1 send and %v", f.rpcCount("BatchComplete"), err, want)
				}
			})
		})
	}
}

// Unlike a completion, these calls lose no result when they fail.
func TestClaimExtendAndReleaseAreNotRetriedAfterAnInternalError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		broken := internalError(t)
		f.setBeforeRPC(func(context.Context, string) error { return broken })
		for name, err := range map[string]error{
			"BatchClaim": errOf(c.Claim(t.Context(), event("e"))), "Extend": errOf(c.Extend(t.Context(), Grant{Consumer: "c", EventID: "e"}, 0)),
			"Release": c.Release(t.Context(), Grant{Consumer: "c", EventID: "e"}),
		} {
			if !errors.Is(err, ErrInternal) || f.rpcCount(name) != 1 {
				t.Errorf("%s: %d sends, error %v; want 1 send and ErrInternal", name, f.rpcCount(name), err)
			}
		}
	})
}
