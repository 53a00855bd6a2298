package consumer_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

var (
	errBatchHandler = errors.New("the handler failed")
	errAny          = errors.New("any error")
)

// A Batch processes the messages of one invocation of a serverless function, within its deadline.
// Under the Hold policy, an expired lease puts its event in doubt, and allows no takeover.

// functionInstance is one instance of a serverless function, on virtual time.
type functionInstance struct {
	t       *testing.T
	srv     *warifutest.Server
	link    *warifutest.Link
	client  *warifu.Client
	cfg     consumer.BatchConfig
	timeout time.Duration // of each invocation
	thaw    chan struct{} // resumes a handler that hangs

	mu      sync.Mutex
	effects []string
}

func runFunctionInstance(t *testing.T, policy warifutest.Policy, test func(*functionInstance)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := warifutest.NewServer(t)
		srv.Clock.Run()
		srv.Consumer("orders", policy)
		test(newFunctionInstance(t, srv))
	})
}

func newFunctionInstance(t *testing.T, srv *warifutest.Server) *functionInstance {
	t.Helper()
	f := &functionInstance{t: t, srv: srv, link: srv.NewLink(), timeout: time.Minute, thaw: make(chan struct{})}
	f.client = f.link.Client()
	t.Cleanup(func() { close(f.thaw) })
	f.cfg = consumer.BatchConfig{Name: "orders", ID: consumer.MessageID(), Handler: consumer.Service(f.client, f.handle), Logger: slog.New(slog.DiscardHandler)}
	return f
}

// handle acts on the message's "do" header, or else sleeps for the duration in it. "die" simulates
// a killed process: the instance loses the server, and the handler never returns.
func (f *functionInstance) handle(ctx context.Context, m *consumer.Message, _ warifu.Grant) (done warifu.Completion, _ error) {
	switch m.Header("do") {
	case "fail":
		return done, warifu.Retryable(errBatchHandler)
	case "reject":
		return done, warifu.Reject(done)
	case "panic":
		panic(errBatchHandler)
	case "hang":
		<-f.thaw
	case "wait":
		<-ctx.Done()
	case "die":
		f.link.Unavailable(0)
		<-f.thaw
	}
	d, _ := time.ParseDuration(m.Header("do"))
	time.Sleep(d)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.effects = append(f.effects, m.ID)
	return done, nil
}

// invoke processes one batch of space-separated messages, each of the form ID/do/orderKey/body.
// It checks each message's error against want. Missing errors stand for nil.
func (f *functionInstance) invoke(messages string, want ...error) {
	f.t.Helper()
	var deliveries []consumer.Delivery
	for m := range strings.FieldsSeq(messages) {
		p := strings.Split(m+"///", "/")
		deliveries = append(deliveries, consumer.Delivery{OrderKey: p[2], Message: consumer.Message{ID: p[0], Headers: map[string]string{"do": p[1]}, Body: []byte(p[3])}})
		want = append(want, nil)
	}
	batch, err := consumer.NewBatch(f.cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), f.timeout)
	defer cancel()
	for i, err := range batch.Process(ctx, deliveries) {
		if !errors.Is(err, want[i]) && (err == nil || !errors.Is(want[i], errAny)) {
			f.t.Errorf("message %d of %q: got %v, want %v", i, messages, err, want[i])
		}
	}
	if f.timeout > 0 && ctx.Err() != nil {
		f.t.Error("the invocation ran past its deadline")
	}
}

func (f *functionInstance) wantEffects(want ...string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.effects, want) {
		f.t.Errorf("effects %q, want %q", f.effects, want)
	}
}

func (f *functionInstance) wantState(id string, want warifu.State) {
	f.t.Helper()
	if got := f.srv.Lookup("orders", id).State; got != want {
		f.t.Errorf("%s is %v, want %v", id, got, want)
	}
}

// In order: a success, its duplicate, other content, a failure, a panic, no ID, a rejection, and
// a skipped message.
func TestBatchReturnsAnErrorForEachUnfinishedMessage(t *testing.T) {
	t.Parallel()
	runFunctionInstance(t, warifutest.Policy{}, func(f *functionInstance) {
		f.cfg.Skip = func(m *consumer.Message) bool { return m.ID == "skip" }
		f.invoke("a/10s a a///other b/fail c/panic / d/reject skip", nil, nil, warifu.ErrMismatch, errBatchHandler, errAny, errAny)
		// The panic has left "c" in progress. The retryable failure has released "b".
		f.invoke("c b", warifu.ErrInProgress)
		f.cfg.Time = func(*consumer.Message) (time.Time, error) { return time.Now().AddDate(-1, 0, 0), nil }
		f.invoke("old", warifu.ErrTooOld)
		f.wantEffects("a", "b")
	})
}

func TestBatchFailureBlocksLaterMessagesOfItsOrderKey(t *testing.T) {
	t.Parallel()
	runFunctionInstance(t, warifutest.Policy{}, func(f *functionInstance) {
		// "c" fails and blocks "d" in key x. A message without an ID blocks "e" in key y.
		f.invoke("a/2s/x b//x c/fail/x d//x //y e//y f/1s/z", nil, nil, errBatchHandler, consumer.ErrBlocked, errAny, consumer.ErrBlocked)
		f.wantState("d", warifu.StateAbsent)
		f.invoke("c/1s/x d//x d//y c//y")
		f.wantEffects("f", "a", "b", "c", "d")
	})
}

func TestBatchStartsOnlyWhatCanFinish(t *testing.T) {
	t.Parallel()
	runFunctionInstance(t, warifutest.Policy{Hold: true}, func(f *functionInstance) {
		f.cfg.Concurrency = 1
		// The invocation has one minute, which is too little for a third handler of 20s.
		f.invoke("a/20s b/20s c/20s", nil, nil, consumer.ErrNoTime)
		f.timeout = 0
		f.invoke("c", consumer.ErrNoTime)
		f.wantState("c", warifu.StateAbsent)
		// A grant that arrives too late for the handler is released.
		f.timeout = 5 * time.Second
		f.link.Slow(1, 3800*time.Millisecond, warifutest.CallClaim)
		f.invoke("c", consumer.ErrNoTime)
		f.wantState("c", warifu.StateReleased)
		f.wantEffects("a", "b")
	})
}

// A handler that returns only when it is canceled still leaves time to store its completion. A
// completion that cannot be stored is sent in the next invocation, without a second run.
func TestBatchSucceedsOnlyOnceTheCompletionIsStored(t *testing.T) {
	t.Parallel()
	runFunctionInstance(t, warifutest.Policy{}, func(f *functionInstance) {
		f.link.Unavailable(2, warifutest.CallComplete)
		f.invoke("a/wait")
		f.wantState("a", warifu.StateCompleted)
		down := f.link.Unavailable(0, warifutest.CallComplete)
		f.invoke("b", consumer.ErrHandlerTimeout)
		time.Sleep(time.Minute)
		down.End()
		f.invoke("b")
		f.wantEffects("a", "b")
	})
}

func TestEventOfAKilledInstanceIsFreeOrInDoubtSoonAfterItsDeadline(t *testing.T) {
	t.Parallel()
	for hold, want := range map[bool]error{false: nil, true: warifu.ErrInDoubt} {
		runFunctionInstance(t, warifutest.Policy{Hold: hold}, func(f *functionInstance) {
			f.invoke("a//x b/die/x", nil, consumer.ErrHandlerTimeout)
			next := newFunctionInstance(f.t, f.srv)
			// The lease of "b" lasts for up to 2s beyond the first invocation's deadline.
			next.invoke("a b", nil, warifu.ErrInProgress)
			next.wantEffects()
			time.Sleep(2 * time.Second)
			next.invoke("a b", nil, want)
		})
	}
}

// All three handlers hang until their leases expire. The lookup finds the effect of "found", finds none
// for "absent", which therefore runs again, and fails for "unknown".
func TestBatchRecoveryLookupResolvesEventsInDoubt(t *testing.T) {
	t.Parallel()
	runFunctionInstance(t, warifutest.Policy{Hold: true}, func(f *functionInstance) {
		f.invoke("found/hang absent/hang unknown/hang", errAny, errAny, errAny)
		next := newFunctionInstance(f.t, f.srv)
		lookup := func(_ context.Context, m *consumer.Message, _ warifu.Doubt) (done warifu.Completion, found bool, err error) {
			if m.ID == "unknown" {
				err = errBatchHandler
			}
			return done, m.ID == "found", err
		}
		next.cfg.Handler = consumer.Service(next.client, next.handle, consumer.WithRecovery(10*time.Second, lookup))
		time.Sleep(15 * time.Second)
		next.invoke("found absent unknown", nil, nil, warifu.ErrInDoubt)
		next.wantEffects("absent")
		next.wantState("found", warifu.StateCompleted)
	})
}

// The platform freezes an instance between invocations, together with a handler that still runs.
func TestFrozenHandlerCompletesAfterItsInstanceThaws(t *testing.T) {
	t.Parallel()
	for _, leaseMax := range []time.Duration{0, 20 * time.Second} {
		runFunctionInstance(t, warifutest.Policy{Hold: true, LeaseMax: leaseMax}, func(f *functionInstance) {
			deadline := f.srv.Clock.Now().Add(f.timeout)
			f.invoke("a/hang/x b//x c", consumer.ErrHandlerTimeout, consumer.ErrNoTime)
			if extra := f.srv.Lookup("orders", "a").LeaseUntil.Sub(deadline); extra < time.Second || extra > 2*time.Second {
				f.t.Errorf("the lease ends %v after the deadline, want 1s to 2s", extra)
			}
			time.Sleep(4 * time.Second)
			f.invoke("a", warifu.ErrInDoubt)
			f.thaw <- struct{}{}
			time.Sleep(time.Second)
			f.wantState("b", warifu.StateAbsent)
			f.invoke("a//x b//x")
			f.wantEffects("c", "a", "b")
		})
	}
}

func TestAwaitHungHandlersWaitsForHandlersButNotForAnOutage(t *testing.T) {
	t.Parallel()
	runFunctionInstance(t, warifutest.Policy{}, func(f *functionInstance) {
		f.cfg.AwaitHungHandlers = true
		f.invoke("a/59.5s") // without the option, Process would give up on this handler
		f.link.Unavailable(0, warifutest.CallComplete)
		f.invoke("b", consumer.ErrHandlerTimeout) // a kill would lose this completion
	})
}

// The cached policy allows a longer lease than the server now does.
func TestBatchSurvivesAStalePolicy(t *testing.T) {
	t.Parallel()
	runFunctionInstance(t, warifutest.Policy{}, func(f *functionInstance) {
		f.invoke("a")
		f.srv.Consumer("orders", warifutest.Policy{LeaseMax: 5 * time.Second})
		f.invoke("b/20s")
		f.wantEffects("a", "b")
	})
}

func TestBatchRetriesABriefOutageAndFailsClosedInALongOne(t *testing.T) {
	t.Parallel()
	runFunctionInstance(t, warifutest.Policy{}, func(f *functionInstance) {
		f.link.Unavailable(3, warifutest.CallClaim)
		f.invoke("a")
		f.link.Unavailable(0)
		f.invoke("b", warifu.ErrUnavailable)
		f.wantEffects("a")
	})
}

// Failing open runs a handler without a grant, and reports (reconciles) the run afterwards. After the
// outage, the duplicates x, y and z must not run, although the circuit breaker has opened.
func TestBatchFailsOpenOnlyDuringTheOutage(t *testing.T) {
	t.Parallel()
	runFunctionInstance(t, warifutest.Policy{FailOpen: true}, func(f *functionInstance) {
		newFunctionInstance(f.t, f.srv).invoke("x y z")
		f.link.Unavailable(3, warifutest.CallClaim)
		f.link.Unavailable(1, warifutest.CallReconcile)
		f.invoke("a")
		f.wantState("a", warifu.StateCompleted)

		// These runs leave nothing to reconcile, so no request closes the breaker.
		down := f.link.Unavailable(0)
		for range 20 {
			f.invoke("b/fail", errBatchHandler)
			time.Sleep(300 * time.Millisecond)
		}
		down.End()
		time.Sleep(5 * time.Second)
		f.link.Slow(0, 50*time.Millisecond)
		f.invoke("x y z")
		f.wantEffects("a")
	})
}
