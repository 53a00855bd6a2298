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

// A Link carries a client's requests to the server. A fault's first argument is the number of
// requests that it affects. With 0, it lasts until End.

// serverTest is a test with its own server. The client runs on synctest's virtual time.
type serverTest struct {
	*testing.T

	srv *warifutest.Server
}

func runWithServer(t *testing.T, test func(t serverTest)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { test(serverTest{t, warifutest.NewServer(t)}) })
}

func TestLinkFaultFailsOneCallBeforeOrAfterTheServerAppliesIt(t *testing.T) {
	t.Parallel()
	noRetry := []warifu.Option{warifu.WithRetry(warifu.RetryPolicy{Tries: 1}), warifu.WithTimeout(time.Second)}
	for _, tt := range []struct {
		name    string
		fault   func(l *warifutest.Link) *warifutest.Fault
		applied bool // the server applied the claim
		unknown bool // the client reports ErrOutcomeUnknown
	}{
		{"lost", func(l *warifutest.Link) *warifutest.Fault { return l.LoseReplies(1) }, true, true},
		{"unavailable", func(l *warifutest.Link) *warifutest.Fault { return l.Unavailable(1) }, false, false},
		{"slow", func(l *warifutest.Link) *warifutest.Fault { return l.Slow(1, time.Minute) }, true, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runWithServer(t, func(t serverTest) {
				link := t.srv.NewLink()
				c := link.Client(noRetry...)
				fault := tt.fault(link)
				start := time.Now()
				_, err := c.Claim(t.Context(), orderEvent("e"))
				if !errors.Is(err, warifu.ErrUnavailable) || errors.Is(err, warifu.ErrOutcomeUnknown) != tt.unknown {
					t.Errorf("Claim = %v, want ErrUnavailable with outcome unknown = %t", err, tt.unknown)
				}
				if took := time.Since(start); tt.name == "slow" && took != time.Second || tt.name != "slow" && took > time.Second/2 {
					t.Errorf("Claim took %s, want the 1s timeout for a slow reply and at most 500ms otherwise", took)
				}
				if state := t.srv.Lookup("inventory", "e").State; (state != warifu.StateAbsent) != tt.applied {
					t.Errorf("state = %s, want applied = %t", state, tt.applied)
				}
				if fault.Hits() != 1 || link.Requests(warifutest.CallClaim) != 1 || t.srv.Requests() != btoi(tt.applied) {
					t.Errorf("%d hits, %d requests on the link, %d at the server; want 1, 1, and 1 only if applied", fault.Hits(), link.Requests(warifutest.CallClaim), t.srv.Requests())
				}
				if _, err := c.Claim(t.Context(), orderEvent("f")); err != nil {
					t.Errorf("Claim after the fault = %v, want success", err)
				}
			})
		})
	}
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

func TestSlowReplyWithinTheTimeoutUsesUpLeaseTime(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		t.srv.Slow(0, 3*time.Second, warifutest.CallClaim).End() // an ended fault adds no delay
		t.srv.Slow(1, time.Second, warifutest.CallClaim)
		t.srv.Slow(1, time.Second, warifutest.CallClaim) // the delays add up
		got, err := t.srv.Client().Claim(t.Context(), orderEvent("e"))
		if left := time.Until(got.Grant.LeaseUntil); err != nil || left != 28*time.Second {
			t.Errorf("%s of the 30s lease is left, error %v; want 28s", left, err)
		}
	})
}

func TestFaultAffectsOnlyItsLinkCallTypeAndCount(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		faulty, other := t.srv.NewLink(), t.srv.NewLink()
		a, b := faulty.Client(), other.Client()
		down := faulty.Unavailable(0, warifutest.CallRelease)
		for n, c := range []*warifu.Client{a, b} {
			got, err := c.Claim(t.Context(), orderEvent(fmt.Sprint(n)))
			if err != nil {
				t.Fatal(err)
			}
			if err := c.Release(t.Context(), got.Grant); (err != nil) != (c == a) {
				t.Errorf("client %d: Release = %v, want an error only for client 0", n, err)
			}
		}
		// A client tries each call 3 times by default.
		if down.Hits() != 3 || faulty.Requests(warifutest.CallRelease) != 3 {
			t.Errorf("%d hits of %d tries, want 3 of 3", down.Hits(), faulty.Requests(warifutest.CallRelease))
		}
		down.End()
		down.End()
		if _, err := a.Do(t.Context(), orderEvent("x"), handlerReturning("")); err != nil {
			t.Errorf("Do after the fault ended = %v, want success", err)
		}
		// A fault on the server affects every link, and ends after its count.
		lost := t.srv.LoseReplies(2)
		for n, c := range []*warifu.Client{a, b} {
			if _, err := c.Lookup(t.Context(), "inventory", "x"); err != nil {
				t.Errorf("client %d: Lookup = %v, want success after retries", n, err)
			}
		}
		if lost.Hits() != 2 {
			t.Errorf("%d replies were lost, want 2", lost.Hits())
		}
	})
}

// Clients fetch policies in the background, so a fetch must not use up a fault that has a count.
// A fault affects it only if the fault is unlimited or names CallPolicy.
func TestCountedFaultSkipsPolicyFetchesUnlessItNamesThem(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		counted := t.srv.Unavailable(1)
		c := t.srv.Client()
		if p, err := c.Policy(t.Context(), "a"); err != nil || p.Version == "" || counted.Hits() != 0 {
			t.Errorf("Policy = %+v, %v with %d hits; want a policy and no hit", p, err, counted.Hits())
		}
		counted.End()
		for _, fault := range []*warifutest.Fault{t.srv.Unavailable(0), t.srv.Unavailable(1, warifutest.CallPolicy)} {
			if p, err := c.Policy(t.Context(), fmt.Sprintf("%p", fault)); err == nil {
				t.Errorf("Policy = %+v during a fault, want an error", p)
			}
			fault.End()
		}
	})
}

// Failing open gives the decision Unprotected: the caller may run the event without deduplication.
func TestStoreOutageFailsOpenOrClosedByPolicyAndAppliesNothing(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		t.srv.Consumer("open", warifutest.Policy{FailOpen: true})
		t.srv.Consumer("closed", warifutest.Policy{})
		outage := t.srv.StoreOutage()
		c := t.srv.Client()
		got, err := c.Claim(t.Context(), warifu.Event{Consumer: "open", ID: "e"})
		if err != nil || got.Decision != warifu.Unprotected {
			t.Errorf("fail-open claim = %+v, %v; want Unprotected", got, err)
		}
		_, err = c.Claim(t.Context(), warifu.Event{Consumer: "closed", ID: "e"})
		if e, ok := errors.AsType[*warifu.Error](err); !ok || !errors.Is(err, warifu.ErrUnavailable) || e.Reason != "STORE_UNAVAILABLE" {
			t.Errorf("fail-closed claim = %v, want ErrUnavailable with reason STORE_UNAVAILABLE", err)
		}
		if outage.Hits() < 2 {
			t.Errorf("the outage failed %d store calls, want at least 2", outage.Hits())
		}
		outage.End()
		time.Sleep(2 * time.Second) // lets the client's circuit breaker close
		for _, consumer := range []string{"open", "closed"} {
			if r := t.srv.Lookup(consumer, "e"); r.State != warifu.StateAbsent {
				t.Errorf("%s: state = %s, want no record", consumer, r.State)
			}
			if got, err := c.Claim(t.Context(), warifu.Event{Consumer: consumer, ID: "f"}); err != nil || got.Decision != warifu.Granted {
				t.Errorf("%s: Claim after the outage = %+v, %v; want Granted", consumer, got, err)
			}
		}
	})
}

func TestGrantsAndResultsSurviveRestartAndCrash(t *testing.T) {
	for name, restart := range map[string]func(*warifutest.Server){"restart": (*warifutest.Server).Restart, "crash": (*warifutest.Server).Crash} {
		t.Run(name, func(t *testing.T) {
			runWithServer(t, func(t serverTest) {
				c := t.srv.Client()
				held, err := c.Claim(t.Context(), orderEvent("held"))
				if err != nil {
					t.Fatal(err)
				}
				if _, err := c.Do(t.Context(), orderEvent("done"), handlerReturning("shipped")); err != nil {
					t.Fatal(err)
				}
				restart(t.srv)
				if r, err := c.Do(t.Context(), orderEvent("done"), handlerReturning("again")); err != nil || string(r.Body) != "shipped" {
					t.Errorf("completed event = %+v, %v; want the stored result", r, err)
				}
				if busy, err := t.srv.Client().Claim(t.Context(), orderEvent("held")); err != nil || busy.Decision != warifu.InProgress {
					t.Errorf("granted event = %+v, %v; want InProgress", busy, err)
				}
				if err := c.Complete(t.Context(), held.Grant, warifu.Completion{}); err != nil {
					t.Errorf("Complete with the earlier grant = %v, want success", err)
				}
			})
		})
	}
}

func TestRestartDoesNotStrandAWaitingClaim(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		c := t.srv.Client()
		held, err := c.Claim(t.Context(), orderEvent("e"))
		if err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		wg.Go(func() {
			start := time.Now()
			got, err := t.srv.Client().Claim(t.Context(), orderEvent("e"), warifu.WithWait(20*time.Second))
			if err != nil || got.Decision != warifu.InProgress && got.Decision != warifu.Duplicate || time.Since(start) >= 20*time.Second {
				t.Errorf("after %s, Claim = %+v, %v; want InProgress or Duplicate before the 20s wait ends", time.Since(start), got, err)
			}
		})
		synctest.Wait()
		t.srv.Restart()
		if err := c.Complete(t.Context(), held.Grant, warifu.Completion{}); err != nil {
			t.Error(err)
		}
		wg.Wait()
	})
}

// Under the Hold policy, an expired lease puts its event in doubt until an operator resolves it.
func TestResolvingAnEventInDoubtDecidesItsNextClaim(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		t.srv.Consumer("payments", warifutest.Policy{Hold: true})
		c := t.srv.Client()
		for _, tt := range []struct {
			id      string
			resolve func(consumer, id string)
			want    warifu.Decision
		}{
			{"done", func(consumer, id string) { t.srv.ResolveDone(consumer, id, warifu.Completion{Body: []byte("paid")}) }, warifu.Duplicate},
			{"retry", t.srv.ResolveRetry, warifu.Granted},
			{"forgotten", t.srv.Forget, warifu.Granted},
		} {
			e := warifu.Event{Consumer: "payments", ID: tt.id}
			if _, err := c.Claim(t.Context(), e); err != nil {
				t.Fatal(err)
			}
			t.srv.Clock.Advance(time.Minute)
			if got, err := c.Claim(t.Context(), e); err != nil || got.Decision != warifu.InDoubt {
				t.Fatalf("%s: Claim after the lease expired = %+v, %v; want InDoubt", tt.id, got, err)
			}
			tt.resolve(e.Consumer, e.ID)
			got, err := c.Claim(t.Context(), e)
			if err != nil || got.Decision != tt.want || tt.want == warifu.Duplicate && string(got.Stored.Body) != "paid" {
				t.Errorf("%s: Claim = %+v, %v; want %s, with the operator's result if a duplicate", tt.id, got, err, tt.want)
			}
		}
	})
}

func TestServerClockMovesOnlyWhenRunningOrSet(t *testing.T) {
	runWithServer(t, func(t serverTest) {
		start := t.srv.Clock.Now()
		wantElapsed := func(want time.Duration) {
			t.Helper()
			if got := t.srv.Clock.Now().Sub(start); got != want {
				t.Errorf("the clock has moved by %s, want %s", got, want)
			}
		}
		time.Sleep(time.Second)
		wantElapsed(0)
		t.srv.Clock.Run()
		time.Sleep(time.Second)
		t.srv.Clock.Run()
		time.Sleep(time.Second)
		wantElapsed(2 * time.Second)
		t.srv.Clock.Advance(time.Hour)
		wantElapsed(time.Hour + 2*time.Second)
		t.srv.Clock.Set(start)
		time.Sleep(time.Second)
		wantElapsed(time.Second)
		t.srv.Clock.Stop()
		t.srv.Clock.Stop()
		time.Sleep(time.Second)
		wantElapsed(time.Second)
	})
}

func TestListenAddressServesAcrossRestartsAndCrashes(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	c, err := warifu.New(srv.Listen(), warifu.WithAPIKey(srv.APIKey))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close() //nolint:errcheck // it never fails
	ran := 0
	for range 2 {
		for _, restart := range []func(){func() {}, srv.Restart, srv.Crash} {
			restart()
			r, err := c.Do(t.Context(), orderEvent("e"), func(context.Context, warifu.Grant) (warifu.Completion, error) {
				ran++
				return warifu.Completion{}, nil
			})
			if err != nil || !r.Accepted {
				t.Errorf("Do = %+v, %v; want it accepted", r, err)
			}
		}
	}
	if ran != 1 || srv.Lookup("inventory", "e").State != warifu.StateCompleted {
		t.Errorf("the handler ran %d times, want once, with the event completed", ran)
	}
}
