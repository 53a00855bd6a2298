package warifu

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/runjournal"
)

// The fake server cannot abandon attempts, so these tests cover the fallback. Package warifutest
// tests abandoning against the real server.

// loseClaim makes a claim of event "e" that the server applies but does not answer.
func loseClaim(t *testing.T, c *Client, f *fake, opts ...ClaimOption) {
	t.Helper()
	f.after = func(string) error { return connect.NewError(connect.CodeUnavailable, "lost") }
	if _, err := c.Claim(t.Context(), event("e"), opts...); !errors.Is(err, ErrOutcomeUnknown) {
		t.Fatal(err)
	}
	f.after, f.record("e").hold = nil, true
}

// loseRelease has a handler of event "e" return Retryable as an outage begins.
func loseRelease(t *testing.T, c *Client, f *fake, opts ...ClaimOption) {
	t.Helper()
	_, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
		f.record("e").hold = true
		f.down()
		return Completion{}, Retryable(errors.New("busy"))
	}, opts...)
	if !errors.Is(err, ErrUnavailable) {
		t.Fatal(err)
	}
}

func TestLostClaimDoesNotBlockRedeliveryOnAnOlderServer(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{time.Second, 2 * fakeLease} {
		for _, wait := range []time.Duration{0, time.Second} {
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}))
				loseClaim(t, c, f)
				abandoned := f.record("e").attempt
				time.Sleep(delay)
				claims := make(chan Claim)
				for range 4 {
					go func() {
						claim, _ := c.Claim(t.Context(), event("e"), WithWait(wait))
						claims <- claim
					}()
				}
				var granted []string
				for range 4 {
					if claim := <-claims; claim.Decision == Granted {
						granted = append(granted, claim.Grant.AttemptID)
					}
				}
				if len(granted) != 1 || slices.Contains(granted, abandoned) {
					t.Errorf("delay %s, wait %s: granted %v after %s", delay, wait, granted, abandoned)
				}
			})
		}
	}
}

// In a fleet of mixed versions, a later report can reach a server that knows it.
func TestAttemptIsStillReportedAfterTheFallback(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}))
		loseClaim(t, c, f)
		f.record("e").attempt = uuid.NewString()
		for range 3 {
			if claim, err := c.Claim(t.Context(), event("e")); claim.Decision != InProgress {
				t.Fatalf("%s, %v", claim.Decision, err)
			}
		}
		reports := f.rpcs("Reconcile")
		time.Sleep(time.Minute)
		if f.rpcs("Reconcile") == reports || f.rpcs("Claim") != 1 {
			t.Errorf("%d later reports, %d repeated claims", f.rpcs("Reconcile")-reports, f.rpcs("Claim"))
		}
	})
}

func TestCloseRepeatsTheReportForALongPollInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}))
		loseClaim(t, c, f, WithWait(time.Second))
		start := time.Now()
		_ = c.Close() // checked by setup
		if took := time.Since(start); took < abandonSettleTime || took > time.Second || f.rpcs("Reconcile") < 3 {
			t.Errorf("%d reports in %s", f.rpcs("Reconcile"), took)
		}
	})
}

// The server records no run while an abandoned attempt still holds its event.
func TestAbandonedAttemptIsReportedBeforeARunOfItsEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
		c.abandoned.queue.Stop()
		c.abandoned.abandon(&abandonedAttempt{consumer: "c", eventID: "e", id: uuid.NewString()})
		if _, err := c.reconciler.send(t.Context(), []runjournal.Entry{{Run: runjournal.Run{Consumer: "c", EventID: "e"}}}); err != nil {
			t.Fatal(err)
		}
		if requests, runs := f.rpcs("Reconcile"), len(f.reconciled()); requests != 2 || runs != 1 {
			t.Errorf("%d requests, %d runs", requests, runs)
		}
	})
}

func TestAttemptsThatMayHaveRunAreNotReleased(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*testing.T, *Client, *fake){
		"claim with the caller's ID": func(t *testing.T, c *Client, f *fake) {
			t.Helper()
			loseClaim(t, c, f, WithAttemptID(uuid.NewString()))
		},
		"release with the caller's ID": func(t *testing.T, c *Client, f *fake) {
			t.Helper()
			loseRelease(t, c, f, WithAttemptID(uuid.NewString()))
		},
		"another attempt": func(t *testing.T, c *Client, f *fake) {
			t.Helper()
			loseClaim(t, c, f)
			f.record("e").attempt = uuid.NewString()
		},
	} {
		for delay, want := range map[time.Duration]Decision{5 * time.Second: InProgress, 2 * fakeLease: InDoubt} {
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}))
				prepare(t, c, f)
				f.up()
				time.Sleep(delay)
				if claim, err := c.Claim(t.Context(), event("e")); claim.Decision != want {
					t.Errorf("%s: got %v, %v; want %v", name, claim.Decision, err, want)
				}
			})
		}
	}
}

func TestFailedReleaseIsResent(t *testing.T) {
	t.Parallel()
	for _, when := range []string{"background", "redelivery", "close"} {
		synctest.Test(t, func(t *testing.T) {
			c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}))
			loseRelease(t, c, f)
			switch when {
			case "background":
				time.Sleep(time.Minute)
				f.up()
				time.Sleep(2 * resendInterval)
			case "redelivery":
				f.up()
				if claim, err := c.Claim(t.Context(), event("e")); claim.Decision != Granted {
					t.Errorf("redelivery: %v, %v", claim.Decision, err)
				}
				return
			case "close":
				f.up()
				_ = c.Close() // checked by setup
			}
			if state := f.record("e").state; state != warifuv1.State_STATE_RELEASED || f.rpcs("Release") > 122 {
				t.Errorf("%s: %s after %d sends", when, state, f.rpcs("Release"))
			}
		})
	}
}

func TestAbandonedAttemptsAreBounded(t *testing.T) {
	t.Parallel()
	table := newAbandoner(nil)
	table.queue.Stop()
	add := func(a *abandonedAttempt) bool { return table.queue.Add(a.key(), a, 1) }
	start := time.Now()
	answered := &abandonedAttempt{eventID: "e", addedAt: start}
	add(answered)
	table.reschedule(answered, false, start)
	for add(&abandonedAttempt{eventID: uuid.NewString(), addedAt: start}) {
	}
	if n := table.queue.Len(); n != abandonedMax {
		t.Fatalf("%d attempts", n)
	}
	if n := table.expire(start.Add(crowdedDelayMax + 1)); n != 0 || table.find(&Event{ID: "e"}) != nil {
		t.Errorf("the answered attempt was kept, or %d others expired", n)
	}
	if n := table.expire(start.Add(abandonedAgeMax + 1)); n != abandonedMax-1 || table.queue.Len() != 0 {
		t.Errorf("%d expired, %d left", n, table.queue.Len())
	}
}
