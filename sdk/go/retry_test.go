package warifu

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// errorSequence returns a function that returns each of errs in turn, and then nil.
func errorSequence(errs ...error) func() error {
	return func() error {
		if len(errs) == 0 {
			return nil
		}
		err := errs[0]
		errs = errs[1:]
		return err
	}
}

func TestLostReplyIsSentAgainWithTheSameAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		lose := errorSequence(connect.NewError(connect.CodeUnavailable, "reset by peer"))
		f.afterRPC = func(string) error { return lose() }
		start := time.Now()
		got, err := c.Claim(t.Context(), event("e"))
		if err != nil || got.Decision != Granted || got.Grant.Fence != 1 || got.Grant.Attempt != 1 {
			t.Fatalf("Claim = %+v, %v; want the first grant, with fence 1", got, err)
		}
		ids := f.attemptIDs("e")
		if len(ids) != 2 || ids[0] != ids[1] || ids[0] != got.Grant.AttemptID {
			t.Errorf("attempt IDs sent = %v, want the grant's ID twice", ids)
		}
		if d := time.Since(start); d >= delayMinDefault {
			t.Errorf("the second try came after %s, want less than %s", d, delayMinDefault)
		}
		// The client counts the lease from the send that got a response, so the lease never ends later
		// on the client than on the server.
		if until := f.record("e").leaseUntil; got.Grant.LeaseUntil.After(until) {
			t.Errorf("the lease ends at %s on the client, after %s on the server", got.Grant.LeaseUntil, until)
		}
	})
}

func TestHungRequestTimesOutAndIsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t, WithTimeout(time.Second))
		hang := errorSequence(errors.New("hang"))
		f.beforeRPC = func(ctx context.Context, _ string) error {
			if hang() != nil {
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		}
		if _, err := c.Claim(t.Context(), event("e")); err != nil {
			t.Error(err)
		}
		if got := f.rpcCount("BatchClaim"); got != 2 {
			t.Errorf("%d tries, want 2", got)
		}
	})
}

func TestTriesAreBounded(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		err     error
		timeout time.Duration // of the caller
		tries   int
	}{
		{"by their number", storeUnavailableError(t, true), time.Hour, 3},
		{"by the caller's deadline", storeUnavailableError(t, true), time.Nanosecond, 1},
		{"by a RetryAfter above DelayMax", rpcError(t, connect.CodeUnavailable, &warifuv1.ErrorInfo{
			Reason: warifuv1.Reason_REASON_SHUTTING_DOWN, RetryAfter: durationpb.New(time.Minute), NotApplied: true,
		}), time.Hour, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				f.beforeRPC = func(context.Context, string) error { return tt.err }
				ctx, cancel := context.WithTimeout(t.Context(), tt.timeout)
				defer cancel()
				_, err := c.Claim(ctx, event("e"))
				if !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrOutcomeUnknown) {
					t.Errorf("Claim = %v, want ErrUnavailable with a known outcome", err)
				}
				if got := f.rpcCount("BatchClaim"); got != tt.tries {
					t.Errorf("%d tries, want %d", got, tt.tries)
				}
			})
		})
	}
}

// The server's RetryAfter exceeds DelayMax, so these calls are not retried. The budget must remain
// for a later call whose outcome is unknown.
func TestCallsThatAreNotRetriedSpendNoRetryBudget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t, WithRetry(RetryPolicy{DelayMax: 100 * time.Millisecond}))
		later := rpcError(t, connect.CodeUnavailable, &warifuv1.ErrorInfo{
			Reason: warifuv1.Reason_REASON_STORE_UNAVAILABLE, RetryAfter: durationpb.New(101 * time.Millisecond), NotApplied: true,
		})
		got, err := c.Claim(t.Context(), event("done"))
		if err != nil {
			t.Fatal(err)
		}
		f.beforeRPC = func(context.Context, string) error { return later }
		for n := range 3 * budgetTokens {
			if _, err := c.Claim(t.Context(), event(strconv.Itoa(n))); !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrOutcomeUnknown) {
				t.Fatalf("Claim = %v, want ErrUnavailable with a known outcome", err)
			}
			if err := c.Complete(t.Context(), got.Grant, Completion{}); !errors.Is(err, ErrUnavailable) {
				t.Fatalf("Complete = %v, want ErrUnavailable", err)
			}
		}
		if sent := f.rpcCount("BatchClaim"); sent != 3*budgetTokens+1 {
			t.Errorf("%d claims were sent %d times, want once each", 3*budgetTokens+1, sent)
		}
		lost := errorSequence(rpcError(t, connect.CodeUnavailable, &warifuv1.ErrorInfo{
			Reason: warifuv1.Reason_REASON_OUTCOME_UNKNOWN, RetryAfter: durationpb.New(100 * time.Millisecond),
		}))
		f.beforeRPC = func(context.Context, string) error { return lost() }
		if _, err := c.Claim(t.Context(), event("lost")); err != nil {
			t.Errorf("Claim = %v, want a successful retry from the remaining budget", err)
		}
	})
}

func TestRetryWaitsForTheServersRetryAfter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		fail := errorSequence(rpcError(t, connect.CodeResourceExhausted, &warifuv1.ErrorInfo{
			Reason: warifuv1.Reason_REASON_OVERLOADED, RetryAfter: durationpb.New(time.Second), NotApplied: true,
		}))
		f.beforeRPC = func(context.Context, string) error { return fail() }
		start := time.Now()
		if _, err := c.Claim(t.Context(), event("e")); err != nil {
			t.Fatal(err)
		}
		if d := time.Since(start); d < time.Second || d > time.Second+delayMinDefault {
			t.Errorf("retried after %s, want 1s plus at most the minimum backoff", d)
		}
	})
}

func TestOutcomeIsUnknownIfAnyTryWasUnknown(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		errs    []error
		unknown bool
		kind    error
	}{
		{"all not applied", []error{storeUnavailableError(t, true), storeUnavailableError(t, true), storeUnavailableError(t, true)}, false, ErrUnavailable},
		{"first unknown", []error{storeUnavailableError(t, false), storeUnavailableError(t, true), storeUnavailableError(t, true)}, true, ErrUnavailable},
		{"unknown, then refused", []error{storeUnavailableError(t, false), rpcError(t, connect.CodeUnauthenticated, &warifuv1.ErrorInfo{
			Reason: warifuv1.Reason_REASON_UNAUTHENTICATED, NotApplied: true,
		})}, true, ErrUnauthenticated},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				fail := errorSequence(tt.errs...)
				f.beforeRPC = func(context.Context, string) error { return fail() }
				_, err := c.Claim(t.Context(), event("e"))
				if !errors.Is(err, tt.kind) || errors.Is(err, ErrOutcomeUnknown) != tt.unknown {
					t.Errorf("Claim = %v, want %v with outcome unknown = %t", err, tt.kind, tt.unknown)
				}
			})
		})
	}
}

func TestCancellationDuringBackoffKeepsTheLastError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t, WithRetry(RetryPolicy{DelayMin: time.Hour, DelayMax: time.Hour}))
		f.beforeRPC = func(context.Context, string) error { return storeUnavailableError(t, true) }
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			synctest.Wait()
			cancel()
		}()
		_, err := c.Claim(ctx, event("e"))
		if !errors.Is(err, context.Canceled) || !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("Claim = %v, want context.Canceled and ErrUnavailable with a known outcome", err)
		}
	})
}

// The retry budget starts with budgetTokens retries for all calls together.
func TestRetryBudgetRunsOutAndSuccessesRefillIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const calls = 100
		c, f := newClientAndFake(t)
		down := true
		f.beforeRPC = func(context.Context, string) error {
			if down {
				return storeUnavailableError(t, true)
			}
			return nil
		}
		for i := range calls {
			if _, err := c.Claim(t.Context(), event(strconv.Itoa(i))); !errors.Is(err, ErrUnavailable) {
				t.Fatalf("Claim = %v, want ErrUnavailable", err)
			}
		}
		if got := f.rpcCount("BatchClaim"); got != calls+budgetTokens {
			t.Errorf("%d calls to a dead server made %d requests, want %d", calls, got, calls+budgetTokens)
		}
		// Each success earns a tenth of a retry. Eleven cover the rounding error.
		down = false
		for i := range 11 {
			if _, err := c.Claim(t.Context(), event("up"+strconv.Itoa(i))); err != nil {
				t.Fatal(err)
			}
		}
		down = true
		before := f.rpcCount("BatchClaim")
		if _, err := c.Claim(t.Context(), event("again")); err == nil {
			t.Fatal("Claim succeeded during the outage")
		}
		if got := f.rpcCount("BatchClaim") - before; got != 2 {
			t.Errorf("%d tries after the budget recovered, want 2", got)
		}
	})
}

func TestAFailedBatchIsSentAgainTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const callers = 300
		c, f := newClientAndFake(t)
		c.requests.retrier.Budget.Record(30*callers, nil) // earns enough budget to retry every claim twice
		// There are two failures, one for each sender, so no claim uses up its three tries.
		fail := errorSequence(storeUnavailableError(t, false), storeUnavailableError(t, false))
		gate := make(chan struct{})
		f.beforeRPC = func(context.Context, string) error {
			<-gate
			f.mu.Lock()
			defer f.mu.Unlock()
			return fail()
		}
		errs := make(chan error, callers)
		for i := range callers {
			go func() {
				_, err := c.Claim(t.Context(), event(strconv.Itoa(i)))
				errs <- err
			}()
		}
		synctest.Wait()
		close(gate)
		for range callers {
			if err := <-errs; err != nil {
				t.Fatal(err)
			}
		}
		// Retrying each claim after its own random delay would take hundreds of requests.
		if got, most := f.rpcCount("BatchClaim"), callers/5; got > most {
			t.Errorf("%d requests, want at most %d", got, most)
		}
	})
}

func TestEveryReasonMapsToAnErrorAndARetryDecision(t *testing.T) {
	t.Parallel()
	type want struct {
		kind    error
		retried bool
	}
	wants := map[warifuv1.Reason]want{
		warifuv1.Reason_REASON_UNSPECIFIED:        {ErrReply, false},
		warifuv1.Reason_REASON_INVALID_FIELD:      {ErrInvalid, false},
		warifuv1.Reason_REASON_UNAUTHENTICATED:    {ErrUnauthenticated, false},
		warifuv1.Reason_REASON_PERMISSION_DENIED:  {ErrPermissionDenied, false},
		warifuv1.Reason_REASON_UNKNOWN_CONSUMER:   {ErrUnknownConsumer, false},
		warifuv1.Reason_REASON_ATTEMPT_ENDED:      {ErrAttemptEnded, false},
		warifuv1.Reason_REASON_STORE_UNAVAILABLE:  {ErrUnavailable, true},
		warifuv1.Reason_REASON_OUTCOME_UNKNOWN:    {ErrUnavailable, true},
		warifuv1.Reason_REASON_CLOCK_SUSPECT:      {ErrUnavailable, false},
		warifuv1.Reason_REASON_RESTORED:           {ErrUnavailable, false},
		warifuv1.Reason_REASON_STORE_FULL:         {ErrUnavailable, false},
		warifuv1.Reason_REASON_OVERLOADED:         {ErrOverloaded, true},
		warifuv1.Reason_REASON_SHUTTING_DOWN:      {ErrUnavailable, true},
		warifuv1.Reason_REASON_DEADLINE_EXCEEDED:  {ErrUnavailable, true},
		warifuv1.Reason_REASON_INVALID_PAGE_TOKEN: {ErrInvalid, false},
		warifuv1.Reason_REASON_INTERNAL:           {ErrInternal, false},
		warifuv1.Reason_REASON_CANCELED:           {ErrUnavailable, true},
		warifuv1.Reason_REASON_TENANT_SUSPENDED:   {ErrPermissionDenied, false},
		warifuv1.Reason_REASON_QUOTA_EXCEEDED:     {ErrQuotaExceeded, false},
		warifuv1.Reason_REASON_NOT_FOUND:          {ErrInvalid, false},
		warifuv1.Reason_REASON_ALREADY_EXISTS:     {ErrInvalid, false},
		warifuv1.Reason_REASON_CONFLICT:           {ErrInvalid, false},
		warifuv1.Reason_REASON_PRECONDITION:       {ErrPermissionDenied, false},
	}
	for n, name := range warifuv1.Reason_name {
		reason := warifuv1.Reason(n)
		w, ok := wants[reason]
		if !ok {
			t.Errorf("the table has no row for %s", name)
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				// As the error of a whole request, and of one item.
				info := &warifuv1.ErrorInfo{Reason: reason, NotApplied: true}
				c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 2}))
				f.beforeRPC = func(context.Context, string) error { return rpcError(t, connect.CodeUnknown, info) }
				_, whole := c.Claim(t.Context(), event("whole"))
				f.beforeRPC = nil
				f.failItem = func(string) *warifuv1.ItemError { return &warifuv1.ItemError{Code: "unknown", Info: info} }
				sent := f.rpcCount("BatchClaim")
				_, item := c.Claim(t.Context(), event("item"))
				if !errors.Is(whole, w.kind) || !errors.Is(item, w.kind) {
					t.Errorf("whole: %v; item: %v; want %v", whole, item, w.kind)
				}
				tries := 1
				if w.retried {
					tries = 2
				}
				if got := f.rpcCount("BatchClaim") - sent; sent != tries || got != tries {
					t.Errorf("%d and %d tries, want %d", sent, got, tries)
				}
			})
		})
	}
}

func TestErrorWithoutAReasonIsClassifiedByItsCode(t *testing.T) {
	t.Parallel()
	for code, want := range map[connect.Code]error{
		connect.CodeUnavailable: ErrUnavailable, connect.CodeDeadlineExceeded: ErrUnavailable, connect.CodeCanceled: ErrUnavailable,
		connect.CodeAborted: ErrUnavailable, connect.CodeResourceExhausted: ErrOverloaded,
		connect.CodeUnauthenticated: ErrUnauthenticated, connect.CodePermissionDenied: ErrPermissionDenied,
		connect.CodeInvalidArgument: ErrInvalid, connect.CodeFailedPrecondition: ErrInvalid, connect.CodeOutOfRange: ErrInvalid,
		connect.CodeInternal: ErrInternal, connect.CodeDataLoss: ErrInternal,
		connect.CodeUnknown: ErrReply, connect.CodeUnimplemented: ErrReply, connect.CodeNotFound: ErrReply, connect.CodeAlreadyExists: ErrReply,
	} {
		e := fromRPCError("claim", connect.NewError(code, "from a proxy"))
		if !errors.Is(e, want) || !errors.Is(e, ErrOutcomeUnknown) {
			t.Errorf("%s: error = %v, want %v with an unknown outcome", code, e, want)
		}
	}
}
