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

// loseLeaseInOutage makes the next handler run start an outage, and wait until that ends its lease.
func (r *rig) loseLeaseInOutage() <-chan *warifutest.Fault {
	outages := make(chan *warifutest.Fault, 1)
	var started atomic.Bool
	r.before = func(ctx context.Context, _ *consumer.Message) error {
		if !started.Swap(true) {
			outages <- r.server.StoreOutage()
			<-ctx.Done()
		}
		return ctx.Err()
	}
	return outages
}

func TestDeploysDuringOutagesDoNotConvictDuplicates(t *testing.T) {
	run(t, func(r *rig) {
		r.connect(closeMayFail{r.T})
		r.broker.limit, r.cfg.RetryPeriod = 100, time.Minute
		r.crash(3, "a")
		held := []consumer.Message{suspectCopy("1f"), suspectCopy("2e")}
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
			_ = client.Close() // it reports what the outage kept it from sending
			outage.End()
			held = append(held[1:], <-r.broker.parking)
		}
		r.before, r.cfg.Handler = nil, consumer.Service(r.client, r.handle)
		r.broker.parking <- held[0]
		r.start()
		elapse(5 * time.Minute)
		r.wantEffects("a")
		r.wantDeadLetters(0)
	})
}

func TestOwnLostReleaseDoesNotConvictASuspect(t *testing.T) {
	run(t, func(r *rig) {
		r.connect(closeMayFail{r.T})
		r.cfg.Handler = consumer.Service(r.server.Client(), r.handle) // the outage must not open the breaker of r.client
		outages := r.loseLeaseInOutage()
		r.crash(3, "a")
		r.broker.parking <- suspectCopy("1f")
		r.start()
		outage := <-outages
		elapse(time.Minute)
		outage.End()
		r.claimElsewhere(markerOfA) // as if the release did not arrive
		elapse(5 * time.Minute)
		r.wantEffects("a")
		r.wantDeadLetters(0)
	})
}

func TestDeployBeforeTheLastTryRunsDoesNotConvictASuspect(t *testing.T) {
	run(t, func(r *rig) {
		tried := markerOfA + "/tried1fx0"
		r.broker.limit = 100
		r.crash(3, "a")
		r.claimElsewhere(tried) // the worker gets no confirmation of its verdict
		r.broker.parking <- suspectCopy("1f")
		r.runFor(10 * time.Second)
		r.wantEffects()
		r.crash(1, "a", markerOfA) // as if its releases were lost
		r.record(tried)
		r.runFor(time.Minute)
		r.wantEffects("a")
	})
}

// A neighbour's crash would count against the last try.
func TestSlowLastTryHasNoNeighbour(t *testing.T) {
	for name, crashes := range map[string]int{"ordinary": 0, "interrupted once": 1, "interrupted twice": 2} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				var running atomic.Int32
				r.before = func(_ context.Context, m *consumer.Message) error {
					defer running.Add(-1)
					before := running.Add(1)
					if time.Sleep(2 * time.Minute); m.ID == "a" && (before != 1 || running.Load() != 1) {
						r.Errorf("the last try ran among %d and %d handlers", before, running.Load())
					}
					return nil
				}
				r.crash(3, "a")
				r.crash(crashes, "early", "late")
				r.send("early")
				r.start()
				elapse(10 * time.Second)
				r.broker.parking <- suspectCopy("1f")
				elapse(130 * time.Second)
				r.send("late")
				elapse(5 * time.Minute)
				r.wantEffects("a", "early", "late")
			})
		})
	}
}

func TestHungLastTryBlocksOthersOnlyForTheStallTimeout(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.StallTimeout = time.Minute
		r.before = func(ctx context.Context, m *consumer.Message) error {
			if m.ID == "a" {
				<-ctx.Done()
			}
			return warifu.Retryable(ctx.Err())
		}
		r.broker.parking <- suspectCopy("1f")
		r.start()
		elapse(5 * time.Second)
		r.send("b")
		elapse(50 * time.Second)
		r.wantEffects()
		elapse(10 * time.Second)
		r.wantEffects("b")
	})
}

func TestHungSuspectBlocksOthersBrieflyBeforeItsLastTry(t *testing.T) {
	run(t, func(r *rig) {
		r.hanging(true)
		r.crash(2, "hung")
		r.send("hung")
		r.start()
		elapse(time.Second)
		r.send("b")
		elapse(31 * time.Second)
		r.wantEffects("b")
	})
}

func TestDeadLetterThatIsPublishedAgainRuns(t *testing.T) {
	run(t, func(r *rig) {
		r.crashInLastTry()
		r.broker.parking <- consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonCrashed)}}
		r.start()
		elapse(10 * time.Second)
		r.wantDead(consumer.ReasonCrashed)
		r.send("a")
		elapse(10 * time.Second)
		r.wantEffects("a")
	})
}
