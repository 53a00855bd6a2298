package warifu

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// stranded returns a client whose completion of event "e" fails with the code.
func stranded(t *testing.T, code connect.Code) (*Client, *fake) {
	t.Helper()
	c, f := openAs(t, func(f *fake) warifuv1connect.ClaimServiceHandler { return f }, WithRetry(RetryPolicy{Tries: 1}))
	failure := rpcError(t, code, &warifuv1.ErrorInfo{NotApplied: true})
	_, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
		f.fail(func(context.Context, string) error { return failure })
		return Completion{}, nil
	})
	if !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("a pending completion may still be applied: %v", err)
	}
	return c, f
}

func TestCloseReportsUnrecordedCompletions(t *testing.T) {
	t.Parallel()
	for code, want := range map[connect.Code]time.Duration{connect.CodeUnavailable: closeDefault, connect.CodeUnauthenticated: 0} {
		synctest.Test(t, func(t *testing.T) {
			c, _ := stranded(t, code)
			began := time.Now()
			e, ok := errors.AsType[*UnrecordedError](c.Close())
			if !ok || len(e.Grants) != 1 || e.Grants[0].EventID != "e" || time.Since(began) != want {
				t.Errorf("%s, after %s: %v", code, time.Since(began), c.Close())
			}
		})
	}
}

func TestPendingCompletionsExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := stranded(t, connect.CodePermissionDenied)
		time.Sleep(pendingAgeMax - time.Minute)
		before := f.rpcs("BatchComplete")
		time.Sleep(time.Minute)
		atEnd := f.rpcs("BatchComplete")
		time.Sleep(time.Minute)
		if err := c.Close(); err != nil || before == atEnd || f.rpcs("BatchComplete") != atEnd {
			t.Errorf("%d, %d, then %d sends: %v", before, atEnd, f.rpcs("BatchComplete"), err)
		}
	})
}

// A server delays takeovers for one minute after a lock blocked a completion, so none may wait that long for its turn.
func TestEveryBlockedCompletionIsResentInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const events = 300
		c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}))
		locked := itemError(warifuv1.Reason_REASON_OVERLOADED, connect.CodeResourceExhausted, "")
		locked.Info.RetryAfter = durationOf(200 * time.Millisecond)
		var calls sync.WaitGroup
		for i := range events {
			calls.Go(func() {
				_, _ = c.Do(t.Context(), event(strconv.Itoa(i)), func(context.Context, Grant) (Completion, error) {
					time.Sleep(2 * time.Second)
					return Completion{}, nil
				})
			})
		}
		time.Sleep(time.Second)
		sends := map[string]int{}
		f.mu.Lock()
		f.item = func(id string) *warifuv1.ItemError { sends[id]++; return locked }
		f.mu.Unlock()
		calls.Wait()
		time.Sleep(time.Minute)
		for period := range 4 {
			f.mu.Lock()
			clear(sends)
			f.mu.Unlock()
			time.Sleep(10 * time.Second)
			f.mu.Lock()
			if len(sends) != events || sends["0"] > 3 {
				t.Errorf("period %d: %d of %d completions were resent, the first %d times", period, len(sends), events, sends["0"])
			}
			f.mu.Unlock()
		}
		f.mu.Lock()
		f.item = nil
		f.mu.Unlock()
	})
}

func TestOverloadedReleasesAreResentOneAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}))
		overloaded := rpcError(t, connect.CodeResourceExhausted, &warifuv1.ErrorInfo{Reason: warifuv1.Reason_REASON_OVERLOADED, NotApplied: true})
		f.fail(func(context.Context, string) error { return overloaded })
		for i := range 100 {
			c.releases.enqueue(&pendingCompletion{grant: Grant{Consumer: "c", EventID: strconv.Itoa(i)}})
		}
		time.Sleep(10 * resendInterval)
		if sent := f.rpcs("Release"); sent < 10 || sent > 20 {
			t.Errorf("%d releases in 10 to 20 rounds", sent)
		}
	})
}

func TestPendingCompletionsAreBoundedInMemory(t *testing.T) {
	t.Parallel()
	r := newResender(resendPolicy{})
	r.queue.Stop()
	done := preparedCompletion{Completion: Completion{Body: make([]byte, 1<<10), Metadata: map[string]string{"k": string(make([]byte, 4000))}}}
	n := 0
	for ; n < pendingBytesMax/4000; n++ {
		if !r.retain(&Grant{EventID: strconv.Itoa(n)}, done) {
			break
		}
	}
	first, last := r.find(&Event{ID: "0"}), r.find(&Event{ID: strconv.Itoa(n - 1)})
	if r.queue.Size() > pendingBytesMax || first.done.Body == nil || last.done.Body != nil || last.done.omittedSHA256 == nil {
		t.Errorf("%d entries in %d bytes; bodies of %d and %d bytes", n, r.queue.Size(), len(first.done.Body), len(last.done.Body))
	}
	for _, p := range r.queue.All() {
		r.remove(p)
	}
	if r.queue.Size() != 0 || r.queue.Len() != 0 {
		t.Errorf("%d bytes and %d entries are left", r.queue.Size(), r.queue.Len())
	}
}
