package resilience_test

import (
	"errors"
	"fmt"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// Each function here that takes a scenario checks one guarantee. The table in
// complaints_test.go runs them as subtests.

// lease is the server's default.
const lease = 30 * time.Second

func (s *scenario) event(id string) warifu.Event { return warifu.Event{Consumer: s.consumer, ID: id} }

// mustClaim claims an event and requires the given decision.
func (s *scenario) mustClaim(id string, want warifu.Decision, opts ...warifu.ClaimOption) warifu.Claim {
	s.Helper()
	got, err := s.client.Claim(s.Context(), s.event(id), opts...)
	if err != nil || got.Decision != want {
		s.Fatalf("%s: %+v, %v; want %s", id, got, err, want)
	}
	return got
}

func (s *scenario) complete(g warifu.Grant, body string) {
	s.Helper()
	if err := s.client.Complete(s.Context(), g, warifu.Completion{Body: []byte(body)}); err != nil {
		s.Fatal(err)
	}
}

func (s *scenario) wantError(err, want error) {
	s.Helper()
	if !errors.Is(err, want) {
		s.Errorf("error = %v, want %v", err, want)
	}
}

func onlyTheOwnerReleases(s *scenario) {
	owner := s.mustClaim("e", warifu.Granted)
	s.mustClaim("e", warifu.InProgress)
	forged := owner.Grant
	forged.AttemptID = "0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a01"
	s.wantError(s.client.Release(s.Context(), forged), warifu.ErrStale)
	forged = owner.Grant
	forged.Fence--
	s.wantError(s.client.Release(s.Context(), forged), warifu.ErrStale)
	s.mustClaim("e", warifu.InProgress)
	s.complete(owner.Grant, "the owner's")
}

func takeoverNeverOverwritesAResult(s *scenario) {
	first := s.mustClaim("e", warifu.Granted)
	s.srv.Clock.Advance(lease)
	s.complete(first.Grant, "first") // late, but before any takeover
	if got := s.mustClaim("e", warifu.Duplicate); string(got.Stored.Body) != "first" {
		s.Errorf("stored body = %q, want first", got.Stored.Body)
	}
	first = s.mustClaim("f", warifu.Granted)
	s.srv.Clock.Advance(lease)
	second := s.mustClaim("f", warifu.Granted)
	s.complete(second.Grant, "second")
	s.wantError(s.client.Complete(s.Context(), first.Grant, warifu.Completion{Body: []byte("first")}), warifu.ErrStale)
	if got := s.mustClaim("f", warifu.Duplicate); string(got.Stored.Body) != "second" {
		s.Errorf("stored body = %q, want second", got.Stored.Body)
	}
}

func zeroLeaseMeansTheDefault(s *scenario) {
	s.mustClaim("e", warifu.Granted, warifu.WithLease(0))
	s.srv.Clock.Advance(lease - time.Microsecond)
	s.mustClaim("e", warifu.InProgress)
}

func leaseExpiresExactlyOnTime(s *scenario) {
	s.mustClaim("e", warifu.Granted, warifu.WithLease(time.Second))
	s.srv.Clock.Advance(time.Second) // zero time left means expired, not unset
	s.mustClaim("e", warifu.Granted)
	_, err := s.client.Claim(s.Context(), s.event("f"), warifu.WithLease(-time.Second))
	s.wantError(err, warifu.ErrInvalid)
}

// Under Hold, an expired lease puts the event in doubt until an operator resolves it.
// The default policy grants it to the next attempt.
func policyDecidesWhatFollowsLeaseExpiry(s *scenario) {
	s.srv.Consumer(s.consumer, warifutest.Policy{Hold: true})
	s.mustClaim("withdrawal", warifu.Granted)
	s.srv.Clock.Advance(lease)
	s.mustClaim("withdrawal", warifu.InDoubt)
	s.srv.Consumer(s.consumer, warifutest.Policy{})
	s.mustClaim("e", warifu.Granted)
	s.srv.Clock.Advance(lease)
	if got := s.mustClaim("e", warifu.Granted); got.Grant.Takeover != warifu.LeaseLapsed {
		s.Errorf("takeover = %s, want LeaseLapsed", got.Grant.Takeover)
	}
}

func deadWorkerBlocksForOneLease(s *scenario) {
	s.mustClaim("e", warifu.Granted) // the worker then dies
	s.srv.Clock.Advance(lease)
	got := s.mustClaim("e", warifu.Granted)
	if kept := got.ExpiresAt.Sub(s.srv.Clock.Now()); kept < 24*time.Hour {
		s.Errorf("the record expires in %s, want at least 24h", kept)
	}
}

func missingKeyIsAnError(s *scenario) {
	for range 2 { // the second must not be a duplicate of the first
		_, err := s.client.Do(s.Context(), s.event(""), newRunLog().handler(0))
		s.wantError(err, warifu.ErrInvalid)
		_, err = s.client.Do(s.Context(), warifu.Event{ID: "e"}, newRunLog().handler(0))
		s.wantError(err, warifu.ErrInvalid)
	}
}

// Each kind of call sends the same order in a different JSON encoding, and then a
// different order.
func everyCallComparesTheSameDigest(s *scenario) {
	scheme, err := digest.New(digest.Config{Schema: "order", Version: 1, Exclude: []string{"/sent_at"}})
	s.wantError(err, nil)
	order := func(body string) warifu.Event {
		d, err := scheme.JSON([]byte(body))
		s.wantError(err, nil)
		e := s.event("e")
		e.Digests = []warifu.Digest{d}
		return e
	}
	first, err := s.client.Claim(s.Context(), order(`{"item":"snack","pieces":7,"sent_at":1}`))
	s.wantError(err, nil)
	s.complete(first.Grant, "first")
	claimWith := func(opts ...warifu.ClaimOption) func(warifu.Event) error {
		return func(e warifu.Event) error {
			got, err := s.client.Claim(s.Context(), e, opts...)
			return errors.Join(err, got.Err())
		}
	}
	for path, send := range map[string]func(warifu.Event) error{
		"in a batch": claimWith(), "alone": claimWith(warifu.WithWait(time.Millisecond)),
		"record": func(e warifu.Event) error {
			got, err := s.client.Record(s.Context(), e, warifu.Completion{})
			return errors.Join(err, got.Err())
		},
		"do": func(e warifu.Event) error {
			_, err := s.client.Do(s.Context(), e, nil) // it must not run
			return err
		},
	} {
		if err := send(order(`{"sent_at":2, "pieces":7.0, "item":"sn\u0061ck"}`)); err != nil {
			s.Errorf("%s, the same order: %v, want nil", path, err)
		}
		if err := send(order(`{"item":"snack","pieces":8,"sent_at":1}`)); !errors.Is(err, warifu.ErrMismatch) {
			s.Errorf("%s, a different order: %v, want ErrMismatch", path, err)
		}
	}
}

func lookupReportsAttemptsAndTimes(s *scenario) {
	start := s.srv.Clock.Now()
	s.mustClaim("e", warifu.Granted)
	s.srv.Clock.Advance(lease)
	second := s.mustClaim("e", warifu.Granted)
	s.complete(second.Grant, "done")
	got, err := s.client.Lookup(s.Context(), s.consumer, "e")
	if err != nil || got.State != warifu.StateCompleted || got.AttemptID != second.Grant.AttemptID || got.Fence != second.Grant.Fence ||
		got.Attempt != 2 || got.Takeover != warifu.LeaseLapsed || !got.ClaimedAt.Equal(start) || got.GrantedAt.Sub(start) != lease ||
		!got.Stored.CompletedAt.Equal(s.srv.Clock.Now()) || string(got.Stored.Body) != "done" {
		s.Errorf("Lookup = %+v, %v, want the second attempt's completion, takeover and times", got, err)
	}
}

// Forget is the operator action that discards an event's outcome, so that it runs again.
func forgetAffectsOnlyOneEvent(s *scenario) {
	old := s.mustClaim("e", warifu.Granted)
	s.complete(old.Grant, "wrong")
	s.complete(s.mustClaim("other", warifu.Granted).Grant, "right")
	if got, err := s.client.Lookup(s.Context(), s.consumer, "e"); err != nil || string(got.Stored.Body) != "wrong" {
		s.Errorf("Lookup = %+v, %v, want the stored body", got, err)
	}
	s.srv.Forget(s.consumer, "e")
	if again := s.mustClaim("e", warifu.Granted); again.Grant.Fence <= old.Grant.Fence {
		s.Errorf("fence after Forget = %d, want more than %d", again.Grant.Fence, old.Grant.Fence)
	}
	s.mustClaim("other", warifu.Duplicate)
}

func completionSurvivesACrash(s *scenario) {
	s.complete(s.mustClaim("e", warifu.Granted).Grant, "x")
	s.srv.Crash()
	s.mustClaim("e", warifu.Duplicate)
	s.srv.Restart()
	s.mustClaim("e", warifu.Duplicate)
}

func releasedEventIsGrantedAgain(s *scenario) {
	got := s.mustClaim("e", warifu.Granted)
	if err := s.client.Release(s.Context(), got.Grant); err != nil {
		s.Fatal(err)
	}
	s.mustClaim("e", warifu.Granted)
}

// Three steps of 3/8 of the retention pass its end, unless the duplicates have extended it.
func duplicatesExtendSlidingRetention(s *scenario) {
	const retention = 48 * time.Hour
	for id, sliding := range map[string]bool{"slides": true, "stays": false} {
		s.srv.Consumer(s.consumer, warifutest.Policy{Window: retention / 2, Retention: retention, Sliding: sliding})
		s.complete(s.mustClaim(id, warifu.Granted).Grant, "x")
		for range 2 {
			s.srv.Clock.Advance(retention * 3 / 8)
			s.mustClaim(id, warifu.Duplicate)
		}
		s.srv.Clock.Advance(retention * 3 / 8)
		s.mustClaim(id, map[bool]warifu.Decision{true: warifu.Duplicate, false: warifu.Granted}[sliding])
	}
}

func duplicatesDoNotBlockNewEvents(s *scenario) {
	s.complete(s.mustClaim("dup", warifu.Granted).Grant, "x")
	var together sync.WaitGroup
	for n := range 100 {
		id, want := "dup", warifu.Duplicate
		if n%10 == 0 {
			id, want = fmt.Sprint("fresh-", n), warifu.Granted
		}
		together.Go(func() {
			if got, err := s.client.Claim(s.Context(), s.event(id)); err != nil || got.Decision != want {
				s.Errorf("%s: %+v, %v, want %s", id, got, err, want)
			}
		})
	}
	together.Wait()
}

// Record claims and completes an event in one call. It fails here first on the network,
// and then in the store.
func failedRecordLeavesNoDuplicate(s *scenario) {
	link := s.srv.NewLink()
	c := link.Client(warifu.WithRetry(warifu.RetryPolicy{Tries: 1}))
	link.Unavailable(1, warifutest.CallClaim)
	_, err := c.Record(s.Context(), s.event("e"), warifu.Completion{})
	s.wantError(err, warifu.ErrUnavailable)
	outage := s.srv.StoreOutage()
	_, err = c.Record(s.Context(), s.event("e"), warifu.Completion{})
	s.wantError(err, warifu.ErrUnavailable)
	outage.End()
	s.mustClaim("e", warifu.Granted)
}

func lateReleaseChangesNothing(s *scenario) {
	late := s.mustClaim("e", warifu.Granted)
	s.srv.Clock.Advance(lease)
	newer := s.mustClaim("e", warifu.Granted)
	s.wantError(s.client.Release(s.Context(), late.Grant), warifu.ErrStale)
	s.mustClaim("e", warifu.InProgress)
	s.complete(newer.Grant, "newer")
	s.wantError(s.client.Release(s.Context(), late.Grant), warifu.ErrStale)
	s.mustClaim("e", warifu.Duplicate)
}

func expiredRecordIsIgnored(s *scenario) {
	s.srv.Consumer(s.consumer, warifutest.Policy{Window: time.Hour, Retention: 2 * time.Hour})
	got := s.mustClaim("e", warifu.Granted)
	s.complete(got.Grant, "x")
	s.srv.Clock.Set(got.ExpiresAt.Add(-time.Microsecond))
	s.mustClaim("e", warifu.Duplicate)
	s.srv.Clock.Set(got.ExpiresAt)
	if again := s.mustClaim("e", warifu.Granted); again.Grant.Attempt != 1 || again.Grant.Fence <= got.Grant.Fence {
		s.Errorf("grant = %+v, want attempt 1 with a fence above %d", again.Grant, got.Grant.Fence)
	}
}

func responsesReportTheExpiry(s *scenario) {
	got := s.mustClaim("e", warifu.Granted)
	want := s.srv.Clock.Now().Add(48 * time.Hour) // the default retention
	s.complete(got.Grant, "x")
	if again := s.mustClaim("e", warifu.Duplicate); !got.ExpiresAt.Equal(want) || !again.ExpiresAt.Equal(want) {
		s.Errorf("ExpiresAt = %s for the grant and %s for the duplicate, want %s", got.ExpiresAt, again.ExpiresAt, want)
	}
}
