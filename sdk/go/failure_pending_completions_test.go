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

// clientWithPendingCompletion returns a client whose completion of event "e" keeps failing with
// the code. The client resends it in the background.
func clientWithPendingCompletion(t *testing.T, code connect.Code) (*Client, *fakeServer) {
	t.Helper()
	c, f := newUnclosedClientAndFake(t, func(f *fakeServer) warifuv1connect.ClaimServiceHandler { return f }, WithRetry(RetryPolicy{Tries: 1}))
	failure := rpcError(t, code, &warifuv1.ErrorInfo{NotApplied: true})
	_, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
		f.setBeforeRPC(func(context.Context, string) error { return failure })
		return Completion{}, nil
	})
	if !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("Do = %v, want ErrOutcomeUnknown, because a pending completion may still be applied", err)
	}
	return c, f
}

func TestCloseReportsUnrecordedCompletions(t *testing.T) {
	t.Parallel()
	// Close keeps resending until its timeout during an outage, but gives up at once on a rejected key.
	for code, want := range map[connect.Code]time.Duration{connect.CodeUnavailable: closeDefault, connect.CodeUnauthenticated: 0} {
		synctest.Test(t, func(t *testing.T) {
			c, _ := clientWithPendingCompletion(t, code)
			start := time.Now()
			e, ok := errors.AsType[*UnrecordedError](c.Close())
			if !ok || len(e.Grants) != 1 || e.Grants[0].EventID != "e" || time.Since(start) != want {
				t.Errorf("%s: after %s, Close = %v; want an UnrecordedError for event e after %s", code, time.Since(start), c.Close(), want)
			}
		})
	}
}

func TestPendingCompletionsExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := clientWithPendingCompletion(t, connect.CodePermissionDenied)
		time.Sleep(pendingAgeMax - time.Minute)
		before := f.rpcCount("BatchComplete")
		time.Sleep(time.Minute)
		atEnd := f.rpcCount("BatchComplete")
		time.Sleep(time.Minute)
		if err := c.Close(); err != nil || before == atEnd || f.rpcCount("BatchComplete") != atEnd {
			t.Errorf("%d sends a minute before the expiry, %d at it and %d later, Close = %v; want resends only until the expiry", before, atEnd, f.rpcCount("BatchComplete"), err)
		}
	})
}

// After a lock blocks a completion, the server delays takeovers for one minute. Every pending
// completion must be resent well within that time.
func TestEveryBlockedCompletionIsResentInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const events = 300
		c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}))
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
		// The events are now granted. From here on, the server refuses every completion.
		time.Sleep(time.Second)
		sends := map[string]int{}
		f.mu.Lock()
		f.failItem = func(id string) *warifuv1.ItemError { sends[id]++; return locked }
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
				t.Errorf("period %d: %d of %d completions were resent, the first %d times; want all, and at most 3 times", period, len(sends), events, sends["0"])
			}
			f.mu.Unlock()
		}
		f.mu.Lock()
		f.failItem = nil
		f.mu.Unlock()
	})
}

func TestOverloadedReleasesAreResentOneAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}))
		overloaded := rpcError(t, connect.CodeResourceExhausted, &warifuv1.ErrorInfo{Reason: warifuv1.Reason_REASON_OVERLOADED, NotApplied: true})
		f.setBeforeRPC(func(context.Context, string) error { return overloaded })
		for i := range 100 {
			c.releases.enqueue(&pendingCompletion{grant: Grant{Consumer: "c", EventID: strconv.Itoa(i)}})
		}
		// Jitter shortens the interval between rounds by up to half.
		time.Sleep(10 * resendInterval)
		if sent := f.rpcCount("Release"); sent < 10 || sent > 20 {
			t.Errorf("%d releases in 10 to 20 rounds, want one in each round", sent)
		}
	})
}

// Beyond the limit, the resender keeps only the hash of a body.
func TestPendingCompletionsAreBoundedInMemory(t *testing.T) {
	t.Parallel()
	r := newResender(resendPolicy{})
	r.queue.Stop()
	// The metadata of 4000 bytes cannot be omitted, so it eventually fills the queue.
	done := preparedCompletion{Completion: Completion{Body: make([]byte, 1<<10), Metadata: map[string]string{"k": string(make([]byte, 4000))}}}
	n := 0
	for ; n < pendingBytesMax/4000; n++ {
		if !r.retain(pendingCompletion{grant: Grant{EventID: strconv.Itoa(n)}, done: done}) {
			break
		}
	}
	first, last := r.find(&Event{ID: "0"}), r.find(&Event{ID: strconv.Itoa(n - 1)})
	if r.queue.Size() > pendingBytesMax || first.done.Body == nil || last.done.Body != nil || last.done.omittedSHA256 == nil {
		t.Errorf("%d entries in %d bytes, with first and last bodies of %d and %d bytes; want the limit kept and only the last body omitted", n, r.queue.Size(), len(first.done.Body), len(last.done.Body))
	}
	for _, p := range r.queue.All() {
		r.remove(p)
	}
	if r.queue.Size() != 0 || r.queue.Len() != 0 {
		t.Errorf("%d bytes and %d entries are left, want none", r.queue.Size(), r.queue.Len())
	}
}
