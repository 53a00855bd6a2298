package resilience_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// finishDuringOutage runs n events whose handlers finish during an outage of twice
// their lease. Their completions stay pending in the client. The outage affects the
// given calls, or all of them, and lasts until the caller ends it.
func finishDuringOutage(t simulation, c *warifu.Client, l *runLog, n int, calls ...warifutest.Call) *warifutest.Fault {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			r, err := c.Do(t.Context(), event(strconv.Itoa(i)), l.handler(2*time.Second))
			if !r.Applied || r.Accepted || !errors.Is(err, warifu.ErrUnavailable) {
				t.Errorf("result = %+v, %v, want applied but not accepted, with ErrUnavailable", r, err)
			}
			clear(r.Body) // the caller may reuse its buffer
		})
	}
	time.Sleep(time.Second)
	down := t.srv.Unavailable(0, calls...)
	time.Sleep(time.Minute)
	wg.Wait()
	return down
}

func TestPendingCompletionSurvivesAnOutageLongerThanTheLease(t *testing.T) {
	t.Parallel()
	// The policies differ in what follows an expired lease (a new grant, or in doubt) and in
	// whether handlers run during an outage. Under each, the handler must run only once.
	for name, policy := range map[string]warifutest.Policy{"regrant": {}, "hold": {Hold: true}, "open": {FailOpen: true}} {
		// The trigger is what makes the client send its pending completions.
		for _, trigger := range []string{"redelivery", "background", "close"} {
			t.Run(name+"/"+trigger, func(t *testing.T) {
				simulate(t, func(t simulation) {
					t.srv.Consumer(consumer, policy)
					c, l := t.srv.Client(), newRunLog()
					down := finishDuringOutage(t, c, l, 8)
					t.srv.Crash()
					down.End()
					switch trigger {
					case "background":
						time.Sleep(5 * time.Second)
						c = t.srv.Client()
					case "close":
						if err := c.Close(); err != nil {
							t.Error(err)
						}
						c = t.srv.Client()
					}
					for i := range 8 {
						id := strconv.Itoa(i)
						r, err := c.Do(t.Context(), event(id), l.handler(0))
						if err != nil || !r.Replayed || string(r.Body) != "of "+id || l.runCount(id) != 1 {
							t.Fatalf("%s ran %d times with result %+v, %v; want 1 run and its body replayed", id, l.runCount(id), r, err)
						}
					}
				})
			})
		}
	}
}

// The redelivery is already waiting at the server when the handler finishes, and is
// granted the event when the lease expires.
func TestTakeoverByTheSameClientRecordsThePendingCompletion(t *testing.T) {
	simulate(t, func(t simulation) {
		c, l := t.srv.Client(), newRunLog()
		down := t.srv.Unavailable(0, warifutest.CallComplete)
		var wg sync.WaitGroup
		wg.Go(func() {
			_, _ = c.Do(t.Context(), event("e"), l.handler(2*time.Second), warifu.WithLease(10*time.Second))
		})
		time.Sleep(time.Second)
		_, _ = c.Do(t.Context(), event("e"), l.handler(0), warifu.WithWait(20*time.Second))
		wg.Wait()
		down.End()
		r := deliverUntilAccepted(t.T, c, event("e"), l.handler(0))
		if record := t.srv.Lookup(consumer, "e"); l.runCount("e") != 1 || string(r.Body) != "of e" || record.Attempt != 2 {
			t.Errorf("ran %d times with record %+v, want 1 run, stored by attempt 2", l.runCount("e"), record)
		}
	})
}

func TestPendingCompletionYieldsToAnotherOwner(t *testing.T) {
	simulate(t, func(t simulation) {
		c, l := t.srv.Client(), newRunLog()
		down := finishDuringOutage(t, c, l, 1, warifutest.CallComplete)
		if _, err := t.srv.Client().Record(t.Context(), event("0"), warifu.Completion{Body: []byte("other")}); err != nil {
			t.Fatal(err)
		}
		down.End()
		if r := deliverUntilAccepted(t.T, c, event("0"), l.handler(0)); string(r.Body) != "other" || c.Close() != nil {
			t.Errorf("result = %+v, Close() = %v, want the other client's body and nil", r, c.Close())
		}
	})
}

func TestUndefinedOutcomeCompletesNothing(t *testing.T) {
	undefined := warifu.Completion{Outcome: 9}
	handler := func(context.Context, warifu.Grant) (warifu.Completion, error) { return undefined, nil }
	simulate(t, func(t simulation) {
		t.srv.Consumer(consumer, warifutest.Policy{FailOpen: true})
		c, observing := t.srv.Client(), t.srv.Client(warifu.WithObserve(true))
		if _, err := c.Policy(t.Context(), consumer); err != nil {
			t.Fatal(err)
		}
		do := func(c *warifu.Client, id string) {
			r, err := c.Do(t.Context(), event(id), handler)
			if r.Accepted || r.Applied || !errors.Is(err, warifu.ErrInvalid) || warifu.IsRetryable(err) {
				t.Errorf("%s: result = %+v, %v, want a failure with ErrInvalid", id, r, err)
			}
		}
		do(c, "granted")
		do(observing, "observed")
		_, _ = observing.Record(t.Context(), event("recorded"), undefined)
		for id, want := range map[string]warifu.State{"granted": warifu.StateInProgress, "observed": warifu.StateAbsent, "recorded": warifu.StateAbsent} {
			if got := t.srv.Lookup(consumer, id).State; got != want {
				t.Errorf("%s: state = %s, want %s", id, got, want)
			}
		}
		defer t.srv.Unavailable(0).End()
		do(c, "unprotected")
		claim, _ := c.Claim(t.Context(), event("claimed"))
		if err := c.Complete(t.Context(), claim.Grant, undefined); !claim.Grant.Unprotected || !errors.Is(err, warifu.ErrInvalid) {
			t.Errorf("Complete of %+v = %v, want ErrInvalid for an unprotected grant", claim.Grant, err)
		}
	})
}

// The event completes without its invalid result, so a redelivery does not run it again.
func TestInvalidCompletionRunsOnce(t *testing.T) {
	entries := func(n int) map[string]string {
		m := map[string]string{}
		for i := range n {
			m[strconv.Itoa(i)] = ""
		}
		return m
	}
	// Only the rows whose name starts with "valid" are within the limits.
	cases := map[string]warifu.Completion{
		"valid size":    {Metadata: map[string]string{"k": strings.Repeat("v", 4095)}},
		"valid entries": {Metadata: entries(16)},
		"valid type":    {ContentType: strings.Repeat("é", 255)},
		"size":          {Metadata: map[string]string{"k": strings.Repeat("é", 2048)}},
		"huge":          {Metadata: map[string]string{"k": strings.Repeat("v", 2<<20)}},
		"entries":       {Metadata: entries(17)},
		"empty name":    {Metadata: map[string]string{"": "v"}},
		"encoding":      {Metadata: map[string]string{"k": "\xff"}},
		"type":          {ContentType: strings.Repeat("t", 256)},
		"control":       {ContentType: "a\nb"},
		"rejected":      {Outcome: warifu.Rejected, Metadata: entries(17)},
	}
	simulate(t, func(t simulation) {
		t.srv.Consumer(consumer, warifutest.Policy{FailOpen: true})
		c, other := t.srv.Client(), t.srv.Client()
		// The client fails closed until its background fetch of the policy has succeeded.
		if _, err := c.Policy(t.Context(), consumer); err != nil {
			t.Fatal(err)
		}
		// An unprotected run happens during an outage. The client reports its completion
		// to the server afterwards, which is called reconciling.
		for _, unprotected := range []bool{false, true} {
			for name, done := range cases {
				e, valid, rejected := event(name+strconv.FormatBool(unprotected)), strings.HasPrefix(name, "valid"), name == "rejected"
				handler := func(context.Context, warifu.Grant) (warifu.Completion, error) { return done, nil }
				down := t.srv.Unavailable(0)
				if !unprotected {
					down.End()
				}
				r, err := c.Do(t.Context(), e, handler)
				if !r.Accepted || r.Unprotected != unprotected || errors.Is(err, warifu.ErrInvalid) == valid || errors.Is(err, warifu.ErrRejected) != rejected {
					t.Errorf("%s: result = %+v, %v, want accepted, and ErrInvalid only for an invalid completion", e.ID, r, err)
				}
				if call, ok := errors.AsType[*warifu.Error](err); ok && call.NotApplied || errors.Is(err, warifu.ErrOutcomeUnknown) {
					t.Errorf("%s: error = %v, want one that is neither NotApplied nor of unknown outcome", e.ID, err)
				}
				down.End()
				for n := 0; c.Unprotected().Waiting > 0; n++ {
					if n == 60 {
						t.Fatalf("%s is not reconciled: %v", e.ID, c.Close())
					}
					time.Sleep(time.Second)
				}
				r, err = other.Do(t.Context(), e, handler)
				if !r.Replayed || (r.Omitted == warifu.NotOmitted) != valid || errors.Is(err, warifu.ErrRejected) != rejected {
					t.Errorf("%s again: replayed %v, omitted %s, %v; want replayed, and omitted only if invalid", e.ID, r.Replayed, r.Omitted, err)
				}
			}
		}
	})
}
