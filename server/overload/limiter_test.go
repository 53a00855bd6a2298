package overload

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func newTestLimiter(t testing.TB, ceiling int) *Limiter {
	t.Helper()
	l, err := New(Config{Ceiling: ceiling, Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	_, err := New(Config{QueueWait: -1})
	if err == nil {
		t.Fatal("an empty configuration is accepted")
	}
	for _, want := range []string{"Ceiling", "Clock", "QueueWait"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q does not name %s", err, want)
		}
	}
	if _, err := New(Config{Ceiling: CeilingMax + 1, Clock: time.Now, QueueWait: QueueWaitMax + 1}); err == nil {
		t.Error("a configuration above the bounds is accepted")
	}
}

func TestEveryClassHasADistinctName(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for c := range Class(Classes) {
		if seen[c.String()] || c.String() == "unknown" {
			t.Errorf("class %d is named %q, want a unique name other than unknown", c, c)
		}
		seen[c.String()] = true
	}
	if Class(Classes).String() != "unknown" {
		t.Error("an out-of-range class is not named unknown")
	}
}

// A call enters the limiter (Enter), which counts it as in flight, and then waits for a concurrency
// slot (Work). The priority classes are, from the highest: Finish (completions, extensions and
// releases), Claim, Read and Console. A new limiter has limitStart slots.

// limiterFixture runs concurrent calls against a limiter inside a synctest bubble.
type limiterFixture struct {
	t       *testing.T
	limiter *Limiter
	calls   sync.WaitGroup
	mu      sync.Mutex
	served  []string
}

// hold takes a slot that must be free, until the returned function is called.
func (c *limiterFixture) hold(class Class) (release func()) {
	c.t.Helper()
	ticket := &Ticket{}
	if err := c.limiter.Enter(ticket, class); err != nil {
		c.t.Fatal(err)
	}
	if err := ticket.Work(context.Background()); err != nil {
		c.t.Fatal(err)
	}
	return func() {
		ticket.Done(Answered, 1)
		ticket.Leave()
	}
}

// fill takes all slots that class may have.
func (c *limiterFixture) fill(class Class) (releases []func()) {
	c.t.Helper()
	for c.limiter.slotAvailable(class) {
		releases = append(releases, c.hold(class))
	}
	return releases
}

// queue starts a call that has to wait. When the call gets a slot, it appends its
// name to served and finishes.
func (c *limiterFixture) queue(ctx context.Context, name string, class Class) <-chan error {
	c.t.Helper()
	before := c.limiter.Queued(class)
	result := make(chan error, 1)
	c.calls.Go(func() {
		var ticket Ticket
		if err := c.limiter.Enter(&ticket, class); err != nil {
			result <- err
			return
		}
		defer ticket.Leave()
		err := ticket.Work(ctx)
		if err == nil {
			c.mu.Lock()
			c.served = append(c.served, name)
			c.mu.Unlock()
		}
		result <- err
	})
	synctest.Wait()
	if c.limiter.Queued(class) != before+1 {
		c.t.Fatalf("call %q was not queued", name)
	}
	return result
}

func (c *limiterFixture) releaseAll(releases []func()) {
	for _, release := range releases {
		release()
		synctest.Wait() // one slot at a time, so that the order shows
	}
	c.calls.Wait()
	assertIdle(c.t, c.limiter)
}

func withLimiter(t *testing.T, ceiling int, run func(*limiterFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { run(&limiterFixture{t: t, limiter: newTestLimiter(t, ceiling)}) })
}

func TestFreeSlotGoesToTheHighestWaitingClass(t *testing.T) {
	t.Parallel()
	withLimiter(t, 1000, func(c *limiterFixture) {
		reserved := c.fill(Finish)
		for class := range Class(Classes) {
			c.queue(context.Background(), class.String(), class)
		}
		c.releaseAll(reserved)
		if got := strings.Join(c.served, " "); got != "finish claim read console" {
			t.Errorf("served in the order %q, want finish claim read console", got)
		}
	})
}

// A fifth of the slots are reserved for Finish. Console calls get at most a quarter.
func TestLowerClassesLeaveSlotsForFinish(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		class Class
		want  int
	}{
		{Console, limitStart / consoleShare}, {Read, limitStart - limitStart/finishShare},
		{Claim, limitStart - limitStart/finishShare}, {Finish, limitStart},
	} {
		withLimiter(t, 1000, func(c *limiterFixture) {
			releases := c.fill(row.class)
			if len(releases) != row.want {
				t.Errorf("%v calls get %d of %d slots, want %d", row.class, len(releases), limitStart, row.want)
			}
			if row.class != Finish {
				c.hold(Finish)()
			}
			c.releaseAll(releases)
		})
	}
}

func TestQueueSwitchesFromFIFOToLIFOWhenItStalls(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		stalledFor time.Duration
		want       string
	}{{QueueWaitDefault / 4, "a b c"}, {QueueWaitDefault/2 + time.Millisecond, "c b a"}} {
		withLimiter(t, 1000, func(c *limiterFixture) {
			releases := c.fill(Claim)
			for _, name := range []string{"a", "b", "c"} {
				c.queue(context.Background(), name, Claim)
				time.Sleep(time.Microsecond)
			}
			time.Sleep(row.stalledFor)
			c.releaseAll(releases)
			if got := strings.Join(c.served, " "); got != row.want {
				t.Errorf("after %v served in the order %s, want %s", row.stalledFor, got, row.want)
			}
		})
	}
}

// At dequeue, a call with less time left than the median latency is refused.
// Its slot goes to the next call.
func TestQueuedCallThatCannotMeetItsDeadlineIsShed(t *testing.T) {
	t.Parallel()
	withLimiter(t, 1000, func(c *limiterFixture) {
		const service = 20 * time.Millisecond
		for range 10 { // teach the limiter the latency of a claim
			releases := []func(){c.hold(Claim), c.hold(Claim)}
			time.Sleep(service)
			releases[0]()
			releases[1]()
		}
		time.Sleep(windowMax)
		c.hold(Claim)() // ends the window
		if got := c.limiter.mu.control.Median(Claim); got != service {
			t.Fatalf("median latency = %v, want %v", got, service)
		}
		releases := c.fill(Claim)
		var cancels []context.CancelFunc
		within := func(d time.Duration) context.Context {
			ctx, cancel := context.WithTimeout(context.Background(), d)
			cancels = append(cancels, cancel)
			return ctx
		}
		late := c.queue(within(10*time.Millisecond+service-1), "late", Claim)
		soon := c.queue(within(10*time.Millisecond+service), "in time", Claim)
		time.Sleep(10 * time.Millisecond)
		shed := c.limiter.Shed(Claim)
		releases[0]()
		if err := <-late; !errors.Is(err, ErrTooLate) {
			t.Errorf("a call with too little time got %v, want ErrTooLate", err)
		}
		if err := <-soon; err != nil {
			t.Errorf("a call with just enough time got %v, want a slot", err)
		}
		if n := c.limiter.Shed(Claim) - shed; n != 1 {
			t.Errorf("%d calls were counted as shed, want 1", n)
		}
		c.releaseAll(releases[1:])
		for _, cancel := range cancels {
			cancel()
		}
	})
}

// Only the timeout counts as shed. Both waits add to WaitSeconds.
func TestWaitEndsOnCancellationOrAfterQueueWait(t *testing.T) {
	t.Parallel()
	withLimiter(t, 1000, func(c *limiterFixture) {
		releases := c.fill(Claim)
		start := time.Now()
		ctx, cancel := context.WithCancel(context.Background())
		canceled, timedOut := c.queue(ctx, "left", Claim), c.queue(context.Background(), "waits", Claim)
		time.Sleep(QueueWaitDefault / 2)
		cancel()
		if err := <-canceled; !errors.Is(err, context.Canceled) || c.limiter.Shed(Claim) != 0 {
			t.Errorf("the canceled call got %v with %d shed, want Canceled and 0", err, c.limiter.Shed(Claim))
		}
		if err := <-timedOut; !errors.Is(err, ErrOverloaded) || time.Since(start) != QueueWaitDefault || c.limiter.Shed(Claim) != 1 {
			t.Errorf("the waiting call got %v after %v with %d shed, want ErrOverloaded after QueueWait and 1", err, time.Since(start), c.limiter.Shed(Claim))
		}
		if got := c.limiter.WaitSeconds(); got != 0.075 {
			t.Errorf("WaitSeconds = %v, want 0.075 (25 ms + 50 ms)", got)
		}
		c.releaseAll(releases)
	})
}

// A slot is granted just as the wait ends. A canceled waiter passes it to the next
// waiter. A waiter whose queue wait has timed out uses it.
func TestSlotGrantedAsTheWaitEndsIsNotLost(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		cause error
		want  error
	}{{context.Canceled, context.Canceled}, {ErrOverloaded, nil}} {
		l := newTestLimiter(t, 1000)
		l.mu.Lock()
		for l.slotAvailable(Claim) {
			l.acquire(Claim)
		}
		w, err := l.admit(Claim, 0)
		next, nextErr := l.admit(Claim, 0)
		if err != nil || nextErr != nil || w == nil || next == nil {
			t.Fatalf("admit = %v, %v and %v, %v; want two queued waiters", w, err, next, nextErr)
		}
		l.release(Claim, 1)
		if err := l.endWait(w, 1, row.cause); !errors.Is(err, row.want) || len(w.ready) != 0 {
			t.Errorf("endWait(%v) = %v with %d unread signals, want %v and 0", row.cause, err, len(w.ready), row.want)
		}
		if next.decided != (row.want != nil) || l.mu.working != unreserved(limitStart) {
			t.Errorf("%v: next waiter woken = %v with %d slots in use, want %v with %d", row.cause, next.decided, l.mu.working, row.want != nil, unreserved(limitStart))
		}
		l.mu.Unlock()
	}
}

// A queue holds only as many calls as can be served within QueueWait. Enter refuses
// further calls of that class before the server reads their requests.
func TestFullQueueRefusesOnlyItsOwnClass(t *testing.T) {
	t.Parallel()
	withLimiter(t, 1000, func(c *limiterFixture) {
		const service = 100 * time.Millisecond
		for range 2 * windowSamples {
			c.calls.Go(func() {
				release := c.hold(Claim)
				time.Sleep(service)
				release()
			})
		}
		time.Sleep(windowMax)
		c.hold(Claim)()
		limit := c.limiter.Limit()
		releases := c.fill(Claim)
		for range limit / 2 { // QueueWait is 50 ms and a call takes 100 ms, so half a call per slot fits
			c.queue(context.Background(), "", Claim)
		}
		var ticket Ticket
		if err := c.limiter.Enter(&ticket, Claim); !errors.Is(err, ErrOverloaded) {
			t.Errorf("Enter with %d queued and %d slots = %v, want ErrOverloaded", c.limiter.Queued(Claim), limit, err)
		}
		if err := c.limiter.Enter(&ticket, Finish); err != nil {
			t.Errorf("a full claim queue refused a Finish call: %v", err)
		}
		ticket.Leave()
		c.releaseAll(releases)
	})
}

// A fifth of the ceiling is reserved for Finish. Leave is idempotent.
func TestCallsInFlightAreBoundedByTheCeiling(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ ceiling, lower, all int }{{1, 1, 1}, {4, 4, 4}, {5, 4, 5}, {1024, 820, 1024}} {
		l := newTestLimiter(t, row.ceiling)
		tickets := make([]Ticket, row.ceiling+1)
		held := 0
		for held < len(tickets) && l.Enter(&tickets[held], Read) == nil {
			held++
		}
		lower := held
		for held < len(tickets) && l.Enter(&tickets[held], Finish) == nil {
			held++
		}
		if lower != row.lower || held != row.all || l.InFlight() != int64(held) {
			t.Errorf("ceiling %d: admitted %d reads and %d calls in total, want %d and %d", row.ceiling, lower, held, row.lower, row.all)
		}
		for i := range tickets {
			tickets[i].Leave()
			tickets[i].Leave()
		}
		assertIdle(t, l)
	}
}

// The delay is overload × 100 ms × (0.5 + rand), clamped to between 0.1 s and 3.2 s.
func TestRetryAfterGrowsWithOverloadAndIsJittered(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ overload, rand, want float64 }{
		{1, 0, 0.1}, {1, 0.999, 0.1499}, {3, 0, 0.15}, {3, 0.5, 0.3}, {3, 0.999, 0.4497}, {32, 0, 1.6}, {32, 0.999, 3.2},
	} {
		l, err := New(Config{Ceiling: 10, Clock: time.Now, Rand: func() float64 { return row.rand }})
		if err != nil {
			t.Fatal(err)
		}
		l.overload.Store(int64(row.overload * 1000))
		if got := l.RetryAfter().Seconds(); got < row.want-1e-9 || got > row.want+1e-9 {
			t.Errorf("overload %v, jitter %v: RetryAfter = %v s, want %v", row.overload, row.rand, got, row.want)
		}
	}
}

// A timed call reads the clock twice. Every call is timed until the window has enough samples.
func TestBusyWindowTimesOnlyOneCallInEight(t *testing.T) {
	t.Parallel()
	reads := 0
	l, err := New(Config{Ceiling: 100, Clock: func() time.Time { reads++; return time.Unix(0, 0) }})
	if err != nil {
		t.Fatal(err)
	}
	for range windowDense {
		admitOnce(t.Context(), t, l)
	}
	if reads != 1+2*windowDense {
		t.Errorf("%d clock reads for %d calls in a quiet window, want two per call and one in New", reads, windowDense)
	}
	reads = 0
	for range 10 * denseStep {
		admitOnce(t.Context(), t, l)
	}
	// One in denseStep (8) calls is timed: 10 samples, with two clock reads each.
	if reads != 20 || l.mu.control.samples.seen != windowDense+10 {
		t.Errorf("%d clock reads and %d samples for %d calls in a busy window, want 20 and 10", reads, l.mu.control.samples.seen-windowDense, 10*denseStep)
	}
}

// This test counts allocations, so it does not run in parallel.
func TestAdmissionAndRefusalDoNotAllocate(t *testing.T) {
	l := newTestLimiter(t, 10)
	ctx := t.Context()
	if n := testing.AllocsPerRun(1000, func() { admitOnce(ctx, t, l) }); n != 0 {
		t.Errorf("an admission allocates %v times, want 0", n)
	}
	held := make([]Ticket, 8)
	for i := range held {
		if err := l.Enter(&held[i], Claim); err != nil {
			t.Fatal(err)
		}
	}
	if n := testing.AllocsPerRun(1000, func() {
		var ticket Ticket
		if l.Enter(&ticket, Claim) == nil {
			t.Fatal("Enter succeeded on a full limiter")
		}
	}); n != 0 {
		t.Errorf("a refusal allocates %v times, want 0", n)
	}
}

func admitOnce(ctx context.Context, tb testing.TB, l *Limiter) {
	tb.Helper()
	var ticket Ticket
	if err := l.Enter(&ticket, Claim); err != nil {
		tb.Fatal(err)
	}
	if err := ticket.Work(ctx); err != nil {
		tb.Fatal(err)
	}
	ticket.Done(Answered, 1)
	ticket.Leave()
}
