package resilience_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// Each function here that takes a scenario checks one guarantee of Do. The table in
// complaints_test.go runs them as subtests.

var errFailed = errors.New("failed")

// do calls Do with a handler that increments ran and returns err.
func (s *scenario) do(id string, ran *atomic.Int64, err error, opts ...warifu.ClaimOption) (warifu.Result, error) {
	s.Helper()
	return s.client.Do(s.Context(), s.event(id), func(context.Context, warifu.Grant) (warifu.Completion, error) {
		ran.Add(1)
		return warifu.Completion{Body: []byte("done")}, err
	}, opts...)
}

func failedHandlerRunsAgain(s *scenario) {
	var ran atomic.Int64
	_, err := s.do("e", &ran, warifu.Retryable(errFailed))
	s.wantError(err, errFailed)
	if r, err := s.do("e", &ran, nil); err != nil || !r.Applied || ran.Load() != 2 {
		s.Errorf("redelivery = %+v, %v after %d runs, want applied after 2", r, err, ran.Load())
	}
}

func handlerErrorKindDecidesTheNextClaim(s *scenario) {
	var ran atomic.Int64
	_, _ = s.do("retryable", &ran, warifu.Retryable(errFailed))
	s.mustClaim("retryable", warifu.Granted) // released at once
	_, _ = s.do("unknown", &ran, errFailed)
	s.mustClaim("unknown", warifu.InProgress) // until its lease expires
	_, err := s.do("terminal", &ran, warifu.Reject(warifu.Completion{Body: []byte("no")}))
	s.wantError(err, warifu.ErrRejected)
	r, err := s.do("terminal", &ran, nil) // the rejection is permanent
	s.wantError(err, warifu.ErrRejected)
	if !r.Replayed || string(r.Body) != "no" || ran.Load() != 3 {
		s.Errorf("result = %+v after %d runs, want the rejection replayed after 3", r, ran.Load())
	}
}

func conflictIsTyped(s *scenario) {
	e := s.event("e")
	e.Digests = []warifu.Digest{{Scheme: "raw/v1", Value: []byte("four")}}
	if _, err := s.client.Claim(s.Context(), e); err != nil {
		s.Fatal(err)
	}
	e.Digests[0].Value = []byte("five")
	got, err := s.client.Claim(s.Context(), e)
	if err != nil || got.Decision != warifu.Mismatch || got.Accepted || got.Stored.Body != nil {
		s.Errorf("claim with other content = %+v, %v, want MISMATCH, not accepted, without a body", got, err)
	}
	_, err = s.client.Do(s.Context(), e, nil)
	s.wantError(err, warifu.ErrMismatch)
}

func waitsAreBounded(s *scenario) {
	s.mustClaim("e", warifu.Granted)
	ctx, cancel := context.WithTimeout(s.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := s.client.Claim(ctx, s.event("e"), warifu.WithWait(20*time.Second))
	s.wantError(err, context.DeadlineExceeded)
	_, err = s.client.Claim(s.Context(), s.event("e"), warifu.WithWait(time.Hour))
	s.wantError(err, warifu.ErrInvalid)
}

// Under Hold, an expired lease puts the event in doubt: it does not run again until an
// operator resolves it.
func crashAfterEffectIsInDoubt(s *scenario) {
	s.srv.Consumer(s.consumer, warifutest.Policy{Hold: true})
	var effects atomic.Int64
	_, err := s.do("e", &effects, errFailed) // the effect may have happened
	s.wantError(err, errFailed)
	s.srv.Clock.Advance(lease)
	_, err = s.do("e", &effects, nil)
	s.wantError(err, warifu.ErrInDoubt)
	s.srv.ResolveDone(s.consumer, "e", warifu.Completion{Body: []byte("as the bank says")})
	if r, err := s.do("e", &effects, nil); err != nil || string(r.Body) != "as the bank says" || effects.Load() != 1 {
		s.Errorf("result = %+v, %v with %d effects, want the operator's result and 1 effect", r, err, effects.Load())
	}
}

func canceledCallerStillCompletes(s *scenario) {
	ctx, cancel := context.WithCancel(s.Context())
	r, err := s.client.Do(ctx, s.event("e"), func(context.Context, warifu.Grant) (warifu.Completion, error) {
		cancel()
		return warifu.Completion{Body: []byte("done")}, nil
	})
	if err != nil || !r.Accepted {
		s.Errorf("result = %+v, %v, want accepted", r, err)
	}
	s.mustClaim("e", warifu.Duplicate)
}

func oversizedResultStillCompletes(s *scenario) {
	s.srv.Consumer(s.consumer, warifutest.Policy{ResultBytesMax: 3})
	var ran atomic.Int64
	for range 2 {
		if r, err := s.do("e", &ran, nil); err != nil || !r.Accepted || r.Omitted != warifu.TooLarge {
			s.Errorf("result = %+v, %v, want accepted with the body omitted as too large", r, err)
		}
	}
	if ran.Load() != 1 {
		s.Errorf("the handler ran %d times, want 1", ran.Load())
	}
}

func concurrentCallersWaitOrFail(s *scenario) {
	var ran atomic.Int64
	holder := s.mustClaim("e", warifu.Granted)
	_, err := s.do("e", &ran, nil)
	if e, ok := errors.AsType[*warifu.Error](err); !ok || !errors.Is(err, warifu.ErrInProgress) || e.RetryAfter <= 0 {
		s.Errorf("Do without a wait = %v, want ErrInProgress with a retry delay", err)
	}
	var waiting sync.WaitGroup
	for range 3 {
		waiting.Go(func() {
			if r, err := s.do("e", &ran, nil, warifu.WithWait(20*time.Second)); err != nil || string(r.Body) != "the holder's" {
				s.Errorf("Do with a wait = %+v, %v, want the holder's result", r, err)
			}
		})
	}
	s.complete(holder.Grant, "the holder's")
	waiting.Wait()
	if ran.Load() != 0 {
		s.Errorf("the handler ran %d times, want 0", ran.Load())
	}
}

// One event of each decision is claimed in a batch and then alone. The client never
// batches a claim that may wait.
func batchedAndSingleClaimsAgree(s *scenario) {
	s.srv.Consumer(s.consumer, warifutest.Policy{Hold: true})
	s.mustClaim("doubt", warifu.Granted)
	s.srv.Clock.Advance(lease)
	s.complete(s.mustClaim("done", warifu.Granted).Grant, "x")
	s.mustClaim("held", warifu.Granted)
	old := s.event("old")
	old.Time = s.srv.Clock.Now().Add(-100 * time.Hour)
	other := s.event("held")
	other.Digests = []warifu.Digest{{Scheme: "raw/v1", Value: []byte("x")}}
	events := []warifu.Event{s.event("doubt"), s.event("done"), s.event("held"), old, other, s.event("new")}
	claimAll := func(opts ...warifu.ClaimOption) string {
		answers := make([]string, len(events))
		var together sync.WaitGroup
		for n, e := range events {
			together.Go(func() {
				if e.ID == "new" {
					e.ID = fmt.Sprint("new-", len(opts))
				}
				got, err := s.client.Claim(s.Context(), e, opts...)
				answers[n] = fmt.Sprint(got.Decision, got.Accepted, string(got.Stored.Body), err)
			})
		}
		together.Wait()
		return fmt.Sprint(answers)
	}
	// Each entry is the decision, Accepted, the stored body and the error.
	const want = "[IN_DOUBT false<nil> DUPLICATE truex<nil> IN_PROGRESS false<nil> TOO_OLD false<nil> MISMATCH false<nil> GRANTED false<nil>]"
	if batch, single := claimAll(), claimAll(warifu.WithWait(time.Millisecond)); batch != want || single != want {
		s.Errorf("together %s\nalone    %s\nwant     %s", batch, single, want)
	}
}

func testServerDeduplicatesAndAuthenticates(s *scenario) {
	var ran atomic.Int64
	for range 3 {
		_, err := s.do("e", &ran, nil)
		s.wantError(err, nil)
	}
	_, err := s.srv.Client(warifu.WithAPIKey("wf_test_no_no_00000000")).Claim(s.Context(), s.event("e"))
	s.wantError(err, warifu.ErrUnauthenticated)
	if ran.Load() != 1 {
		s.Errorf("the handler ran %d times, want 1", ran.Load())
	}
}

func deliveriesToSeveralWorkersRunOnce(s *scenario) {
	var ran atomic.Int64
	var consumers sync.WaitGroup
	for range 3 {
		c := s.srv.Client()
		consumers.Go(func() {
			_, err := c.Do(s.Context(), s.event("e"), func(context.Context, warifu.Grant) (warifu.Completion, error) {
				ran.Add(1)
				return warifu.Completion{}, nil
			}, warifu.WithWait(20*time.Second))
			s.wantError(err, nil)
		})
	}
	consumers.Wait()
	if ran.Load() != 1 {
		s.Errorf("the handler ran %d times, want 1", ran.Load())
	}
}

// A redrive sends a dead-lettered or parked message to the consumer again.
func redrivenMessageRuns(s *scenario) {
	s.srv.Consumer(s.consumer, warifutest.Policy{Hold: true})
	var ran atomic.Int64
	_, _ = s.do("dead-lettered", &ran, warifu.Retryable(errFailed))
	if r, err := s.do("dead-lettered", &ran, nil); err != nil || !r.Applied {
		s.Errorf("redrive within the window = %+v, %v, want applied", r, err)
	}
	_, _ = s.do("parked", &ran, errFailed)
	s.srv.Clock.Advance(lease)
	_, err := s.do("parked", &ran, nil)
	s.wantError(err, warifu.ErrInDoubt)
	s.srv.ResolveRetry(s.consumer, "parked")
	if r, err := s.do("parked", &ran, nil); err != nil || !r.Applied || ran.Load() != 4 { // each event failed once and succeeded once
		s.Errorf("redrive after an operator's retry = %+v, %v after %d runs, want applied after 4", r, err, ran.Load())
	}
}
