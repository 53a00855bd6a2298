package consumer_test

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// With SingleActive, only the worker that holds a lease of 10s in Warifu fetches messages. The others
// stand by.

type electedWorker struct {
	*consumer.Consumer
	link *warifutest.Link
	stop func() error
}

// startElected starts a worker that competes for the lease, on its own link to the server.
func (r *loopTest) startElected() electedWorker {
	link := r.server.NewLink()
	client := link.Client()
	r.cfg.Handler, r.cfg.SingleActive = consumer.Service(client, r.handle), &consumer.SingleActive{Client: client}
	r.start()
	elapse(time.Second)
	return electedWorker{r.consumer, link, r.stop}
}

func (r *loopTest) wantStandby(w electedWorker, want bool) {
	r.Helper()
	if w.Stats().Standby != want || w.Health() != nil {
		r.Fatalf("standby = %t, health = %v; want %t and healthy; log %q", w.Stats().Standby, w.Health(), want, r.logLines)
	}
}

func TestStandbyTakesOverSoonAfterACleanStop(t *testing.T) {
	for name, policy := range map[string]warifutest.Policy{
		"default": {},
		"strict":  {Hold: true, AttemptsMax: 1, DigestRequired: true, EventTimeRequired: true, Lease: 3 * time.Second, LeaseMax: 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.server.Consumer("orders", policy)
				r.cfg.Time = func(*consumer.Message) (time.Time, error) { return time.Now(), nil }
				first, second := r.startElected(), r.startElected()
				r.send(numberedIDs("e", 20)...)
				elapse(6 * time.Minute)
				r.wantStandby(first, false)
				r.wantStandby(second, true)
				r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(20 * time.Second); return nil }
				r.send("slow")
				elapse(time.Second)
				if err := first.stop(); err != nil || second.Stats().Received > 0 {
					r.Fatalf("stop = %v and the standby has received %d messages, want nil and 0", err, second.Stats().Received)
				}
				elapse(time.Second)
				r.wantStandby(second, false)
			})
		})
	}
}

func TestWorkerThatLosesItsLeaseReturnsItsMessagesAndStandsBy(t *testing.T) {
	// With OrderPerConnection, the successor cannot take messages back. It waits for as long as the first
	// worker's shutdown can take, which is the map's value.
	for order, takeover := range map[consumer.Order]time.Duration{consumer.OrderPerWorker: 0, consumer.OrderPerConnection: 29 * time.Second} {
		t.Run(takeover.String(), func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.broker.settings.Order, r.broker.deliveryLimit = order, 100
				first, second := r.startElected(), r.startElected()
				cut := first.link.Unavailable(1 << 30)
				r.sendKeyed("k", "a", "b", "c")
				elapse(7*time.Second + takeover)
				r.wantStandby(second, true)
				elapse(5 * time.Second)
				cut.End()
				elapse(10 * time.Second)
				r.wantStandby(first, true)
				r.wantStandby(second, false)
				r.wantEffects("a", "b", "c")
				// The first worker releases the 3 messages, and the second acknowledges them.
				r.wantDeliveredAckedReleased(6, 3, 3)
			})
		})
	}
}

// The first worker loses its lease, and the second stops while it waits for the first to shut down. The
// third must not skip that wait.
func TestNewStandbyWaitsForThePredecessorToo(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		first, second := r.startElected(), r.startElected()
		first.link.Unavailable(1 << 30)
		if elapse(14 * time.Second); second.stop() != nil {
			r.Fatal(second.stop())
		}
		third := r.startElected()
		elapse(20 * time.Second)
		r.wantStandby(third, true)
		elapse(25 * time.Second)
		r.wantStandby(third, false)
	})
}

// The lease has a separate client here, so the worker keeps it while its claims fail.
func TestWorkerThatCannotWorkResignsOnce(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		link := r.server.NewLink()
		r.broker.deliveryLimit = 100
		r.cfg.Handler, r.cfg.SingleActive = consumer.Service(link.Client(), r.handle), &consumer.SingleActive{Client: r.client}
		r.start()
		elapse(time.Second)
		link.Unavailable(1<<30, warifutest.CallClaim)
		r.send("a")
		elapse(10 * time.Minute)
		// After 45s without a claim, the worker releases "a" and stands by. It is then elected again, and keeps it.
		r.wantDeliveredAckedReleased(2, 0, 1)
	})
}

func TestOnlyWorkerIsActiveAgainAfterAnOutage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		only := r.startElected()
		outage := r.server.StoreOutage()
		elapse(time.Minute)
		r.wantStandby(only, true)
		outage.End()
		r.send("a")
		elapse(10 * time.Second)
		r.wantEffects("a")
	})
}

// After an outage, a server keeps an expired lease for its holder, and a successor would wait for that holder's
// stop as well. The holder cannot claim here, so only its release can spare the standby these waits.
func TestWorkerReleasesItsExpiredLeaseAfterAnOutage(t *testing.T) {
	for name, awaitsPredecessor := range map[string]bool{"active": false, "awaiting its predecessor": true} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.broker.settings.Order = consumer.OrderPerConnection
				holder := r.startElected()
				if awaitsPredecessor {
					holder.link.Unavailable(1 << 30)
					holder = r.startElected()
					elapse(12 * time.Second)
				}
				standby := r.startElected()
				holderCut, standbyCut := holder.link.Unavailable(1<<30), standby.link.Unavailable(1<<30)
				elapse(50 * time.Second)
				holderCut.End()
				holder.link.Unavailable(1<<30, warifutest.CallClaim)
				elapse(10 * time.Second)
				standbyCut.End()
				elapse(10 * time.Second)
				r.wantStandby(holder, true)
				r.wantStandby(standby, false)
			})
		})
	}
}

// The second worker loses its lease while it waits for the first to shut down. Its release must not end that wait.
func TestLostLeaseIsNotReleasedBeforeThePredecessorHasStopped(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.DrainTimeout = 2 * time.Minute
		first, second := r.startElected(), r.startElected()
		first.link.Unavailable(1 << 30)
		elapse(12 * time.Second)
		second.link.Unavailable(1<<30, warifutest.CallExtend)
		elapse(30 * time.Second)
		third := r.startElected()
		elapse(time.Minute)
		r.wantStandby(second, true)
		r.wantStandby(third, true)
	})
}

func TestSingleActiveRefusesASetUpThatCannotWork(t *testing.T) {
	for name, change := range map[string]func(*loopTest){
		"no order":  func(r *loopTest) { r.broker.settings.Order = consumer.OrderNone },
		"no client": func(r *loopTest) { r.cfg.SingleActive.Client = nil },
		"fail open": func(r *loopTest) { r.server.Consumer("orders", warifutest.Policy{FailOpen: true}) },
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.SingleActive = &consumer.SingleActive{Client: r.client}
				change(r)
				r.send("a")
				r.start()
				elapse(time.Second)
				r.wantConfigError()
				r.wantDeliveredAckedReleased(0, 0, 0)
			})
		})
	}
}

func TestActiveWorkerSubscribesOnlyToAVacantQueue(t *testing.T) {
	for name, c := range map[string]struct {
		consumers, ready int
		wait             time.Duration
		warnings         int
	}{
		"vacant":                   {ready: 1},
		"no leader":                {wait: 3 * time.Minute},
		"consumers of a dead node": {consumers: 1, ready: 1, wait: 3 * time.Minute, warnings: 1},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.broker.settings.WatchQueue = func(_ context.Context, report func(consumers, ready int) bool) error {
					for range 200 {
						if !report(c.consumers, c.ready) {
							return nil
						}
					}
					return io.ErrUnexpectedEOF // a lost connection does not restart the wait
				}
				r.send("a")
				r.startElected()
				if c.wait > 0 {
					elapse(c.wait - 2*time.Second)
					r.wantEffects()
				}
				elapse(5 * time.Second)
				if r.wantEffects("a"); r.countLogLines("although") != c.warnings || r.countLogLines("no longer active") > 0 {
					r.Errorf("log = %q, want one term and %d warnings about other consumers", r.logLines, c.warnings)
				}
			})
		})
	}
}
