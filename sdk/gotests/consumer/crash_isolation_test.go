package consumer_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// An expired lease may mean that the event crashed its worker, so the event next runs alone, in
// isolation. While it does, the loop claims a second event, its crash marker. If that lease expires
// too, the event is the cause. After three crashes, the loop parks the message (copies it to a retry
// queue), and gives it a last try after the retry period. A crash in the last try dead-letters it.
//
// Crash records are events that store each stage, under the marker's ID plus "/parked" or "/tried".
// "/tried1fx0" is the last try of the copy with root 1f. A replay runs the dead letters again.

// simulateCrashes leaves the events as a worker does that dies while it handles them.
func (r *loopTest) simulateCrashes(times int, ids ...string) {
	r.Helper()
	for n := range times {
		for _, id := range ids {
			r.claimElsewhere(id)
			if n >= 2 { // it ran alone
				r.claimElsewhere(fmt.Sprintf("warifu/crash/%x", sha256.Sum256([]byte(id))))
			}
		}
		elapse(31 * time.Second) // the leases of 30s expire
	}
}

// crashInLastTry leaves event "a" in the state that follows a crash in its last try.
func (r *loopTest) crashInLastTry() {
	r.recordCompleted(crashMarkerOfA + "/tried")
	r.simulateCrashes(4, "a")
}

// delayClaims lets every waiting message send its claim before the first one is granted. With instant
// claims, the scheduler decides which messages wait behind the first isolation.
func (r *loopTest) delayClaims() {
	r.server.Slow(0, time.Millisecond, warifutest.CallClaim)
}

func TestInterruptedEventsRunAlone(t *testing.T) {
	for name, crashes := range map[string]int{"once": 1, "twice": 2, "parked": 4} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				var running atomic.Int32
				r.cfg.RetryPeriod = time.Second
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
				elapse(15 * time.Second)
				r.wantEffects(append(numberedIDs("s", 8), numberedIDs("z", 50)...)...)
				if got := r.consumer.Stats().Parked; (got == 8) != (crashes == 4) {
					r.Errorf("parked = %d, want 8 only after four crashes", got)
				}
			})
		})
	}
}

func TestCrashAfterParkingEndsInADeadLetter(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.settings.Replay = true
		r.crashInLastTry()
		r.broker.parking <- consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonCrashed)}}
		r.start()
		elapse(2 * time.Second)
		r.wantEffects()
		r.wantAllAckedWithDeadLetters(consumer.ReasonCrashed)
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 1})
	})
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

func TestReplaySkipsADeadLetterThatCrashedAnEarlierReplay(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.settings.Replay, r.broker.dead = true, []consumer.Message{{ID: "a"}, {ID: "b"}}
		// "a" has crashed three workers, the last time in a replay. It is dead-lettered again, and "b" runs.
		r.simulateCrashes(2, "a")
		r.simulateCrashes(1, "a", crashMarkerOfA+"/replay")
		r.start()
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 1, Failed: 1})
		r.wantAllAckedWithDeadLetters(consumer.ReasonCrashed)
	})
}

// If a replay used the workers' marker and crashed, a worker would dead-letter the same message without
// a run when it is published again.
func TestReplayHasItsOwnMarker(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		var workers, replays warifu.State
		r.beforeEffect = func(context.Context, *consumer.Message) error {
			workers, replays = r.server.Lookup("orders", crashMarkerOfA).State, r.server.Lookup("orders", crashMarkerOfA+"/replay").State
			return nil
		}
		r.broker.settings.Replay, r.broker.dead = true, []consumer.Message{parkedCrashCopy("1f")}
		r.start()
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 1})
		if workers != warifu.StateAbsent || replays != warifu.StateInProgress {
			r.Errorf("the workers' marker is %v and the replay's %v, want absent and in progress", workers, replays)
		}
	})
}

// "b" may crash the worker, so it waits a second for the broker to finish parking "a".
func TestParkingSettlesBeforeTheNextIsolatedRun(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.MaxAttempts = 5
		r.simulateCrashes(3, "a")
		r.simulateCrashes(2, "b")
		r.delayClaims()
		r.start()
		elapse(time.Second)
		r.sendKeyed("k", "a", "b")
		elapse(900 * time.Millisecond)
		r.wantEffects()
		elapse(time.Second)
		r.wantEffects("a", "b")
	})
}

func TestCrashInTheLastTryAlsoDeadLettersDuplicates(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.RetryPeriod = 30 * time.Second
		r.recordCompleted(crashMarkerOfA + "/tried1fx0")
		r.simulateCrashes(4, "a")
		r.start()
		r.broker.parking <- parkedCrashCopy("1f") // it caused the last crash
		elapse(5 * time.Second)
		r.broker.parking <- parkedCrashCopy("2e")
		elapse(time.Minute)
		r.wantEffects()
		r.wantAllAckedWithDeadLetters(consumer.ReasonCrashed, consumer.ReasonCrashed)
		if r.server.Lookup("orders", crashMarkerOfA+"/tried2ex0").State != warifu.StateAbsent {
			r.Error("the duplicate stopped other handlers for a last try")
		}
	})
}

// parkedCrashCopy returns a copy of event "a" that was parked after crashes. Copies with different
// roots come from different deliveries.
func parkedCrashCopy(root string) consumer.Message {
	return consumer.Message{ID: "a", Headers: map[string]string{
		consumer.HeaderReason: string(consumer.ReasonCrashed), consumer.HeaderIdentity: "id=a&copy=" + root + ".1&due=",
	}}
}

// The worker that ran another copy's last try may have stopped in an outage, without releasing the marker.
func TestDuplicateGetsItsOwnLastTry(t *testing.T) {
	for name, send := range map[string]func(*loopTest){
		"parked": func(r *loopTest) { r.broker.parking <- parkedCrashCopy("2e") },
		"new":    func(r *loopTest) { r.send("a") },
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.RetryPeriod = 30 * time.Second
				r.recordCompleted(crashMarkerOfA + "/tried1fx0")
				r.crashInLastTry()
				send(r)
				r.start()
				elapse(2 * time.Minute)
				r.wantEffects("a")
				r.wantDeadLetterCount(0)
			})
		})
	}
}

// Four interrupted events hang. Together they must delay "a" and the new event "b" by less than 15s.
func TestHungHandlersDoNotProlongIsolation(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.makeHandlerHang(false)
		r.simulateCrashes(1, "a", "hung1", "hung2", "hung3", "hung4")
		r.delayClaims()
		r.send("hung", "hung1", "hung2", "hung3", "hung4", "a")
		r.start()
		elapse(time.Second)
		r.send("b")
		elapse(15 * time.Second)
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

// Under Hold, an expired lease puts its event in doubt, and allows no takeover. A record keeps the
// policy of its first claim, so here only the marker is claimed under Hold.
func TestCrashLoopIsDetectedAfterASwitchToHold(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.simulateCrashes(2, "a")
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.simulateCrashes(1, "a", fmt.Sprintf("warifu/crash/%x", sha256.Sum256([]byte("a"))))
		r.send("a")
		r.start()
		elapse(time.Minute)
		r.wantEffects()
		if r.countLogLines("message parked", "reason=CRASHED") != 1 {
			r.Errorf("log = %q, want the message parked once as CRASHED", r.logLines)
		}
	})
}

func TestMarkerThatExpiredBeforeParkingIsNoFurtherCrash(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.RetryPeriod = 2 * time.Minute
		r.simulateCrashes(3, "a")
		r.send("a")
		r.start()
		elapse(10 * time.Second)
		r.claimElsewhere(fmt.Sprintf("warifu/crash/%x", sha256.Sum256([]byte("a")))) // as if its release was lost
		elapse(2 * time.Minute)
		r.wantEffects("a")
	})
}

func TestDuplicateOfACrashedLastTryDoesNotRunOnAnotherWorker(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.crashInLastTry()
		for range 2 {
			r.broker.parking <- consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonCrashed)}}
			r.start()
			if elapse(10 * time.Second); r.stop() != nil {
				r.Fatal(r.stop())
			}
		}
		r.wantEffects()
		r.wantDeadLetterCount(2)
	})
}

func TestDuplicateOfAnEventAwaitingItsLastTryWaitsToo(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.simulateCrashes(3, "a")
		r.send("a")
		for range 2 {
			r.start()
			if elapse(10 * time.Second); r.stop() != nil {
				r.Fatal(r.stop())
			}
			r.broker.parking <- consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonDeliveryLimit)}}
		}
		r.wantEffects()
		if n := r.countLogLines("reason=CRASHED"); n != 1 || r.broker.state().acked != 2 {
			r.Errorf("broker %+v, log %q; want one CRASHED line and 2 acknowledgements", r.broker.state(), r.logLines)
		}
	})
}

func TestCrashRecordStopsBlockingAfterTheRetryPeriod(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Clock.Advance(24 * time.Hour) // the store's clock must not matter
		r.cfg.RetryPeriod = 2 * time.Minute
		r.simulateCrashes(3, "a")
		r.send("a")
		r.start()
		if elapse(10 * time.Second); r.stop() != nil {
			r.Fatal(r.stop())
		}
		elapse(2 * time.Minute)
		r.broker.parking <- consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonDeliveryLimit)}}
		r.start()
		elapse(10 * time.Second)
		r.wantEffects("a")
	})
}

func TestCrashMarkersNeverGoIntoDoubtUnderHold(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.simulateCrashes(1, "a", crashMarkerOfA, crashMarkerOfA+"/parked")
		for id, want := range map[string]warifu.Decision{"a": warifu.InDoubt, crashMarkerOfA: warifu.Granted, crashMarkerOfA + "/parked": warifu.Granted} {
			c, err := r.client.Claim(r.Context(), warifu.Event{Consumer: "orders", ID: id, Digests: []warifu.Digest{digest.Raw(nil)}})
			if err != nil || c.Decision != want {
				r.Errorf("%s: Claim = %v, %v; want %v", id, c.Decision, err, want)
			}
		}
	})
}

// An unfinished record outlasts the retention. So its event is still granted when a new event of that
// age, such as its crash marker, would be refused as too old.
func TestCrashLoopOfAnOldEventIsDetected(t *testing.T) {
	t.Run("the worker's clock is behind", func(t *testing.T) { testOldCrashLoop(t, false, 24*time.Hour) })
	t.Run("a time is required", func(t *testing.T) { testOldCrashLoop(t, true, 0) })
}

func testOldCrashLoop(t *testing.T, timeRequired bool, clockLag time.Duration) {
	t.Helper()
	runLoopTest(t, func(r *loopTest) {
		r.server.Clock.Advance(clockLag)
		sent := time.Now().Add(clockLag)
		marker := fmt.Sprintf("warifu/crash/%x", sha256.Sum256([]byte("a")))
		r.cfg.Time = func(*consumer.Message) (time.Time, error) { return sent, nil }
		r.server.Consumer("orders", warifutest.Policy{Window: time.Hour, Retention: 2 * time.Hour})
		// Five crashes take 2.5 hours, which is beyond the retention.
		for range 5 {
			r.claimElsewhere("a")
			elapse(30 * time.Minute)
		}
		r.server.Consumer("orders", warifutest.Policy{Window: time.Hour, Retention: 2 * time.Hour, EventTimeRequired: timeRequired})
		// The isolated run must get its marker.
		var marked atomic.Bool
		r.beforeEffect = func(context.Context, *consumer.Message) error {
			marked.Store(r.server.Lookup("orders", marker).State == warifu.StateInProgress)
			return warifu.Retryable(errHandler)
		}
		r.start()
		elapse(time.Second)
		r.send("a")
		if elapse(500 * time.Millisecond); r.stop() != nil || !marked.Load() {
			r.Fatal("the isolated run had no marker")
		}
		// Another crash leaves both leases to expire, so the next worker must park the message.
		for _, id := range []string{"a", marker} {
			e := warifu.Event{Consumer: "orders", ID: id, Digests: []warifu.Digest{digest.Raw(nil)}, Time: time.Now()}
			if c, err := r.client.Claim(r.Context(), e); err != nil || c.Decision != warifu.Granted {
				r.Fatalf("Claim = %v, %v; want Granted", c.Decision, err)
			}
		}
		elapse(31 * time.Second)
		r.send("a")
		r.start()
		elapse(10 * time.Second)
		if got := r.server.Lookup("orders", marker+"/parked").State; got != warifu.StateCompleted {
			r.Errorf("the crash record is %v, want it completed", got)
		}
	})
}

func TestDeployDuringAnOutageIsNotACrashOfTheLastTry(t *testing.T) {
	for name, c := range map[string]struct {
		leaseLost bool          // the handler runs until the outage has ended its lease
		period    time.Duration // the retry period
	}{"finished": {false, time.Minute}, "cancelled": {true, time.Minute}, "cancelled, without a period": {true, 0}} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.useNewServer(closeMayFail{r.T})
				outages := make(chan *warifutest.Fault, 1)
				r.broker.deliveryLimit, r.cfg.RetryPeriod, r.cfg.MaxAttempts = 100, c.period, 5
				first := r.server.Client()
				r.cfg.Handler = consumer.Service(first, r.handle)
				r.beforeEffect = func(ctx context.Context, _ *consumer.Message) error {
					if outages <- r.server.StoreOutage(); c.leaseLost {
						<-ctx.Done()
					}
					return ctx.Err()
				}
				r.simulateCrashes(3, "a")
				r.send("a")
				r.start()
				outage := <-outages
				if elapse(time.Minute); r.stop() != nil {
					r.Fatal(r.stop())
				}
				_ = first.Close() // fails, because the outage left calls unsent
				outage.End()
				r.beforeEffect, r.cfg.Handler = nil, consumer.Service(r.client, r.handle)
				r.start()
				elapse(5 * time.Minute)
				if s := r.broker.state(); len(s.dead) > 0 || r.server.Lookup("orders", "a").State != warifu.StateCompleted {
					r.Errorf("%d dead letters, log %q; want none and the event completed", len(s.dead), r.logLines)
				}
			})
		})
	}
}

func TestCrashOfADuplicateDoesNotUseUpTheLastTry(t *testing.T) {
	for name, detected := range map[string]bool{"the copy finds the marker": false, "the duplicate finds it": true} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.simulateCrashes(4, "a")
				r.start()
				if detected {
					r.send("a")
					elapse(10 * time.Second)
				}
				r.broker.parking <- consumer.Message{ID: "a", Headers: map[string]string{
					consumer.HeaderReason: string(consumer.ReasonCrashed), consumer.HeaderRetryAt: "1",
				}}
				elapse(10 * time.Second)
				r.wantEffects("a")
				r.wantDeadLetterCount(0)
			})
		})
	}
}

func TestLastTryWaitsUntilItCanBeRecorded(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.simulateCrashes(3, "a")
		r.claimElsewhere(crashMarkerOfA + "/tried") // the server refuses the worker's claim until this lease ends
		r.broker.parking <- consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonCrashed)}}
		r.start()
		elapse(25 * time.Second)
		r.wantEffects()
		elapse(30 * time.Second)
		r.wantEffects("a")
	})
}

func TestRedeliveryOfAnEventParkedForCrashesIsParkedToo(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.simulateCrashes(3, "a")
		for range 2 {
			r.send("a")
			r.runFor(10 * time.Second)
		}
		r.wantEffects()
		if n := r.countLogLines("message parked", "reason=CRASHED"); n != 2 {
			r.Errorf("log = %q, want the message parked twice as CRASHED", r.logLines)
		}
	})
}

func TestLastTryDoesNotRunUnprotected(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{FailOpen: true})
		r.start()
		elapse(time.Second)
		outage := r.server.StoreOutage()
		r.broker.parking <- consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonCrashed)}}
		elapse(time.Minute)
		r.send("b")
		elapse(time.Minute)
		r.wantEffects("b")
		outage.End()
		elapse(time.Minute)
		r.wantEffects("a", "b")
	})
}
