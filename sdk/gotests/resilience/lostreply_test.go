package resilience_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

const (
	// tries is how often a client sends a call by default.
	tries = 3
	// roundsMax limits how often the test repeats a call that gets no response.
	roundsMax = 20
)

// linkFaults make the next n requests lose their reply, never arrive, or time out.
var linkFaults = map[string]func(l *warifutest.Link, n int, c warifutest.Call) *warifutest.Fault{
	"lost":   func(l *warifutest.Link, n int, c warifutest.Call) *warifutest.Fault { return l.LoseReplies(n, c) },
	"unsent": func(l *warifutest.Link, n int, c warifutest.Call) *warifutest.Fault { return l.Unavailable(n, c) },
	"late": func(l *warifutest.Link, n int, c warifutest.Call) *warifutest.Fault {
		return l.Slow(n, time.Minute, c)
	},
}

// runLifecycle claims, releases, reclaims, extends, completes and looks up an event.
// It repeats each call until it succeeds, and returns the last fencing token.
func runLifecycle(t simulation, c *warifu.Client, id string) (fence int64) {
	t.Helper()
	retry := func(call func() error) {
		t.Helper()
		for n := 0; ; n++ {
			err := call()
			if err == nil {
				return
			}
			e, ok := errors.AsType[*warifu.Error](err)
			if !ok || !errors.Is(err, warifu.ErrUnavailable) || n == roundsMax {
				t.Fatalf("%s: %v, want success after a bounded number of ErrUnavailable", id, err)
			}
			time.Sleep(e.RetryAfter)
		}
	}
	claim := func(attempt string) (got warifu.Claim) {
		retry(func() (err error) {
			got, err = c.Claim(t.Context(), event(id), warifu.WithAttemptID(attempt), warifu.WithLease(time.Hour))
			return err
		})
		if got.Decision != warifu.Granted {
			t.Fatalf("%s: decision = %s, want GRANTED", id, got.Decision)
		}
		return got
	}
	first := claim("6fd3f6bb-0d1b-44ff-97ac-42b0bcd7e201")
	retry(func() error { return c.Release(t.Context(), first.Grant) })
	second := claim("6fd3f6bb-0d1b-44ff-97ac-42b0bcd7e202")
	if second.Grant.Attempt != 2 || second.Grant.Takeover != warifu.AttemptReleased || second.Grant.Fence <= first.Grant.Fence {
		t.Errorf("%s: second grant = %+v, want attempt 2 after a release, with a higher fence", id, second.Grant)
	}
	retry(func() (err error) { second.Grant, err = c.Extend(t.Context(), second.Grant, 2*time.Hour); return err })
	retry(func() error { return c.Complete(t.Context(), second.Grant, warifu.Completion{Body: []byte("x")}) })
	retry(func() error {
		got, err := c.Lookup(t.Context(), consumer, id)
		if err == nil && got.State != warifu.StateCompleted {
			t.Errorf("%s: state = %s, want COMPLETED", id, got.State)
		}
		return err
	})
	return second.Grant.Fence
}

// This holds whether the client's own retries suffice or its caller must retry.
func TestLostRepliesDoNotChangeAnEventsOutcome(t *testing.T) {
	simulate(t, func(t simulation) {
		for what, inject := range linkFaults {
			for _, call := range []warifutest.Call{
				warifutest.CallClaim, warifutest.CallRelease, warifutest.CallExtend, warifutest.CallComplete, warifutest.CallLookup,
			} {
				for n := shortOrSoak(tries, 1); n <= shortOrSoak(tries, tries+1); n++ {
					id := fmt.Sprintf("%s-%d-%d", what, call, n)
					link := t.srv.NewLink()
					fault := inject(link, n, call)
					fence := runLifecycle(t, link.Client(), id)
					record := t.srv.Lookup(consumer, id)
					if fault.Hits() != n || record.Attempt != 2 || record.Fence != fence || string(record.Stored.Body) != "x" {
						t.Errorf("%s: %d faults and record %+v, want %d faults and attempt 2 completed with fence %d", id, fault.Hits(), record, n, fence)
					}
				}
			}
		}
	})
}

func TestDoRunsItsHandlerOnceOverAFaultyLink(t *testing.T) {
	simulate(t, func(t simulation) {
		runs := newRunLog()
		for what, inject := range linkFaults {
			for _, call := range []warifutest.Call{warifutest.CallClaim, warifutest.CallExtend, warifutest.CallComplete} {
				id := fmt.Sprintf("%s-%d", what, call)
				link := t.srv.NewLink()
				fault := inject(link, tries-1, call)
				// The handler outlasts its lease, so heartbeats must extend it.
				r := deliverUntilAccepted(t.T, link.Client(warifu.WithTimeout(time.Second)), event(id), runs.handler(40*time.Second))
				if !r.Applied || runs.runCount(id) != 1 || fault.Hits() != tries-1 {
					t.Errorf("%s: result = %+v after %d runs and %d faults, want applied after 1 run and 2 faults", id, r, runs.runCount(id), fault.Hits())
				}
				again, err := t.srv.Client().Do(t.Context(), event(id), runs.handler(0))
				if err != nil || !again.Replayed || string(again.Body) != "of "+id || runs.runCount(id) != 1 {
					t.Errorf("%s: redelivery = %+v, %v, want replayed without another run", id, again, err)
				}
			}
		}
	})
}
