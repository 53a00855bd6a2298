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

// The loop parks a message (moves it to a retry queue) or dead-letters it by publishing a copy with extra
// headers. It also parks a message near the broker's delivery limit, which would otherwise be dropped.

func TestDeadLetterDropsHeadersUntilItFits(t *testing.T) {
	for name, c := range map[string]struct{ headerBytesMax, headers int }{"no error text": {200, 3}, "reason only": {30, 1}, "bare": {1, 0}} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.broker.headerBytesMax = c.headerBytesMax
				r.failHandlerFor("", forever, consumer.Permanent(errors.New(strings.Repeat("x", 500))))
				r.send("a")
				r.start()
				elapse(time.Second)
				if s := r.broker.state(); s.acked != 1 || len(s.dead) != 1 || len(s.dead[0].Headers) != c.headers {
					r.Errorf("broker = %+v, want 1 acknowledgement and 1 dead letter with %d headers", s, c.headers)
				}
			})
		})
	}
}

func TestCopyThatNeverFitsBlocksNoOthers(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.headerBytesMax = -1 // no copy fits
		r.failHandlerFor("large", forever, consumer.Permanent(errHandler))
		r.send(append(numberedIDs("large", 20), "a")...)
		r.start()
		elapse(time.Second)
		r.wantDeliveredAckedReleased(21, 1, 0)
		if s := r.consumer.Stats(); s.DeadLettered != 0 || r.countLogLines("ERROR", "event_id=large") != 20 {
			r.Errorf("stats %+v, log %q; want no dead letter and an error for each of the 20 large messages", s, r.logLines)
		}
	})
}

// A copy without headers keeps a producer's ID. It would lose an ID that the broker assigned. Under
// Hold, the failed run puts the event in doubt, which normally parks its message.
func TestCopyWithoutHeadersIsParkedOnlyIfItKeepsItsID(t *testing.T) {
	for name, brokerID := range map[string]bool{"producer's ID": false, "broker's ID": true} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.server.Consumer("orders", warifutest.Policy{Hold: true})
				if r.broker.headerBytesMax, r.broker.settings.Topic = 1, "orders"; brokerID {
					r.useBrokerAssignedIDs()
				}
				r.failHandlerFor("", time.Second, errHandler)
				r.broker.source <- consumer.Message{Topic: "orders", ID: "a", Raw: "a"}
				r.start()
				elapse(5 * time.Minute)
				r.wantEffects()
				if brokerID {
					r.wantAllAckedWithDeadLetters("") // one dead letter, without a reason header
					return
				}
				r.server.ResolveRetry("orders", "a")
				elapse(time.Minute)
				r.wantEffects("a")
				// The original is delivered once. The other 6 are copies, because it is parked again each minute.
				r.wantDeliveredAckedReleased(7, 7, 0)
			})
		})
	}
}

func TestRestartsWithABadConfigLoseNothingToTheDeliveryLimit(t *testing.T) {
	for name, c := range map[string]struct {
		limit  int
		change func(*loopTest)
	}{
		"wrong pointer":   {5, func(r *loopTest) { r.cfg.ID = consumer.JSONField("/id") }},
		"one delivery":    {1, func(r *loopTest) { r.cfg.ID = consumer.JSONField("/id") }},
		"invalid pointer": {5, func(r *loopTest) { r.cfg.ID = consumer.JSONField("id") }},
		"invalid lease": {2, func(r *loopTest) {
			r.cfg.Handler = consumer.Service(r.client, r.handle, warifu.WithLease(time.Millisecond))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				correct := r.cfg
				r.broker.deliveryLimit = c.limit
				r.send(numberedIDs("e", 60)...)
				c.change(r)
				for range 40 {
					r.start()
					elapse(10 * time.Second)
					r.wantConfigError()
				}
				r.cfg = correct
				r.start()
				elapse(time.Second)
				r.wantEffects(numberedIDs("e", 60)...)
			})
		})
	}
}

func TestLastDeliveryIsParkedWithoutWaitingForItsKey(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.deliveryLimit = 5
		r.claimElsewhere("a")
		r.sendKeyed("k", "a")
		r.broker.source <- consumer.Message{ID: "b", Key: "k", Raw: 4} // four earlier deliveries
		r.start()
		elapse(100 * time.Millisecond)
		if s := r.consumer.Stats(); s.Parked != 1 {
			r.Errorf("stats = %+v, want 1 parked", s)
		}
	})
}

func TestShutdownKeepsTryingToParkALastDelivery(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.deliveryLimit, r.broker.forwardErr = 5, errHandler
		r.broker.source <- consumer.Message{ID: "a", Raw: 4} // four earlier deliveries
		r.start()
		elapse(time.Second)
		time.AfterFunc(10*time.Second, func() { r.broker.update(func(s *brokerState) { s.forwardErr = nil }) })
		if err := r.stop(); err != nil || len(r.broker.parking) != 1 {
			r.Errorf("stop = %v with %d parked copies, want nil and 1", err, len(r.broker.parking))
		}
	})
}
