package interceptor

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/overload"
)

func mustNewLimiter(tb testing.TB, maxInFlight int) *Limiter {
	tb.Helper()
	l, err := NewLimiter(maxInFlight)
	if err != nil {
		tb.Fatal(err)
	}
	return l
}

// gatedStream is a unary call's stream. Receive and Send each block until the test
// closes their channel.
type gatedStream struct {
	request, response chan struct{} // nil does not block
	err               error         // returned by Receive
}

func (p *gatedStream) Receive(any) error {
	if p.request != nil {
		<-p.request
	}
	return p.err
}

func (p *gatedStream) SendHeaders() error { return nil }

func (p *gatedStream) Send(any) error {
	if p.response != nil {
		<-p.response
	}
	return nil
}

// limitFixture runs calls through the Limit interceptor alone.
type limitFixture struct {
	t       *testing.T
	limiter *Limiter
	calls   sync.WaitGroup
}

func newLimitFixture(t *testing.T, slots int) *limitFixture {
	t.Helper()
	return &limitFixture{t: t, limiter: mustNewLimiter(t, slots)}
}

// do makes one unary call whose handler receives the request, runs work and responds.
func (l *limitFixture) do(ctx context.Context, m Method, stream connect.ServerStream, work func(*Call) error) error {
	s := connect.NewServer(RequestID(methodTable(m), time.Now), Recover(slog.New(slog.DiscardHandler)), Limit(l.limiter))
	s.Register(connect.Method{Spec: connect.Spec{Procedure: procedure}, Handler: func(ctx context.Context, _ connect.Spec, stream connect.ServerStream) error {
		if err := stream.Receive(nil); err != nil {
			return err
		}
		call := CallFrom(ctx)
		call.About("orders", "1")
		if err := work(call); err != nil {
			return err
		}
		return stream.Send(nil)
	}})
	return s.Call(ctx, procedure, &connect.CallInfo{}, stream)
}

// start runs a call in the background and waits until it blocks.
func (l *limitFixture) start(m Method, stream connect.ServerStream, work func(*Call) error) {
	l.calls.Go(func() {
		if err := l.do(context.Background(), m, stream, work); err != nil {
			l.t.Errorf("a call that should have had a slot failed: %v", err)
		}
	})
	synctest.Wait()
}

// wantUsage checks the number of calls in flight, and of those that hold a concurrency slot.
func (l *limitFixture) wantUsage(when string, inFlight int64, working int) {
	l.t.Helper()
	if got, slots := l.limiter.InFlight(), l.limiter.Working(); got != inFlight || slots != working {
		l.t.Errorf("%s: %d calls in flight and %d holding a slot, want %d and %d", when, got, slots, inFlight, working)
	}
}

var (
	claimMethod    = Method{Name: "Claim", Class: overload.Claim}
	completeMethod = Method{Name: "Complete", Class: overload.Finish}
)

func blockUntil(until <-chan struct{}) func(*Call) error {
	return func(*Call) error {
		<-until
		return nil
	}
}

// A rejection has a retry delay and guarantees that nothing was applied. A fifth
// of the capacity is reserved for calls that finish work.
func TestCallsOverCapacityAreRejectedImmediately(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const slots = 5
		l := newLimitFixture(t, slots)
		release := make(chan struct{})
		expect := func(when string, m Method, want warifuv1.Reason) {
			t.Helper()
			start := time.Now()
			err := l.do(t.Context(), m, &gatedStream{}, func(*Call) error { return nil })
			if reasonOf(err) != want || time.Since(start) > 0 {
				t.Errorf("%s: %v after %v, want %v at once", when, err, time.Since(start), want)
			}
			if f := fault.Of(err); want >= 0 && (!f.NotApplied() || f.RetryAfter() < 100*time.Millisecond) {
				t.Errorf("%s: not applied %v, retry after %v, want true and at least 100ms", when, f.NotApplied(), f.RetryAfter())
			}
		}
		for range slots - 1 {
			l.start(claimMethod, &gatedStream{}, blockUntil(release))
		}
		expect("a claim when only the reserve is left", claimMethod, warifuv1.Reason_REASON_OVERLOADED)
		expect("a list when only the reserve is left", Method{}, warifuv1.Reason_REASON_OVERLOADED)
		expect("a completion that uses the reserve", completeMethod, -1) // -1 is success
		l.start(completeMethod, &gatedStream{}, blockUntil(release))
		expect("a completion when the reserve is used", completeMethod, warifuv1.Reason_REASON_OVERLOADED)
		if all, of := l.limiter.Shed(), l.limiter.ShedOf(overload.Finish); all != 3 || of != 1 {
			t.Errorf("%d shed, %d of them completions; want 3 and 1", all, of)
		}
		close(release)
		l.calls.Wait()
		l.wantUsage("after all calls returned", 0, 0)
	})
}

// A call holds a slot from reading its request to sending its response. Parking,
// as a long poll does, frees the slot early.
func TestCallHoldsASlotOnlyWhileItsHandlerWorks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLimitFixture(t, 100)
		p := &gatedStream{request: make(chan struct{}), response: make(chan struct{})}
		work, park := make(chan struct{}), make(chan struct{})
		l.start(claimMethod, p, blockUntil(work))
		l.wantUsage("while the request is being read", 1, 0)
		close(p.request)
		synctest.Wait()
		l.wantUsage("while the handler works", 1, 1)
		close(work)
		synctest.Wait()
		l.wantUsage("while the response is being sent", 1, 0)
		close(p.response)
		l.calls.Wait()
		l.wantUsage("after the call", 0, 0)
		l.start(claimMethod, &gatedStream{}, func(c *Call) error {
			c.Park()
			c.Park()
			<-park
			return nil
		})
		l.wantUsage("while it is parked", 0, 0)
		close(park)
		l.calls.Wait()
		l.wantUsage("after the parked call", 0, 0)
	})
}

func TestSlotIsReleasedHoweverTheCallEnds(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		stream gatedStream
		work   func(*Call) error
		want   warifuv1.Reason
	}{
		"success":          {work: func(*Call) error { return nil }, want: -1},
		"invalid request":  {work: func(*Call) error { return fault.Invalid("lease", "1 s-24 h") }, want: warifuv1.Reason_REASON_INVALID_FIELD},
		"panic":            {work: func(*Call) error { panic("boom") }, want: warifuv1.Reason_REASON_INTERNAL},
		"parked and panic": {work: func(c *Call) error { c.Park(); panic("boom") }, want: warifuv1.Reason_REASON_INTERNAL},
		"broken request":   {stream: gatedStream{err: io.ErrUnexpectedEOF}, want: warifuv1.Reason_REASON_INTERNAL},
	} {
		l := newLimitFixture(t, 100)
		if err := l.do(t.Context(), claimMethod, &row.stream, row.work); reasonOf(err) != row.want {
			t.Errorf("%s: %v, want %v", name, err, row.want)
		}
		l.wantUsage(name, 0, 0)
	}
}

// A stream can stay open for hours, so it counts only against streamsMax. The
// handler gets the transport's stream, unwrapped.
func TestStreamsHaveASeparateLimitAndTakeNoSlot(t *testing.T) {
	t.Parallel()
	l := mustNewLimiter(t, 100)
	original := &gatedStream{}
	s := connect.NewServer(RequestID(methodTable(Method{}), time.Now), Limit(l))
	s.Register(connect.Method{Spec: connect.Spec{Procedure: procedure, StreamType: connect.StreamTypeBidi},
		Handler: func(_ context.Context, _ connect.Spec, stream connect.ServerStream) error {
			if err := stream.Receive(nil); err != nil || stream != connect.ServerStream(original) {
				t.Errorf("stream = %T, Receive = %v, want the original stream and nil", stream, err)
			}
			if l.InFlight() != 0 || l.Working() != 0 {
				t.Errorf("%d calls in flight and %d holding a slot, want 0 and 0", l.InFlight(), l.Working())
			}
			return nil
		}})
	for range 2 * streamsMax { // one after the other
		if err := s.Call(t.Context(), procedure, &connect.CallInfo{}, original); err != nil {
			t.Fatal(err)
		}
	}
	l.streams.Add(streamsMax)
	if err := s.Call(t.Context(), procedure, &connect.CallInfo{}, original); err == nil {
		t.Error("a stream beyond streamsMax was admitted")
	}
}

// In each case nothing is applied and the handler does not run.
func TestQueuedCallFailsWithTheReasonItGotNoSlot(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name string
		ctx  func(context.Context) (context.Context, context.CancelFunc)
		want warifuv1.Reason
		took time.Duration
	}{
		{"no slot in time", context.WithCancel, warifuv1.Reason_REASON_OVERLOADED, overload.QueueWaitDefault},
		{"deadline", func(ctx context.Context) (context.Context, context.CancelFunc) {
			return context.WithTimeout(ctx, 10*time.Millisecond)
		}, warifuv1.Reason_REASON_DEADLINE_EXCEEDED, 10 * time.Millisecond},
		{"caller canceled", func(ctx context.Context) (context.Context, context.CancelFunc) {
			ctx, leave := context.WithCancel(ctx)
			time.AfterFunc(20*time.Millisecond, leave)
			return ctx, leave
		}, warifuv1.Reason_REASON_CANCELED, 20 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newLimitFixture(t, 1000)
			release := make(chan struct{})
			// Take every slot that is not reserved for completions.
			for range l.limiter.Limit() - l.limiter.Limit()/5 {
				l.start(claimMethod, &gatedStream{}, blockUntil(release))
			}
			ctx, cancel := row.ctx(t.Context())
			defer cancel()
			start := time.Now()
			err := l.do(ctx, claimMethod, &gatedStream{}, func(*Call) error {
				t.Errorf("%s: the handler ran", row.name)
				return nil
			})
			if reasonOf(err) != row.want || !fault.Of(err).NotApplied() || time.Since(start) != row.took {
				t.Errorf("%s: %v after %v, want %v after %v", row.name, err, time.Since(start), row.want, row.took)
			}
			close(release)
			l.calls.Wait()
			l.wantUsage(row.name, 0, 0)
		})
	}
}

// ErrTooLate means that the call would time out before its response. A longer
// deadline would help, and a retry delay would not.
func TestTooShortADeadlineIsReportedAsDeadlineExceeded(t *testing.T) {
	t.Parallel()
	l := mustNewLimiter(t, 10)
	if f := fault.Of(l.apiError(overload.ErrTooLate)); f.Reason != warifuv1.Reason_REASON_DEADLINE_EXCEEDED || !f.NotApplied() || f.RetryAfter() != 0 {
		t.Errorf("%v: %v, not applied %v, retry after %v, want DEADLINE_EXCEEDED, true and 0", f.Reason, f, f.NotApplied(), f.RetryAfter())
	}
}

// The delay is 50-150 ms, rounded down to retryStep, and at least 100 ms.
func TestOverloadRetryDelayIsJittered(t *testing.T) {
	t.Parallel()
	for _, jitter := range []float64{0, 0.5, 0.999} {
		l, err := newLimiter(overload.Config{Ceiling: 10, Clock: time.Now, Rand: func() float64 { return jitter }})
		if err != nil {
			t.Fatal(err)
		}
		want := max(100*time.Millisecond, (50*time.Millisecond + time.Duration(jitter*float64(100*time.Millisecond))).Truncate(retryStep))
		if f := fault.Of(l.apiError(overload.ErrOverloaded)); f.RetryAfter() != want {
			t.Errorf("jitter %v: retry after %v, want %v", jitter, f.RetryAfter(), want)
		}
	}
}

// Not parallel, because it counts allocations.
func TestOverloadRejectionDoesNotAllocate(t *testing.T) {
	l := mustNewLimiter(t, 10)
	if n := testing.AllocsPerRun(100, func() { _ = l.apiError(overload.ErrOverloaded) }); n != 0 {
		t.Errorf("a rejection allocates %v times, want 0", n)
	}
}

// The outcome drives the adaptive limit. Answered is a latency sample, Dropped
// signals congestion, Abandoned has no response, and Silent carries no information.
func TestCallResultMapsToALimiterOutcome(t *testing.T) {
	t.Parallel()
	failed := func(r warifuv1.Reason) error { return fault.New(r, "text") }
	for name, row := range map[string]struct {
		slot slotStream
		err  error
		want overload.Outcome
	}{
		"success":                   {slotStream{usedStore: true}, nil, overload.Answered},
		"store not called":          {slotStream{}, nil, overload.Silent},
		"rejected before the store": {slotStream{}, failed(warifuv1.Reason_REASON_OVERLOADED), overload.Silent},
		"store failed for an item":  {slotStream{usedStore: true, storeFailed: true}, nil, overload.Abandoned},
		"store queue is full":       {slotStream{usedStore: true}, failed(warifuv1.Reason_REASON_OVERLOADED), overload.Dropped},
		"store timed out":           {slotStream{usedStore: true}, failed(warifuv1.Reason_REASON_OUTCOME_UNKNOWN), overload.Dropped},
		"store unavailable":         {slotStream{usedStore: true}, failed(warifuv1.Reason_REASON_STORE_UNAVAILABLE), overload.Abandoned},
		"store full":                {slotStream{usedStore: true}, failed(warifuv1.Reason_REASON_STORE_FULL), overload.Answered},
		"caller's deadline":         {slotStream{usedStore: true}, failed(warifuv1.Reason_REASON_DEADLINE_EXCEEDED), overload.Abandoned},
		"caller canceled":           {slotStream{usedStore: true}, failed(warifuv1.Reason_REASON_CANCELED), overload.Abandoned},
		"client error":              {slotStream{usedStore: true}, failed(warifuv1.Reason_REASON_ATTEMPT_ENDED), overload.Silent},
		"internal error":            {slotStream{usedStore: true}, errors.New("bug"), overload.Silent},
	} {
		if got := row.slot.outcome(row.err); got != row.want {
			t.Errorf("%s: %v, want %v", name, got, row.want)
		}
	}
}

// Requests take up to a second to arrive and responses a second to be read. A
// quarter of the calls are 30 s long polls, and a quarter have a tiny deadline.
func TestSlowClientsAndLongPollsDoNotLowerTheLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLimitFixture(t, 1000)
		before := l.limiter.Limit()
		random := rand.New(rand.NewPCG(1, 2))
		for n := range 4000 {
			time.Sleep(5 * time.Millisecond)
			p := &gatedStream{request: make(chan struct{}), response: make(chan struct{})}
			readDelay := time.Duration(random.IntN(1000)) * time.Millisecond
			time.AfterFunc(readDelay, func() { close(p.request) })
			time.AfterFunc(readDelay+time.Second, func() { close(p.response) })
			l.calls.Go(func() {
				ctx, cancel := context.WithCancel(context.Background())
				defer cancel()
				_ = l.do(ctx, claimMethod, p, func(c *Call) error {
					switch n % 4 {
					case 0:
						c.Park()
						time.Sleep(30 * time.Second)
					case 1:
						time.Sleep(time.Millisecond)
						return Ended(context.DeadlineExceeded)
					default:
						time.Sleep(5 * time.Millisecond)
					}
					return nil
				})
			})
		}
		l.calls.Wait()
		if after := l.limiter.Limit(); after < before || l.limiter.Shed() != 0 {
			t.Errorf("the limit went from %d to %d and %d calls were shed, want no decrease and none shed", before, after, l.limiter.Shed())
		}
		l.wantUsage("after all calls returned", 0, 0)
	})
}

// This measures what the interceptor adds to a call that gets its slot.
func BenchmarkLimit(b *testing.B) {
	run := Limit(mustNewLimiter(b, 1000))(func(_ context.Context, _ connect.Spec, stream connect.ServerStream) error {
		_ = stream.Receive(nil)
		return stream.Send(nil)
	})
	b.ReportAllocs()
	stream := &gatedStream{}
	call := &Call{Context: b.Context(), Method: &claimMethod}
	for b.Loop() {
		call.slot = slotStream{}
		if err := run(call, connect.Spec{}, stream); err != nil {
			b.Fatal(err)
		}
	}
}
