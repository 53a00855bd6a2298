package consumer_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func TestDeadLetterShrinksToFit(t *testing.T) {
	for name, c := range map[string]struct{ room, headers int }{"no error text": {200, 3}, "reason only": {30, 1}, "bare": {1, 0}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.broker.headerRoom = c.room
				r.failing("", forever, consumer.Permanent(errors.New(strings.Repeat("x", 500))))
				r.send("a")
				r.start()
				elapse(time.Second)
				if s := r.broker.state(); s.acked != 1 || len(s.dead) != 1 || len(s.dead[0].Headers) != c.headers {
					r.Errorf("%+v", s)
				}
			})
		})
	}
}

func TestCopyThatNeverFitsBlocksNoOthers(t *testing.T) {
	run(t, func(r *rig) {
		r.broker.headerRoom = -1
		r.failing("large", forever, consumer.Permanent(errHandler))
		r.send(append(numbered("large", 20), "a")...)
		r.start()
		elapse(time.Second)
		r.wantBroker(21, 1, 0)
		if s := r.consumer.Stats(); s.DeadLettered != 0 || r.logged("ERROR", "event_id=large") != 20 {
			r.Errorf("%+v; log %q", s, r.lines)
		}
	})
}

func TestParkingWithoutHeaders(t *testing.T) {
	for name, brokerID := range map[string]bool{"producer's ID": false, "broker's ID": true} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.server.Consumer("orders", warifutest.Policy{Hold: true})
				if r.broker.headerRoom, r.broker.settings.Topic = 1, "orders"; brokerID {
					r.useSequence()
				}
				r.failing("", time.Second, errHandler)
				r.broker.source <- consumer.Message{Topic: "orders", ID: "a", Raw: "a"}
				r.start()
				elapse(5 * time.Minute)
				r.wantEffects()
				if brokerID {
					r.wantDead("")
					return
				}
				r.server.ResolveRetry("orders", "a")
				elapse(time.Minute)
				r.wantEffects("a")
				r.wantBroker(7, 7, 0)
			})
		})
	}
}

func TestRestartsUseUpNoDeliveryLimit(t *testing.T) {
	for name, c := range map[string]struct {
		limit  int
		change func(*rig)
	}{
		"wrong pointer":   {5, func(r *rig) { r.cfg.ID = consumer.JSONField("/id") }},
		"one delivery":    {1, func(r *rig) { r.cfg.ID = consumer.JSONField("/id") }},
		"invalid pointer": {5, func(r *rig) { r.cfg.ID = consumer.JSONField("id") }},
		"invalid lease":   {2, func(r *rig) { r.cfg.Handler = consumer.Service(r.client, r.handle, warifu.WithLease(time.Millisecond)) }},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				correct := r.cfg
				r.broker.limit = c.limit
				r.send(numbered("e", 60)...)
				c.change(r)
				for range 40 {
					r.start()
					elapse(10 * time.Second)
					r.wantConfigError()
				}
				r.cfg = correct
				r.start()
				elapse(time.Second)
				r.wantEffects(numbered("e", 60)...)
			})
		})
	}
}

func TestLastDeliveryIsParkedWithoutWaitingForItsKey(t *testing.T) {
	run(t, func(r *rig) {
		r.broker.limit = 5
		r.claimElsewhere("a")
		r.sendKeyed("k", "a")
		r.broker.source <- consumer.Message{ID: "b", Key: "k", Raw: 4}
		r.start()
		elapse(100 * time.Millisecond)
		if s := r.consumer.Stats(); s.Parked != 1 {
			r.Errorf("%+v", s)
		}
	})
}

func TestShutdownKeepsTryingToParkALastDelivery(t *testing.T) {
	run(t, func(r *rig) {
		r.broker.limit, r.broker.forwardErr = 5, errHandler
		r.broker.source <- consumer.Message{ID: "a", Raw: 4}
		r.start()
		elapse(time.Second)
		time.AfterFunc(10*time.Second, func() { r.broker.update(func(s *brokerState) { s.forwardErr = nil }) })
		if err := r.stop(); err != nil || len(r.broker.parking) != 1 {
			r.Errorf("%v; %d copies", err, len(r.broker.parking))
		}
	})
}
