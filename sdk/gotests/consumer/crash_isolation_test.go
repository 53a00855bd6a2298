package consumer_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// An attempt that ends without a report may have killed its worker, so the event next runs alone, in isolation.
// The event's record counts such crashes.

// simulateCrashes leaves the events as a worker does that dies while it handles them.
func (r *loopTest) simulateCrashes(times int, ids ...string) {
	r.Helper()
	for range times {
		for _, id := range ids {
			if err := r.crash(id); err != nil {
				r.Fatal(err)
			}
		}
		elapse(31 * time.Second) // the leases of 30s expire
	}
}

func (r *loopTest) crash(id string) error { return r.crashIn(id, false) }

func (r *loopTest) crashIn(id string, replay bool) error {
	if r.inbox != nil {
		return consumer.CrashInInbox(r.Context(), r.inbox.Inbox, r.inbox.db, "orders", id, replay)
	}
	return consumer.CrashInService(r.Context(), r.client, eventOf(id), replay)
}

// delayClaims lets every waiting message send its claim before the first one is granted. With instant
// claims, the scheduler decides which messages wait behind the first isolation.
func (r *loopTest) delayClaims() {
	r.server.Slow(0, time.Millisecond, warifutest.CallClaim)
}

func TestInterruptedEventsRunAlone(t *testing.T) {
	for name, crashes := range map[string]int{"once": 1, "twice": 2, "three times": 3} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				var running atomic.Int32
				r.cfg.RetryPeriod = 5 * time.Second
				r.cfg.Handler = consumer.Service(r.client, func(ctx context.Context, m *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
					before := running.Add(1)
					time.Sleep(100 * time.Millisecond)
					// The "s" events were interrupted, and the "z" events are new.
					if after := running.Add(-1); m.ID[0] == 's' && (before != 1 || after != 0 || g.Takeover != warifu.LeaseLapsed) {
						r.Errorf("%s ran among %d and %d handlers, with takeover %s; want it alone after an expired lease", m.ID, before, after+1, g.Takeover)
					}
					return r.handle(ctx, m, g)
				})
				r.simulateCrashes(crashes, numberedIDs("s", 8)...)
				r.send(append(numberedIDs("s", 8), numberedIDs("z", 50)...)...)
				r.start()
				elapse(20 * time.Second)
				r.wantEffects(append(numberedIDs("s", 8), numberedIDs("z", 50)...)...)
				if got := r.consumer.Stats().Parked; (got == 8) != (crashes == 3) {
					r.Errorf("parked = %d, want 8 only after three crashes", got)
				}
			})
		})
	}
}

func TestRestartsDuringAnOutageAreNoCrashes(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.deliveryLimit, r.cfg.MaxAttempts = 20, 5
		r.failHandlerFor("", 9*time.Minute, errHandler)
		r.send(numberedIDs("e", 6)...)
		for range 4 {
			r.start()
			elapse(3 * time.Minute)
			if err := r.stop(); err != nil || r.consumer.Stats().Parked > 0 {
				r.Fatalf("stop = %v with stats %+v, want no error and nothing parked", err, r.consumer.Stats())
			}
		}
		r.wantEffects(numberedIDs("e", 6)...)
	})
}

func TestCleanDeploysDoNotLookLikeCrashes(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
		r.cfg.MaxAttempts, r.broker.deliveryLimit = 100, 100
		r.failHandlerFor("", forever, errHandler)
		r.send("a")
		for range 5 {
			r.start()
			if elapse(40 * time.Second); r.stop() != nil {
				r.Fatal(r.stop())
			}
		}
		if r.countLogLines("handler failed") < 5 || r.countLogLines("runs alone") > 0 {
			r.Errorf("log = %q, want at least 5 failures and no isolated run", r.logLines)
		}
	})
}

// "b" may crash the worker, so it waits a second for the broker to finish parking "a".
func TestParkingSettlesBeforeTheNextIsolatedRun(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.RetryPeriod = 10 * time.Minute
		r.simulateCrashes(3, "a")
		r.simulateCrashes(2, "b")
		r.delayClaims()
		r.start()
		elapse(time.Second)
		r.sendKeyed("k", "a", "b")
		elapse(900 * time.Millisecond)
		r.wantEffects()
		elapse(time.Second)
		r.wantEffects("b")
	})
}

// Four interrupted events hang. Together they must delay "a" and the new event "b" by less than 15s.
func TestHungHandlersDoNotProlongIsolation(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.makeHandlerHang(false)
		r.simulateCrashes(1, "a", "hung1", "hung2", "hung3", "hung4")
		r.delayClaims()
		r.send("hung", "hung1", "hung2", "hung3", "hung4", "a")
		r.start()
		elapse(time.Second) // a new worker's first takeovers wait for the parked copies
		elapse(time.Second) // so that "b" arrives during the isolation, and does not race with its start
		r.send("b")
		elapse(time.Second)
		r.wantEffects()
		elapse(14 * time.Second)
		r.wantEffects("a", "b")
	})
}

// "hung1" runs alone for more than 3s. The other hung events must not add much to the delay after that.
func TestInterruptedEventsWaitForTheCurrentIsolationToEnd(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.makeHandlerHang(false)
		r.simulateCrashes(1, "a", "hung1", "hung2", "hung3", "hung4")
		r.delayClaims()
		r.start()
		elapse(time.Second) // a new worker's first takeovers wait for the parked copies
		r.send("hung1")
		elapse(time.Second)
		r.send("hung2", "hung3", "hung4", "a", "b")
		elapse(3 * time.Second)
		r.wantEffects()
		elapse(12 * time.Second)
		r.wantEffects("a", "b")
	})
}

// After two crashes, an event runs alone too, but keeps other handlers out for at most 30s.
func TestHungIsolatedRunBeforeTheLastTryBlocksOthersBriefly(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.makeHandlerHang(true)
		r.simulateCrashes(2, "hung")
		r.send("hung")
		r.start()
		elapse(time.Second)
		r.send("b")
		elapse(31 * time.Second)
		r.wantEffects("b")
	})
}

// The first worker stops while "a" waits for its turn to run alone.
func TestInterruptedEventStillRunsAloneAfterARestart(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.deliveryLimit = 100
		r.simulateCrashes(2, "a")
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(5 * time.Second); return nil }
		r.send("busy")
		r.start()
		elapse(time.Second)
		r.send("a")
		if elapse(time.Second); r.stop() != nil {
			r.Fatal(r.stop())
		}
		r.wantEffects("busy")
		r.start()
		elapse(2 * time.Second)
		r.send("b")
		elapse(6 * time.Second)
		r.wantEffects("a", "busy")
	})
}

// An unfinished record outlasts the retention, so its event is still granted when a new one of that age would be refused.
func TestCrashLoopOfAnOldEventIsDetected(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		sent := time.Now()
		r.cfg.Time = func(*consumer.Message) (time.Time, error) { return sent, nil }
		r.server.Consumer("orders", warifutest.Policy{Window: time.Hour, Retention: 2 * time.Hour})
		for range 3 {
			elapse(50 * time.Minute)
			r.simulateCrashes(1, "a")
		}
		r.send("a")
		r.runFor(time.Minute)
		r.wantParkedForCrashes(1)
	})
}

// The first run has failed with a report. The retries kill their workers.
func TestCrashesInRetriesAreDetected(t *testing.T) {
	for name, err := range map[string]error{"no effect": warifu.Retryable(errHandler), "unknown outcome": errHandler} {
		t.Run(name, func(t *testing.T) {
			runWithEachHandler(t, func(r *loopTest) {
				r.cfg.RetryPeriod, r.cfg.RetryDelay, r.broker.deliveryLimit = 10*time.Minute, 10*time.Second, 100
				r.failHandlerFor("", 2*time.Second, err)
				r.send("a")
				r.runFor(2 * time.Second)
				elapse(time.Minute)
				r.simulateCrashes(3, "a")
				r.runFor(time.Minute)
				r.wantParkedForCrashes(1)
			})
		})
	}
}

func TestFailureResetsTheCrashes(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
		r.cfg.RetryDelay, r.broker.deliveryLimit = 10*time.Second, 100
		r.simulateCrashes(2, "a")
		r.failHandlerFor("", 3*time.Second, warifu.Retryable(errHandler))
		r.send("a")
		r.runFor(3 * time.Second)
		elapse(time.Minute)
		r.simulateCrashes(2, "a")
		r.runFor(time.Minute)
		r.wantEffects("a")
	})
}
