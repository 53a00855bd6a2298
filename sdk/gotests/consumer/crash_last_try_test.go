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

// A message that has crashed workers three times is parked (copied to a retry queue), and gets one last
// try, alone. For it, the loop claims a second event, the crash marker, and completes a third, the crash
// record "/tried". If the marker's lease then expires, the loop infers a crash and dead-letters the
// message. Most of these tests expire it for other reasons. parkedCrashCopy returns a copy of "a" that
// is due for its last try, and its argument tells the copies of different deliveries apart.

// loseLeaseInOutage makes the next handler run start an outage, and wait until that ends its lease.
func (r *loopTest) loseLeaseInOutage() <-chan *warifutest.Fault {
	outages := make(chan *warifutest.Fault, 1)
	var started atomic.Bool
	r.beforeEffect = func(ctx context.Context, _ *consumer.Message) error {
		if !started.Swap(true) {
			outages <- r.server.StoreOutage()
			<-ctx.Done()
		}
		return ctx.Err()
	}
	return outages
}

func TestDeploysDuringOutagesAreNotCrashesOfDuplicates(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.broker.deliveryLimit, r.cfg.RetryPeriod = 100, time.Minute
		r.simulateCrashes(3, "a")
		held := []consumer.Message{parkedCrashCopy("1f"), parkedCrashCopy("2e")}
		for range 2 { // each copy gets a last try in turn
			client := r.server.Client()
			r.cfg.Handler = consumer.Service(client, r.handle)
			outages := r.loseLeaseInOutage()
			r.broker.parking <- held[0]
			r.start()
			outage := <-outages
			if elapse(time.Minute); r.stop() != nil {
				r.Fatal(r.stop())
			}
			_ = client.Close() // fails, because the outage left calls unsent
			outage.End()
			held = append(held[1:], <-r.broker.parking)
		}
		r.beforeEffect, r.cfg.Handler = nil, consumer.Service(r.client, r.handle)
		r.broker.parking <- held[0]
		r.start()
		elapse(5 * time.Minute)
		r.wantEffects("a")
		r.wantDeadLetterCount(0)
	})
}

func TestWorkersOwnLostMarkerReleaseIsNotACrash(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useNewServer(closeMayFail{r.T})
		r.cfg.Handler = consumer.Service(r.server.Client(), r.handle) // the outage must not open the breaker of r.client
		outages := r.loseLeaseInOutage()
		r.simulateCrashes(3, "a")
		r.broker.parking <- parkedCrashCopy("1f")
		r.start()
		outage := <-outages
		elapse(time.Minute)
		outage.End()
		r.claimElsewhere(crashMarkerOfA) // as if the release did not arrive
		elapse(5 * time.Minute)
		r.wantEffects("a")
		r.wantDeadLetterCount(0)
	})
}

func TestDeployBeforeTheLastTryRunsIsNotACrash(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		tried := crashMarkerOfA + "/tried1fx0" // the crash record of the copy "1f"
		r.broker.deliveryLimit = 100
		r.simulateCrashes(3, "a")
		r.claimElsewhere(tried) // the worker gets no confirmation of its crash record
		r.broker.parking <- parkedCrashCopy("1f")
		r.runFor(10 * time.Second)
		r.wantEffects()
		r.simulateCrashes(1, "a", crashMarkerOfA) // as if its releases were lost
		r.recordCompleted(tried)
		r.runFor(time.Minute)
		r.wantEffects("a")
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
				r.simulateCrashes(3, "a")
				r.simulateCrashes(crashes, "early", "late")
				r.send("early")
				r.start()
				elapse(10 * time.Second)
				r.broker.parking <- parkedCrashCopy("1f")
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
		r.broker.parking <- parkedCrashCopy("1f")
		r.start()
		elapse(5 * time.Second)
		r.send("b")
		elapse(50 * time.Second)
		r.wantEffects()
		elapse(10 * time.Second)
		r.wantEffects("b")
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

func TestDeadLetterThatIsPublishedAgainRuns(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.crashInLastTry()
		r.broker.parking <- consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonCrashed)}}
		r.start()
		elapse(10 * time.Second)
		r.wantAllAckedWithDeadLetters(consumer.ReasonCrashed)
		r.send("a")
		elapse(10 * time.Second)
		r.wantEffects("a")
	})
}
