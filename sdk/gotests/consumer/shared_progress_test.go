package consumer_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// An event's record has its retry schedule, so all of its messages and all workers share one.

func TestDuplicatesShareMaxAttempts(t *testing.T) {
	for name, err := range map[string]error{"no effect": warifu.Retryable(errHandler), "unknown outcome": errHandler} {
		t.Run(name, func(t *testing.T) {
			runWithEachHandler(t, func(r *loopTest) {
				r.cfg.MaxAttempts = 3
				runs := r.failureTimes(err)
				r.sendRedelivered("a", "a", "a", "a", "a") // an inbox runs a first delivery without a look at the schedule
				r.start()
				r.start()
				elapse(5 * time.Minute)
				r.wantAllAckedWithDeadLetters(handlerFailedReasons(5)...)
				if len(runs()) != 3 {
					r.Errorf("runs at %v, want 3", runs())
				}
			})
		})
	}
}

func TestDuplicatesOfASlowFailureEndWithinOnePeriod(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
		const duplicates = 12
		r.beforeEffect = func(context.Context, *consumer.Message) error {
			time.Sleep(20 * time.Second)
			return warifu.Retryable(errHandler)
		}
		r.cfg.RetryPeriod = 20 * time.Minute
		r.send(slices.Repeat([]string{"a"}, duplicates)...)
		r.start()
		elapse(r.cfg.RetryPeriod)
		r.wantDeadLetterCount(0)
		elapse(2 * time.Minute)
		r.wantDeadLetterCount(duplicates)
	})
}

func TestHealthyMessageCostsOneClaimAndOneCompletion(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.send("a")
		r.runFor(time.Minute)
		r.wantEffects("a")
		if all, claims := r.server.Requests(), r.server.Requests(warifutest.CallClaim); all != 2 || claims != 1 {
			r.Errorf("%d calls with %d claims, want a claim and a completion", all, claims)
		}
	})
}

// A trigger counts the rows that are inserted.
func TestHealthyFirstDeliveryWritesOnlyItsOwnRowInAnInbox(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useInbox()
		r.broker.firstCount = 1
		const schema = `CREATE TABLE inserted (consumer TEXT);
			CREATE TRIGGER count AFTER INSERT ON warifu_inbox BEGIN INSERT INTO inserted VALUES (new.consumer); END`
		if _, err := r.inbox.pool.ExecContext(r.Context(), schema); err != nil {
			r.Fatal(err)
		}
		r.send("a")
		r.runFor(time.Minute)
		var consumers string
		if err := r.inbox.pool.QueryRowContext(r.Context(), "SELECT group_concat(consumer) FROM inserted").Scan(&consumers); err != nil || consumers != "orders" {
			r.Errorf("rows of %q, %v; want one of orders", consumers, err)
		}
	})
}

// Each claim is a run or a deferral of "a", so the loop keeps nothing in events of its own.
func TestFailuresAndCrashesClaimNoOtherEvent(t *testing.T) {
	for name, err := range map[string]error{"no effect": warifu.Retryable(errHandler), "unknown outcome": errHandler} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				var attempts atomic.Int32
				inner := r.cfg.Handler
				r.cfg.Handler = wrapper{inner, func(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
					attempts.Add(1)
					return inner.Handle(ctx, e, m)
				}}
				r.cfg.RetryPeriod = 2 * time.Minute
				r.failHandlerFor("", forever, err)
				r.simulateCrashes(3, "a")
				before := r.server.Requests(warifutest.CallClaim)
				r.sendKeyed("k", "a")
				r.runFor(10 * time.Minute)
				r.wantAllAckedWithDeadLetters(consumer.ReasonHandlerFailed)
				if claims := r.server.Requests(warifutest.CallClaim) - before; claims != int(attempts.Load()) {
					r.Errorf("%d claims for %d attempts", claims, attempts.Load())
				}
			})
		})
	}
}

// Each wait would last for at least ten more minutes.
func TestOperatorsRetryRunsAWaitingEventWithinParkDelay(t *testing.T) {
	for name, send := range map[string]func(*loopTest){
		"parked":            func(r *loopTest) { r.send("a") },
		"in place":          func(r *loopTest) { r.sendKeyed("k", "a") },
		"crashed":           func(r *loopTest) { r.simulateCrashes(3, "a"); r.send("a") },
		"crashed, in place": func(r *loopTest) { r.simulateCrashes(3, "a"); r.sendUnparkable(); r.cfg.RetryPeriod = time.Hour },
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.RetryPeriod, r.cfg.RetryDelay, r.cfg.ParkDelay = time.Hour, 30*time.Minute, time.Minute
				send(r)
				r.failHandlerFor("", time.Minute, warifu.Retryable(errHandler))
				r.start()
				elapse(270 * time.Second)
				r.wantEffects()
				r.server.ResolveRetry("orders", "a")
				elapse(time.Minute)
				r.wantEffects("a")
			})
		})
	}
}

func TestOperatorsRetryLetsARedeliveryOfAGivenUpEventRun(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.failHandlerFor("", time.Second, consumer.Permanent(errHandler))
		for range 2 {
			r.sendRedelivered("a")
			r.runFor(10 * time.Second)
		}
		r.wantEffects()
		r.wantDeadLetterCount(2)
		r.server.ResolveRetry("orders", "a")
		r.sendRedelivered("a")
		r.runFor(10 * time.Second)
		r.wantEffects("a")
	})
}

// A worker cannot ask the record during the outage. It knows from its parked copy, or from memory, that "a" must wait.
func TestWaitingMessageNeverRunsUnprotected(t *testing.T) {
	for name, send := range map[string]func(*loopTest){
		"parked":            func(r *loopTest) { r.send("a") },
		"in place":          func(r *loopTest) { r.sendKeyed("k", "a") },
		"crashed":           func(r *loopTest) { r.simulateCrashes(3, "a"); r.send("a") },
		"crashed, in place": func(r *loopTest) { r.simulateCrashes(3, "a"); r.sendUnparkable() },
		"last try is due":   func(r *loopTest) { r.cfg.RetryPeriod = 2 * time.Minute; r.simulateCrashes(3, "a"); r.send("a") },
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.server.Consumer("orders", warifutest.Policy{FailOpen: true})
				r.cfg.RetryPeriod, r.cfg.RetryDelay = 20*time.Minute, 20*time.Minute
				send(r)
				r.failHandlerFor("a", 10*time.Second, warifu.Retryable(errHandler))
				r.start()
				elapse(20 * time.Second)
				outage := r.server.StoreOutage()
				for _, id := range []string{"b", "c", "d"} {
					elapse(2 * time.Minute)
					r.send(id)
				}
				elapse(10 * time.Second)
				r.wantEffects("b", "c", "d")
				outage.End()
				elapse(15 * time.Minute)
				r.wantEffects("a", "b", "c", "d")
			})
		})
	}
}

// A duplicate that has failed once and then waited for other runs must not be dead-lettered with "in progress".
func TestDeadLetterOfADuplicateKeepsTheHandlersError(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.beforeEffect = func(context.Context, *consumer.Message) error {
			time.Sleep(5 * time.Second)
			return warifu.Retryable(errors.New("declined"))
		}
		r.cfg.MaxAttempts = 12
		r.sendRedelivered("a", "a", "a")
		r.runFor(20 * time.Minute)
		r.wantDeadLetterCount(3)
		for _, dead := range r.broker.dead {
			if text := dead.Header(consumer.HeaderError); text != "declined" && text != "an earlier run failed" {
				r.Errorf("a dead letter has the error %q", text)
			}
		}
	})
}
