package consumer_test

import (
	"errors"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// wantRefusals restarts the worker more often than the delivery limit. It must stop each time, without an effect.
func (r *loopTest) wantRefusals() {
	r.Helper()
	r.broker.deliveryLimit = 5
	for range 10 {
		r.start()
		elapse(5 * time.Second)
		r.wantConfigError()
	}
	r.wantEffects()
}

func TestOrderKeysStopAWorkerUntilItsConfigurationChooses(t *testing.T) {
	for name, c := range map[string]struct {
		order  consumer.Order
		policy warifutest.Policy
	}{
		"no order":       {order: consumer.OrderNone},
		"per connection": {order: consumer.OrderPerConnection},
		"per worker":     {order: consumer.OrderPerWorker},
		"strict policy":  {consumer.OrderPerWorker, warifutest.Policy{Hold: true, DigestRequired: true, EventTimeRequired: true}},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.server.Consumer("orders", c.policy)
				r.cfg.Time = func(*consumer.Message) (time.Time, error) { return time.Now(), nil }
				r.broker.settings.Order = c.order
				r.sendKeyed("k", "a", "b")
				r.wantRefusals()
				r.wantDeliveredAckedReleased(2, 0, 2) // only the first worker has fetched
				r.cfg.UnorderedAcrossWorkers = true
				r.start()
				elapse(time.Second)
				r.wantEffects("a", "b")
			})
		})
	}
}

// The loop cannot reach the store behind a wrapping handler, so it parks the messages before their limit.
func TestRefusedOrderKeysAreNotLostBehindAWrappingHandler(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.wrap = func(h consumer.Handler) consumer.Handler { return struct{ consumer.Handler }{h} }
		r.broker.settings.Order = consumer.OrderPerWorker
		r.sendKeyed("k", "a", "b")
		r.wantRefusals()
		r.cfg.UnorderedAcrossWorkers = true
		r.start()
		elapse(5 * time.Second)
		r.wantEffects("a", "b")
	})
}

func TestOrderKeyFunctionIsRefusedAtTheStart(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.settings.Order, r.cfg.OrderKey = consumer.OrderPerWorker, func(m *consumer.Message) string { return m.ID }
		r.send("a")
		r.wantRefusals()
		r.wantDeliveredAckedReleased(0, 0, 0)
	})
}

func TestNoOrderChoiceIsNeeded(t *testing.T) {
	for key, order := range map[string]consumer.Order{"": consumer.OrderPerWorker, "k": consumer.OrderPerKey} {
		t.Run("key="+key, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.broker.settings.Order = order
				r.sendKeyed(key, "a", "b")
				r.start()
				elapse(time.Second)
				r.wantEffects("a", "b")
			})
		})
	}
}

func TestReplayAcceptsTheOrderKeysOfASingleActiveWorker(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.settings = consumer.Settings{Order: consumer.OrderPerWorker, Replay: true}
		r.broker.dead = []consumer.Message{{ID: "a"}}
		r.cfg.OrderKey = func(m *consumer.Message) string { return m.ID }
		if _, err := r.startElected().Replay(r.Context(), consumer.ReplayOptions{}); err != nil {
			r.Errorf("Replay = %v, want nil", err)
		}
	})
}

func TestOnlyOneOrderChoiceIsAllowed(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.SingleActive, r.cfg.UnorderedAcrossWorkers = &consumer.SingleActive{Client: r.client}, true
		if _, err := consumer.New(r.cfg); !errors.Is(err, consumer.ErrConfig) {
			r.Errorf("New = %v, want ErrConfig", err)
		}
	})
}
