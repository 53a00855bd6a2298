package consumer_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// A worker that stops during an outage cannot store its completions. It parks each message: it
// publishes a copy to a retry queue, with the completion in a header. The next worker stores that
// completion without running the handler. wantEffects lists an ID once for each run.

// stopInOutage runs the events on a worker that loses Warifu before they finish, and stops it.
// The next worker has a new client, as a new process would.
func (r *loopTest) stopInOutage(done warifu.Completion, ids ...string) {
	r.Helper()
	handle := func(ctx context.Context, m *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
		time.Sleep(2 * time.Second)
		_, err := r.handle(ctx, m, g)
		return done, err
	}
	link := r.server.NewLink()
	client := link.Client()
	r.cfg.Handler, r.broker.deliveryLimit = consumer.Service(client, handle), 100
	r.send(ids...)
	r.start()
	elapse(time.Second)
	link.Unavailable(1 << 30)
	elapse(3 * time.Second)
	if err := r.stop(); err != nil {
		r.Fatal(err)
	}
	_ = client.Close() // fails, because completions are unrecorded
	elapse(time.Minute)
	r.cfg.Handler = consumer.Service(r.client, handle)
}

func TestRestartDuringAnOutageRepeatsNoEffect(t *testing.T) {
	result := warifu.Completion{Body: []byte("paid"), ContentType: "text/plain", Metadata: map[string]string{"k": "v"}}
	for name, c := range map[string]struct {
		done           warifu.Completion
		hold           bool // an expired lease puts the event in doubt, and allows no takeover
		headerBytesMax int
		omitted        warifu.Omission
	}{
		"expired lease allows a takeover": {done: result},
		"hold":                            {done: result, hold: true},
		"rejected":                        {done: warifu.Completion{Outcome: warifu.Rejected, Body: []byte("no")}},
		"large result":                    {done: warifu.Completion{Body: make([]byte, 100<<10)}},
		"result too large for the header": {done: warifu.Completion{Body: make([]byte, 2000)}, headerBytesMax: 1000, omitted: warifu.TooLarge},
		"invalid completion":              {done: warifu.Completion{ContentType: strings.Repeat("x", 300)}, hold: true, omitted: warifu.TooLarge},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.useNewServer(closeMayFail{r.T})
				r.server.Consumer("orders", warifutest.Policy{Hold: c.hold})
				r.broker.headerBytesMax = c.headerBytesMax
				r.stopInOutage(c.done, "a", "b", "a")
				r.start()
				elapse(2 * time.Minute)
				r.wantEffects("a", "b")
				got := r.server.Lookup("orders", "a").Stored
				whole := string(got.Body) == string(c.done.Body) && got.ContentType == c.done.ContentType && got.Metadata["k"] == c.done.Metadata["k"]
				if got.Omitted != c.omitted || c.omitted == warifu.NotOmitted && !whole || got.Outcome != max(c.done.Outcome, warifu.Succeeded) {
					r.Errorf("stored %+v, want the first run's outcome, and its whole result unless omitted (%s)", got, c.omitted)
				}
				if s := r.broker.state(); s.acked+s.released != s.delivered || len(s.dead) > 0 || r.countLogLines("ERROR") > 0 {
					r.Errorf("broker %+v, log %q; want every delivery settled, no dead letter and no error", s, r.logLines)
				}
			})
		})
	}
}

func TestDuplicateThatOvertakesACarriedCompletionDoesNotRun(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.stopInOutage(warifu.Completion{Body: []byte("paid")}, "a")
		parked := await(r, r.broker.parking)
		r.send("a")
		r.start()
		elapse(500 * time.Millisecond)
		r.broker.parking <- parked
		elapse(time.Minute)
		r.wantEffects("a")
		if got := r.server.Lookup("orders", "a"); string(got.Stored.Body) != "paid" || got.Attempt != 1 {
			r.Errorf("record = %+v, want the carried result, and no second grant", got)
		}
	})
}

// During a rename, the worker that has stopped used an alias of the consumer.
func TestCompletionThatWasParkedUnderAnotherNameIsRecorded(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.stopInOutage(warifu.Completion{}, "a")
		parked := await(r, r.broker.parking)
		before, after, found := strings.Cut(parked.Headers[consumer.HeaderIdentity], "&of=orders+")
		if !found {
			r.Fatalf("headers = %v, want a completion", parked.Headers)
		}
		parked.Headers[consumer.HeaderIdentity] = before + "&of=old-orders+" + after
		r.broker.parking <- parked
		r.start()
		elapse(time.Minute)
		r.wantEffects("a")
		r.wantAllAckedWithDeadLetters()
	})
}

// The copy is no duplicate that observe mode should run. Its record would otherwise end in doubt.
func TestObservingWorkerRecordsAParkedCompletion(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.stopInOutage(warifu.Completion{Body: []byte("paid")}, "a")
		outage := r.server.StoreOutage()
		r.useObserveMode()
		r.send("b")
		r.start()
		elapse(10 * time.Second)
		r.wantEffects("a", "b") // the outage delays no other message
		outage.End()
		elapse(time.Minute)
		r.wantEffects("a", "b")
		r.wantAllAckedWithDeadLetters()
		if got := r.server.Lookup("orders", "a"); string(got.Stored.Body) != "paid" {
			r.Errorf("record = %+v, want the carried result", got)
		}
	})
}

// Under HOLD, the grant of the failed run would otherwise end in doubt.
func TestObservingWorkerRecordsAParkedFailure(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		client, _ := r.failInOutage(warifu.Retryable(errHandler))
		if err := r.stop(); err != nil {
			r.Fatal(err)
		}
		_ = client.Close() // fails, because the report is unrecorded
		r.useObserveMode()
		r.start()
		elapse(2 * time.Minute)
		r.wantEffects("a")
		if got := r.server.Lookup("orders", "a"); got.State != warifu.StateCompleted {
			r.Errorf("record = %+v, want it completed", got)
		}
	})
}

// The copy has the same event ID, but its grant belongs to another record.
func TestCarriedCompletionIsNotUsedForAnotherConsumer(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.stopInOutage(warifu.Completion{}, "a")
		var failed atomic.Bool
		r.beforeEffect = func(context.Context, *consumer.Message) error {
			if !failed.Swap(true) { // a first attempt never uses a carried completion
				return warifu.Retryable(errHandler)
			}
			return nil
		}
		r.cfg.Name = "billing"
		r.start()
		elapse(time.Minute)
		r.wantEffects("a", "a")
	})
}

// 150 copies that are due in the far future come before the one with the completion.
func TestCopiesThatAreNotDueDoNotHideACarriedCompletion(t *testing.T) {
	for _, duplicateAfter := range []time.Duration{0, 20 * time.Second} {
		t.Run(duplicateAfter.String(), func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.useNewServer(closeMayFail{r.T})
				r.stopInOutage(warifu.Completion{}, "a")
				carrier := await(r, r.broker.parking)
				for _, id := range numberedIDs("e", 150) {
					r.broker.parking <- consumer.Message{ID: id, Headers: map[string]string{consumer.HeaderRetryAt: "99999999999999"}}
				}
				r.broker.parking <- carrier
				r.start()
				elapse(duplicateAfter)
				r.send("a")
				elapse(20 * time.Second)
				r.wantEffects("a")
			})
		})
	}
}

// One worker gets only the duplicates, which fill its concurrency of 2. Another gets only the copies.
func TestDuplicateOnAnotherWorkerDoesNotRun(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.cfg.Concurrency = 2
		r.stopInOutage(warifu.Completion{}, "a", "b")
		copies := r.broker.parking
		r.broker.parking = nil
		r.send("a", "b")
		r.start()
		elapse(500 * time.Millisecond)
		r.cfg.Broker = &fakeBroker{parking: copies}
		r.start()
		elapse(time.Minute)
		r.wantEffects("a", "b")
	})
}

// twoEventHandler handles a second event after the message's own.
type twoEventHandler struct{ consumer.Handler }

func (h twoEventHandler) Handle(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
	if first := h.Handler.Handle(ctx, e, m); !first.Result.Accepted {
		return first
	}
	e.ID += "/mail"
	return h.Handler.Handle(ctx, e, m)
}

// prefixingHandler claims each event under another ID.
type prefixingHandler struct{ consumer.Handler }

func (h prefixingHandler) Handle(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
	e.ID = "tenant/" + e.ID
	return h.Handler.Handle(ctx, e, m)
}

func TestCarriedCompletionFollowsTheEventThatAWrapperClaims(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.wrap = func(h consumer.Handler) consumer.Handler { return prefixingHandler{h} }
		r.stopInOutage(warifu.Completion{}, "a")
		r.start()
		elapse(time.Minute)
		r.wantEffects("a")
	})
}

// The second effect is that of the event "a/mail".
func TestCarriedCompletionIsNotUsedForAnotherEvent(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.claimElsewhere("a/mail")
		r.stopInOutage(warifu.Completion{}, "a")
		r.cfg.Handler = twoEventHandler{r.cfg.Handler}
		r.start()
		elapse(time.Minute)
		r.wantEffects("a", "a")
	})
}

func TestCarriedCompletionIsNotUsedForOtherContent(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.stopInOutage(warifu.Completion{}, "a")
		r.server.Forget("orders", "a")
		parked := await(r, r.broker.parking)
		parked.Key = "k" // it waits behind another parked copy
		r.broker.parking <- consumer.Message{ID: "b", Key: "k", Headers: map[string]string{consumer.HeaderRetryAt: "99999999999999"}}
		r.broker.parking <- parked
		var failed atomic.Bool
		r.beforeEffect = func(context.Context, *consumer.Message) error {
			if !failed.Swap(true) { // a first attempt never uses a carried completion
				return warifu.Retryable(errors.New("busy"))
			}
			return nil
		}
		r.start()
		elapse(time.Second)
		r.broker.source <- consumer.Message{ID: "a", Body: []byte("other")}
		elapse(20 * time.Second)
		r.wantEffects("a", "a")
	})
}

func TestCarriedCompletionOutlastsASecondRestart(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.stopInOutage(warifu.Completion{}, "a")
		outage := r.server.Unavailable(1<<30, warifutest.CallComplete)
		r.start()
		if elapse(10 * time.Second); r.stop() != nil {
			r.Fatal(r.stop())
		}
		outage.End()
		r.start()
		elapse(time.Minute)
		r.wantEffects("a")
		// The original is acknowledged. Its copy is released by the second worker, and acknowledged by the third.
		r.wantDeliveredAckedReleased(3, 2, 1)
	})
}
