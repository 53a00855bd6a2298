package consumer_test

import (
	"context"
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

// The loop warns if messages have order keys, and the broker does not keep their order across workers.
func TestOrderKeysWithoutSingleActiveCauseOneWarning(t *testing.T) {
	for name, c := range map[string]struct {
		order    consumer.Order
		key      string
		single   bool
		warnings int
	}{
		"one worker only": {order: consumer.OrderPerWorker, key: "k", warnings: 1},
		"no order":        {order: consumer.OrderNone, key: "k", warnings: 1},
		"no keys":         {order: consumer.OrderPerWorker},
		"order per key":   {order: consumer.OrderPerKey, key: "k"},
		"single active":   {order: consumer.OrderPerWorker, key: "k", single: true},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				if r.broker.settings.Order = c.order; c.single {
					r.cfg.SingleActive = &consumer.SingleActive{Client: r.client}
				}
				r.sendKeyed(c.key, "a", "b")
				r.start()
				elapse(time.Second)
				if r.wantEffects("a", "b"); r.countLogLines("WARN") != c.warnings {
					r.Errorf("log = %q, want %d warnings", r.logLines, c.warnings)
				}
			})
		})
	}
}
