package warifutest_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// A client abandons an attempt whose grant it never received: it reports the attempt in a Reconcile
// call, and the server releases the grant. Otherwise the Hold policy would leave the event in doubt,
// blocked until an operator decides, when the lease expires.
//
// A fault's first argument is the number of requests that it affects. With 0, it lasts until End.

var oneTry = warifu.WithRetry(warifu.RetryPolicy{Tries: 1})

// failOpenClient returns a client that runs handlers unprotected, without a grant, if a claim fails.
// It waits for the policy, because a client fails closed until its first fetch ends.
func failOpenClient(t serverTest) (*warifutest.Link, *warifu.Client) {
	t.Helper()
	t.srv.Consumer("inventory", warifutest.Policy{FailOpen: true})
	link := t.srv.NewLink()
	c := link.Client(oneTry)
	if _, err := c.Policy(t.Context(), "inventory"); err != nil {
		t.Fatal(err)
	}
	return link, c
}

// loseClaim claims event "e". The server applies the claim, but the reply is lost.
func loseClaim(t serverTest, link *warifutest.Link, c *warifu.Client, opts ...warifu.ClaimOption) {
	t.Helper()
	link.LoseReplies(1, warifutest.CallClaim)
	if _, err := c.Claim(t.Context(), orderEvent("e"), opts...); !errors.Is(err, warifu.ErrOutcomeUnknown) {
		t.Fatalf("Claim = %v, want ErrOutcomeUnknown", err)
	}
}

func wantState(t serverTest, want warifu.State) {
	t.Helper()
	if got := t.srv.Lookup("inventory", "e").State; got != want {
		t.Fatalf("the event is %s, want %s", got, want)
	}
}

func TestAnotherClientRunsEventsWhoseGrantsWereLost(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		t.srv.Consumer("inventory", warifutest.Policy{Hold: true})
		link := t.srv.NewLink()
		c, lost, blocked := link.Client(), link.LoseReplies(0), link.Unavailable(0, warifutest.CallReconcile)
		var claims sync.WaitGroup
		for i := range 20 {
			claims.Go(func() {
				if _, err := c.Do(t.Context(), orderEvent(fmt.Sprint(i)), handlerReturning("first")); !errors.Is(err, warifu.ErrUnavailable) {
					t.Errorf("event %d: Do = %v, want ErrUnavailable", i, err)
				}
			})
		}
		claims.Wait()
		// The leases expire on the server before any report can arrive.
		time.Sleep(12 * time.Second)
		t.srv.Clock.Advance(time.Minute)
		lost.End()
		blocked.End()
		time.Sleep(2 * time.Second)
		other := t.srv.NewLink().Client()
		for i := range 20 {
			if result, err := other.Do(t.Context(), orderEvent(fmt.Sprint(i)), handlerReturning("second")); err != nil || !result.Applied {
				t.Errorf("event %d: Do = %+v, %v; want it applied", i, result, err)
			}
		}
		// The reports must stop, after at most two requests for each of the 20 events.
		time.Sleep(time.Minute)
		sent := link.Requests(warifutest.CallReconcile)
		time.Sleep(time.Hour)
		if total := link.Requests(warifutest.CallReconcile); total != sent || sent > 40 {
			t.Errorf("%d Reconcile requests, and %d an hour later; want at most 40 and then no more", sent, total)
		}
	})
}

func TestAbandonedAttemptInDoubtIsReleased(t *testing.T) {
	t.Parallel()
	// The release comes from the background resends, from the next claim of the event, or from Close.
	for _, by := range []string{"background", "redelivery", "close"} {
		t.Run(by, func(t *testing.T) {
			runWithServer(t, func(t serverTest) {
				t.srv.Consumer("inventory", warifutest.Policy{Hold: true})
				link := t.srv.NewLink()
				c, blocked := link.Client(oneTry), link.Unavailable(0, warifutest.CallReconcile)
				loseClaim(t, link, c)
				t.srv.Clock.Advance(time.Minute)
				if claim, err := c.Claim(t.Context(), orderEvent("e")); !errors.Is(err, warifu.ErrUnavailable) {
					t.Fatalf("Claim = %s, %v; want ErrUnavailable for an event that the client's own lost grant put in doubt", claim.Decision, err)
				}
				synctest.Wait()
				wantState(t, warifu.StateInDoubt)
				blocked.End()
				switch by {
				case "background":
					time.Sleep(2 * time.Second)
				case "redelivery":
					if claim, err := c.Claim(t.Context(), orderEvent("e")); claim.Decision != warifu.Granted {
						t.Errorf("redelivery = %s, %v; want Granted", claim.Decision, err)
					}
					time.Sleep(2 * time.Hour)
					wantState(t, warifu.StateInProgress)
					return
				case "close":
					if err := c.Close(); err != nil {
						t.Error(err)
					}
				}
				wantState(t, warifu.StateReleased)
			})
		})
	}
}

func TestRetriedClaimThatFindsItselfInDoubtIsGranted(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		t.srv.Consumer("inventory", warifutest.Policy{Hold: true})
		link := t.srv.NewLink()
		c := link.Client(warifu.WithTimeout(time.Second))
		// The first try is granted but times out. Its lease expires before the client retries.
		link.Slow(1, time.Minute, warifutest.CallClaim)
		expiry := time.AfterFunc(time.Second/2, func() { t.srv.Clock.Advance(time.Minute) })
		defer expiry.Stop()
		if claim, err := c.Claim(t.Context(), orderEvent("e")); claim.Decision != warifu.Granted || claim.Grant.Attempt != 2 {
			t.Errorf("Claim = %+v, %v; want a grant of attempt 2", claim, err)
		}
	})
}

// An abandoned attempt does not count towards AttemptsMax. The next grant still reports that the
// previous real attempt's lease expired.
func TestAbandonedAttemptsDoNotCountOrHideAnExpiredLease(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		t.srv.Consumer("inventory", warifutest.Policy{AttemptsMax: 3})
		link := t.srv.NewLink()
		c := link.Client(oneTry)
		// Three abandoned attempts come before each real one. The first real one follows only releases.
		for run, want := range []warifu.Takeover{warifu.AttemptReleased, warifu.LeaseLapsed, warifu.LeaseLapsed} {
			for range 3 {
				loseClaim(t, link, c)
				time.Sleep(2 * time.Second)
			}
			if claim, err := c.Claim(t.Context(), orderEvent("e")); claim.Decision != warifu.Granted || claim.Grant.Takeover != want {
				t.Fatalf("run %d: Claim = %+v, %v; want a grant with takeover %s", run+1, claim, err, want)
			}
			t.srv.Clock.Advance(time.Minute)
		}
		if claim, err := c.Claim(t.Context(), orderEvent("e")); claim.Decision != warifu.InDoubt {
			t.Errorf("Claim after 3 real attempts = %s, %v; want InDoubt", claim.Decision, err)
		}
	})
}

// The client keeps reporting an abandoned attempt, because a delayed try of its claim can be granted later.
func TestClaimThatArrivesAfterItWasAbandonedIsReleased(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		t.srv.Consumer("inventory", warifutest.Policy{Hold: true})
		link := t.srv.NewLink()
		loseClaim(t, link, link.Client(oneTry))
		time.Sleep(time.Second)
		abandoned := t.srv.Lookup("inventory", "e").AttemptID
		other := t.srv.NewLink().Client()
		if _, err := other.Do(t.Context(), orderEvent("e"), failRetryably); !warifu.IsRetryable(err) {
			t.Fatalf("Do = %v, want the handler's retryable error", err)
		}
		time.Sleep(30 * time.Minute)
		// This stands for a delayed try of the first claim.
		if claim, err := other.Claim(t.Context(), orderEvent("e"), warifu.WithAttemptID(abandoned)); claim.Decision != warifu.Granted {
			t.Fatalf("delayed claim = %s, %v; want Granted", claim.Decision, err)
		}
		time.Sleep(29 * time.Second) // within the default lease
		wantState(t, warifu.StateReleased)
	})
}

func failRetryably(context.Context, warifu.Grant) (warifu.Completion, error) {
	return warifu.Completion{}, warifu.Retryable(errors.New("busy"))
}

// The first attempt's claim is sent twice, so a try may still be in the network after its release.
func TestDelayedTryOfAReleasedAttemptIsReleased(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		t.srv.Consumer("inventory", warifutest.Policy{Hold: true})
		link := t.srv.NewLink()
		c := link.Client()
		link.LoseReplies(1, warifutest.CallClaim)
		var attempts []string
		for range 2 {
			if _, err := c.Do(t.Context(), orderEvent("e"), failRetryably); !warifu.IsRetryable(err) {
				t.Fatalf("Do = %v, want the handler's retryable error", err)
			}
			attempts = append(attempts, t.srv.Lookup("inventory", "e").AttemptID)
		}
		if claim, err := t.srv.Client().Claim(t.Context(), orderEvent("e"), warifu.WithAttemptID(attempts[0])); claim.Decision != warifu.Granted {
			t.Fatalf("delayed claim = %s, %v; want Granted", claim.Decision, err)
		}
		time.Sleep(time.Second)
		wantState(t, warifu.StateReleased)
	})
}

func TestUnprotectedRunWithoutEffectReleasesItsLostGrant(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		link, c := failOpenClient(t)
		link.LoseReplies(1, warifutest.CallClaim)
		if result, err := c.Do(t.Context(), orderEvent("e"), failRetryably); !result.Unprotected {
			t.Fatalf("Do = %+v, %v; want an unprotected run", result, err)
		}
		time.Sleep(time.Second)
		wantState(t, warifu.StateReleased)
	})
}

func TestUnprotectedRunIsRecordedAfterAnAbandonedAttempt(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		link, c := failOpenClient(t)
		link.Slow(1, time.Minute, warifutest.CallClaim)
		blocked := link.Unavailable(0, warifutest.CallReconcile)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Claim(ctx, orderEvent("e")); !errors.Is(err, warifu.ErrOutcomeUnknown) {
			t.Fatalf("Claim = %v, want ErrOutcomeUnknown", err)
		}
		outage := link.Unavailable(0)
		if result, err := c.Do(t.Context(), orderEvent("e"), handlerReturning("ran")); !result.Unprotected || err != nil {
			t.Fatalf("Do = %+v, %v; want an unprotected run", result, err)
		}
		outage.End()
		blocked.End()
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		wantState(t, warifu.StateCompleted)
	})
}

// In each case, the event must stay in progress. A release would let it run twice.
func TestAttemptThatMayRunIsNotAbandoned(t *testing.T) {
	t.Parallel()
	t.Run("the caller chose its ID", func(t *testing.T) {
		runWithServer(t, func(t serverTest) {
			link := t.srv.NewLink()
			loseClaim(t, link, link.Client(oneTry), warifu.WithAttemptID("0199c9a0-0000-7000-8000-000000000001"))
			time.Sleep(time.Minute)
			wantState(t, warifu.StateInProgress)
		})
	})
	t.Run("it runs unprotected", func(t *testing.T) {
		runWithServer(t, func(t serverTest) {
			link, c := failOpenClient(t)
			link.LoseReplies(1, warifutest.CallClaim)
			if _, err := c.Do(t.Context(), orderEvent("e"), func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
				time.Sleep(time.Minute)
				wantState(t, warifu.StateInProgress)
				if !g.Unprotected {
					t.Error("the claim did not fail open")
				}
				return warifu.Completion{}, nil
			}); err != nil {
				t.Error(err)
			}
		})
	})
	t.Run("it recovers the event after a resent claim", func(t *testing.T) {
		runWithServer(t, func(t serverTest) {
			t.srv.Consumer("inventory", warifutest.Policy{Hold: true})
			link := t.srv.NewLink()
			c := link.Client()
			if _, err := c.Claim(t.Context(), orderEvent("e")); err != nil {
				t.Fatal(err)
			}
			t.srv.Clock.Advance(time.Minute)
			link.LoseReplies(1, warifutest.CallClaim)
			notFound := func(context.Context, warifu.Doubt) (warifu.Completion, bool, error) {
				return warifu.Completion{}, false, nil
			}
			if claim, err := c.Claim(t.Context(), orderEvent("e"), warifu.WithRecovery(0, notFound)); claim.Decision != warifu.Granted {
				t.Fatalf("Claim with recovery = %s, %v; want Granted", claim.Decision, err)
			}
			time.Sleep(time.Minute)
			wantState(t, warifu.StateInProgress)
		})
	})
}
