package consumer_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// After three crashes, the loop parks a message (copies it to a retry queue). One retry period after the crash, the event
// gets a last try, alone. A crash in that try dead-letters all of its messages.

func (r *loopTest) wantParkedForCrashes(n int) {
	r.Helper()
	if r.wantEffects(); r.countLogLines("message parked", "reason=CRASHED") != n {
		r.Fatalf("log = %q, want %d messages parked as CRASHED", r.logLines, n)
	}
}

// parkForLastTry leaves copies of "a" that are due for its last try. No worker is running.
func (r *loopTest) parkForLastTry(copies int) {
	r.Helper()
	r.cfg.RetryPeriod = 2 * time.Minute
	r.simulateCrashes(3, "a")
	r.sendRedelivered(slices.Repeat([]string{"a"}, copies)...)
	r.runFor(10 * time.Second)
	r.wantParkedForCrashes(copies)
	elapse(2 * time.Minute)
}

// sendRedelivered sends messages that have been delivered once. The broker redelivers them after each release.
func (r *loopTest) sendRedelivered(ids ...string) {
	r.broker.deliveryLimit = 100
	for _, id := range ids {
		r.broker.source <- consumer.Message{Topic: "orders", ID: id, Raw: 1}
	}
}

// sendUnparkable sends a message whose copy can hold a reason, but not a schedule.
func (r *loopTest) sendUnparkable() {
	r.cfg.RetryPeriod, r.broker.headerBytesMax, r.broker.settings.Topic = 10*time.Minute, 25, "orders"
	r.sendRedelivered("a")
}

func TestLastTryComesOnePeriodAfterTheThirdCrash(t *testing.T) {
	for name, send := range map[string]func(*loopTest){
		"parked":            func(r *loopTest) { r.sendRedelivered("a") },
		"duplicates":        func(r *loopTest) { r.sendRedelivered("a", "a", "a") },
		"too large to park": (*loopTest).sendUnparkable,
	} {
		t.Run(name, func(t *testing.T) {
			runWithEachHandler(t, func(r *loopTest) {
				r.server.Clock.Advance(24 * time.Hour) // the store's clock must not matter
				r.cfg.RetryPeriod, r.cfg.Concurrency = 10*time.Minute, 2
				r.simulateCrashes(3, "a")
				send(r)
				r.send("b")
				for range 3 { // restarts do not move the time
					r.runFor(3 * time.Minute)
				}
				r.wantEffects("b")
				r.runFor(2 * time.Minute)
				r.wantEffects("a", "b")
				r.wantDeadLetterCount(0)
			})
		})
	}
}

func TestThirdCrashCostsOneClaimAndTakesNoGrant(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.simulateCrashes(3, "a")
		r.start()
		elapse(2 * time.Minute) // the parked copies have been read
		before := r.server.Requests()
		r.send("a")
		elapse(10 * time.Second)
		r.wantParkedForCrashes(1)
		if calls, record := r.server.Requests()-before, r.server.Lookup("orders", "a"); calls != 1 || record.Attempt != 3 {
			r.Errorf("%d calls, record %+v; want 1 call and no fourth attempt", calls, record)
		}
	})
}

func TestCrashInTheLastTryDeadLettersAllCopiesAndAReplayRunsOne(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
		r.broker.settings.Replay = true
		r.parkForLastTry(3)
		r.simulateCrashes(1, "a")
		r.runFor(time.Minute)
		r.wantEffects()
		if r.wantDeadLetterCount(3); r.countLogLines("runs alone") > 0 {
			r.Error("a copy stopped other handlers for another last try")
		}
		r.wantReplay(consumer.ReplayOptions{Reasons: []consumer.Reason{consumer.ReasonCrashed}}, consumer.ReplayResult{Replayed: 3})
		r.wantEffects("a")
	})
}

func TestCrashInTheLastTryDeadLettersARedelivery(t *testing.T) {
	for name, send := range map[string]func(*loopTest){
		"counted":           func(r *loopTest) { r.sendRedelivered("a") },
		"not counted":       func(r *loopTest) { r.send("a") },
		"too large to park": (*loopTest).sendUnparkable,
	} {
		t.Run(name, func(t *testing.T) {
			runWithEachHandler(t, func(r *loopTest) {
				r.simulateCrashes(4, "a")
				send(r)
				r.runFor(time.Minute)
				r.wantEffects()
				r.wantAllAckedWithDeadLetters(consumer.ReasonCrashed)
			})
		})
	}
}

// Each restart takes longer than the retry period, so every redelivery looks like a message that was sent again.
func TestCrashLoopEndsAlthoughRestartsOutlastThePeriod(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
		r.cfg.RetryPeriod = time.Minute
		r.simulateCrashes(7, "a")
		elapse(5 * time.Minute)
		r.send("a")
		r.runFor(10 * time.Second)
		r.wantEffects()
		r.wantAllAckedWithDeadLetters(consumer.ReasonCrashed)
	})
}

// An operator has fixed the handler, and publishes the message again.
func TestDeadLetterThatIsSentAgainRuns(t *testing.T) {
	for name, c := range map[string]struct {
		crashes, count int // count is 0 if the broker does not count deliveries
		after          time.Duration
	}{
		"crashed":              {crashes: 4, count: 1},
		"crashed, not counted": {crashes: 4, after: 2 * time.Minute},
		"failed":               {count: 1},
		"failed, not counted":  {},
	} {
		t.Run(name, func(t *testing.T) {
			runWithEachHandler(t, func(r *loopTest) {
				r.cfg.RetryPeriod, r.broker.firstCount = 2*time.Minute, min(c.crashes, 2)
				r.simulateCrashes(c.crashes, "a")
				r.failHandlerFor("", 5*time.Second, consumer.Permanent(errHandler))
				r.send("a")
				r.runFor(10 * time.Second)
				r.wantDeadLetterCount(1)
				elapse(c.after)
				r.broker.firstCount = c.count
				r.send("a")
				r.runFor(10 * time.Second)
				r.wantEffects("a")
			})
		})
	}
}

// All duplicates see that the event is given up before the first has run. What they have seen must not cover that run's failure too.
func TestDuplicatesThatAreSentAgainShareOneRun(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		var runs atomic.Int32
		r.beforeEffect = func(context.Context, *consumer.Message) error {
			runs.Add(1)
			time.Sleep(time.Second)
			return consumer.Permanent(errHandler)
		}
		r.cfg.Handler = consumer.Service(r.client, r.handle, warifu.WithWait(10*time.Second)) // each claim outlasts that run
		r.delayClaims()
		r.send("a")
		r.start()
		elapse(time.Minute)
		r.send("a", "a", "a", "a")
		elapse(time.Minute)
		r.wantDeadLetterCount(5)
		if got := runs.Load(); got != 2 {
			r.Errorf("%d runs, want the first and one more", got)
		}
	})
}

// Without a delivery count, only its header tells the dead letter from a redelivery of what has killed the worker.
func TestDeadLetterThatIsMovedToTheSourceRunsAtOnce(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
		r.broker.firstCount = 0
		r.simulateCrashes(4, "a")
		r.send("a")
		r.runFor(10 * time.Second)
		r.wantDeadLetterCount(1)
		r.broker.source <- r.broker.dead[0]
		r.runFor(10 * time.Second)
		r.wantEffects("a")
	})
}

func TestReplaySkipsADeadLetterThatCrashedThePreviousReplay(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
		r.broker.settings.Replay = true
		r.parkForLastTry(1)
		r.simulateCrashes(1, "a")
		r.runFor(time.Minute)
		r.broker.dead = append(r.broker.dead, consumer.Message{ID: "b"})
		if err := r.crashIn("a", true); err != nil {
			r.Fatal(err)
		}
		elapse(31 * time.Second) // the lease expires
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 1, Failed: 1})
		r.wantEffects("b")
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 1})
		r.wantEffects("a", "b")
	})
}

func TestLastTryComesAtOnceWithoutARetryPeriod(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
		r.simulateCrashes(3, "a")
		r.sendUnparkable()
		r.cfg.RetryPeriod, r.cfg.MaxAttempts = 0, 5
		r.runFor(time.Minute)
		r.wantEffects("a")
	})
}

// Each worker loses Warifu during its last try, and stops before the outage ends.
func TestDeploysDuringOutagesAreNotCrashesOfTheLastTry(t *testing.T) {
	for name, c := range map[string]struct {
		leaseLost bool // the handler runs until the outage has ended its lease
		copies    int
	}{"finished": {false, 1}, "cancelled": {true, 1}, "cancelled, with a duplicate": {true, 2}} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.useNewServer(closeMayFail{r.T})
				r.parkForLastTry(c.copies)
				outages := make(chan *warifutest.Fault, 1)
				r.beforeEffect = func(ctx context.Context, _ *consumer.Message) error {
					if outages <- r.server.StoreOutage(); c.leaseLost {
						<-ctx.Done()
					}
					return ctx.Err()
				}
				for range c.copies {
					client := r.server.Client()
					r.cfg.Handler = consumer.Service(client, r.handle)
					r.start()
					outage := await(r, outages)
					if elapse(time.Minute); r.stop() != nil {
						r.Fatal(r.stop())
					}
					_ = client.Close() // fails, because the outage left calls unsent
					outage.End()
				}
				r.beforeEffect, r.cfg.Handler = nil, consumer.Service(r.client, r.handle)
				r.runFor(5 * time.Minute)
				r.wantEffects("a")
				r.wantDeadLetterCount(0)
			})
		})
	}
}

// await fails the test if nothing arrives within ten minutes.
func await[T any](r *loopTest, c <-chan T) (value T) {
	r.Helper()
	select {
	case value = <-c:
	case <-time.After(10 * time.Minute):
		r.Fatalf("no %T has arrived; log %q", value, r.logLines)
	}
	return value
}

func TestLastTryThatOutlastsItsLeaseIsNoCrash(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.parkForLastTry(2)
		duplicate := await(r, r.broker.parking)
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(50 * time.Second); return nil }
		r.start()
		elapse(35 * time.Second)
		r.server.Clock.Advance(time.Minute) // a clock step expires the lease while the handler runs
		r.broker.parking <- duplicate
		elapse(2 * time.Minute)
		r.wantEffects("a")
		r.wantDeadLetterCount(0)
	})
}

// Another handler's crash would count against the last try.
func TestSlowLastTryRunsAloneThroughout(t *testing.T) {
	for name, crashes := range map[string]int{"ordinary": 0, "interrupted once": 1, "interrupted twice": 2} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				var running atomic.Int32
				r.beforeEffect = func(_ context.Context, m *consumer.Message) error {
					defer running.Add(-1)
					before := running.Add(1)
					if time.Sleep(2 * time.Minute); m.ID == "a" && (before != 1 || running.Load() != 1) {
						r.Errorf("%d handlers ran at the start of the last try and %d at its end, want 1", before, running.Load())
					}
					return nil
				}
				// One other event is running when the last try is due, and one arrives during the last try.
				r.parkForLastTry(1)
				lastTry := await(r, r.broker.parking)
				r.simulateCrashes(crashes, "early", "late")
				r.send("early")
				r.start()
				elapse(10 * time.Second)
				r.broker.parking <- lastTry
				elapse(130 * time.Second)
				r.send("late")
				elapse(5 * time.Minute)
				r.wantEffects("a", "early", "late")
			})
		})
	}
}

func TestHungLastTryBlocksOthersOnlyForTheStallTimeout(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.StallTimeout = time.Minute
		r.beforeEffect = func(ctx context.Context, m *consumer.Message) error {
			if m.ID == "a" {
				<-ctx.Done()
			}
			return warifu.Retryable(ctx.Err())
		}
		r.parkForLastTry(1)
		r.start()
		elapse(5 * time.Second)
		r.send("b")
		elapse(50 * time.Second)
		r.wantEffects()
		elapse(10 * time.Second)
		r.wantEffects("b")
	})
}
