package warifu

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/runjournal"
)

// A client abandons an attempt whose claim or release had no reply, by reporting it in a Reconcile
// call. Package warifutest tests that with the real server.

// loseClaim claims event "e". The server applies the claim, but the reply is lost. The event has the
// Hold policy, so an expired lease puts it in doubt and allows no takeover.
func loseClaim(t *testing.T, c *Client, f *fakeServer, opts ...ClaimOption) {
	t.Helper()
	f.afterRPC = func(string) error { return connect.NewError(connect.CodeUnavailable, "lost") }
	if _, err := c.Claim(t.Context(), event("e"), opts...); !errors.Is(err, ErrOutcomeUnknown) {
		t.Fatalf("Claim = %v, want ErrOutcomeUnknown", err)
	}
	f.afterRPC = nil
	f.editRecord("e", func(r *fakeRecord) { r.hold = true })
}

// loseRelease has a handler of event "e" return Retryable as an outage begins.
func loseRelease(t *testing.T, c *Client, f *fakeServer, opts ...ClaimOption) {
	t.Helper()
	_, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
		f.editRecord("e", func(r *fakeRecord) { r.hold = true })
		f.startOutage()
		return Completion{}, Retryable(errors.New("busy"))
	}, opts...)
	if !errors.Is(err, ErrUnavailable) {
		t.Fatalf("Do = %v, want ErrUnavailable", err)
	}
}

func TestLostClaimDoesNotBlockConcurrentRedeliveries(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{time.Second, 2 * fakeLease} {
		for _, wait := range []time.Duration{0, time.Second} {
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}))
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
					t.Errorf("delay %s, wait %s: granted %v, want one attempt other than the abandoned %s", delay, wait, granted, abandoned)
				}
			})
		}
	}
}

// A waiting claim may still be granted after the first report, so Close reports it again.
func TestCloseRepeatsTheReportForALongPollInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}))
		loseClaim(t, c, f, WithWait(time.Second))
		f.editRecord("e", func(r *fakeRecord) { r.attempt = uuid.New().String() }) // the claim has not been decided yet
		start := time.Now()
		_ = c.Close() // the cleanup checks the error
		if took := time.Since(start); took < abandonSettleTime || took > time.Second || f.rpcCount("Reconcile") < 3 {
			t.Errorf("Close sent %d reports in %s, want at least 3 within abandonSettleTime to 1s", f.rpcCount("Reconcile"), took)
		}
	})
}

// The server records no run while an abandoned attempt still holds its event.
func TestAbandonedAttemptIsReportedBeforeARunOfItsEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		c.abandoned.queue.Stop()
		c.abandoned.abandon(&abandonedAttempt{consumer: "c", eventID: "e", id: uuid.New().String()})
		if _, err := c.reconciler.send(t.Context(), []runjournal.Entry{{Run: runjournal.Run{Consumer: "c", EventID: "e"}}}); err != nil {
			t.Fatal(err)
		}
		if requests, runs := f.rpcCount("Reconcile"), len(f.reconciled()); requests != 2 || runs != 1 {
			t.Errorf("%d requests and %d runs, want 2 requests (the abandoned attempt, then the run) and 1 run", requests, runs)
		}
	})
}

func TestAttemptsThatMayHaveRunAreNotReleased(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*testing.T, *Client, *fakeServer){
		"claim with the caller's ID": func(t *testing.T, c *Client, f *fakeServer) {
			t.Helper()
			loseClaim(t, c, f, WithAttemptID(uuid.New().String()))
		},
		"release with the caller's ID": func(t *testing.T, c *Client, f *fakeServer) {
			t.Helper()
			loseRelease(t, c, f, WithAttemptID(uuid.New().String()))
		},
		"another attempt": func(t *testing.T, c *Client, f *fakeServer) {
			t.Helper()
			loseClaim(t, c, f)
			f.editRecord("e", func(r *fakeRecord) { r.attempt = uuid.New().String() })
		},
	} {
		// Without a release, the event stays in progress, and is in doubt once its lease has expired.
		for delay, want := range map[time.Duration]Decision{5 * time.Second: InProgress, 2 * fakeLease: InDoubt} {
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}))
				prepare(t, c, f)
				f.endOutage()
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
	// The release is resent in the background, before the next claim of the event, or by Close.
	for _, when := range []string{"background", "redelivery", "close"} {
		synctest.Test(t, func(t *testing.T) {
			c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}))
			loseRelease(t, c, f)
			switch when {
			case "background":
				time.Sleep(time.Minute)
				f.endOutage()
				time.Sleep(2 * resendInterval)
			case "redelivery":
				f.endOutage()
				if claim, err := c.Claim(t.Context(), event("e")); claim.Decision != Granted {
					t.Errorf("redelivery = %v, %v; want Granted", claim.Decision, err)
				}
				return
			case "close":
				f.endOutage()
				_ = c.Close() // the cleanup checks the error
			}
			// A minute's outage allows at most two sends a second, plus the first and the last.
			if state := f.record("e").state; state != warifuv1.State_STATE_RELEASED || f.rpcCount("Release") > 122 {
				t.Errorf("%s: the event is %s after %d sends, want it released after at most 122", when, state, f.rpcCount("Release"))
			}
		})
	}
}

// A full table first drops attempts that the server has acknowledged, and the others only by age.
func TestAbandonedAttemptsAreBoundedInCountAndAge(t *testing.T) {
	t.Parallel()
	table := newAbandoner(nil)
	table.queue.Stop()
	add := func(a *abandonedAttempt) bool { return table.queue.Add(a.key(), a, 1) }
	start := time.Now()
	acknowledged := &abandonedAttempt{eventID: "e", addedAt: start}
	add(acknowledged)
	table.reschedule(acknowledged, false, start) // as after the server's first response
	for add(&abandonedAttempt{eventID: uuid.New().String(), addedAt: start}) {
	}
	if n := table.queue.Len(); n != abandonedMax {
		t.Fatalf("the table holds %d attempts, want abandonedMax", n)
	}
	if n := table.expire(start.Add(crowdedDelayMax + 1)); n != 0 || table.find(&Event{ID: "e"}) != nil {
		t.Errorf("the acknowledged attempt was kept, or %d others expired; want only it dropped", n)
	}
	if n := table.expire(start.Add(abandonedAgeMax + 1)); n != abandonedMax-1 || table.queue.Len() != 0 {
		t.Errorf("%d attempts expired and %d are left, want all expired", n, table.queue.Len())
	}
}
