package consumer_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// A configured function can kill the worker, for example by running out of memory. The broker suite does
// that to real processes. These tests check when the functions are called. The fake broker takes Raw as the
// number of earlier deliveries.

func unreadCopy(id string, earlierDeliveries int) consumer.Message {
	return consumer.Message{ID: id, Raw: earlierDeliveries, Headers: map[string]string{
		consumer.HeaderReason: string(consumer.ReasonDeliveryLimit), consumer.HeaderIdentity: "id=&due=1", consumer.HeaderRetryAt: "1", "warifu-unread": "true",
	}}
}

func TestNoFunctionRunsUntilALastDeliveryIsParked(t *testing.T) {
	for name, configure := range configuredFunctions {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				var calls atomic.Int64
				configure(&r.cfg, func() error { calls.Add(1); return nil })
				r.broker.deliveryLimit, r.broker.forwardErr = 5, errHandler
				r.broker.source <- consumer.Message{ID: "a", Raw: 4}
				r.send("b")
				r.start()
				if elapse(3 * time.Second); calls.Load() > 0 {
					r.Fatalf("%d calls before the copy is stored, want none", calls.Load())
				}
				r.broker.update(func(s *brokerState) { s.forwardErr = nil })
				elapse(10 * time.Second)
				r.wantEffects("a", "b")
				r.wantDeliveredAckedReleased(4, 4, 0) // with an unread copy, and then one with the identity
			})
		})
	}
}

func TestLastDeliveryThatCannotBeParkedHoldsOthersUpForALimitedTime(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.deliveryLimit, r.broker.forwardErr = 5, errHandler
		r.broker.source <- consumer.Message{ID: "a", Raw: 4}
		r.send("b")
		r.start()
		elapse(20 * time.Second)
		r.wantEffects("b")
	})
}

// "b" has the highest count, so it is read first. "c" has started a new count by then.
func TestRedeliveredUnreadCopyIsReadAlone(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.deliveryLimit = 5
		var reads []string // only the gate keeps these calls apart
		r.cfg.ID = func(m *consumer.Message) (string, error) {
			if m.Raw != nil { // the loop also tests whether the ID depends on Raw
				reads = append(reads, fmt.Sprint(m.ID, " after ", r.broker.state().acked))
			}
			return m.ID, nil
		}
		r.broker.parking <- unreadCopy("a", 1)
		r.broker.parking <- unreadCopy("b", 2)
		r.broker.parking <- unreadCopy("c", 1)
		r.start()
		elapse(5 * time.Second)
		r.wantEffects("a", "b", "c")
		if want := []string{"b after 1", "a after 2", "c after 3"}; !slices.Equal(reads, want) {
			r.Errorf("reads after so many acknowledgements = %q, want %q", reads, want)
		}
	})
}

// An earlier delivery may have run under the original's sequence number, which the dead letter has lost.
func TestUnreadCopyThatKeepsKillingWorkersIsDeadLettered(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		var calls atomic.Int64
		r.broker.deliveryLimit, r.broker.settings.Replay = 20, true
		r.cfg.OrderKey = func(*consumer.Message) string { calls.Add(1); return "" }
		r.cfg.ID = func(m *consumer.Message) (string, error) { calls.Add(1); return fmt.Sprint("sequence ", m.Raw), nil }
		r.broker.parking <- unreadCopy("a", 4)
		r.start()
		elapse(time.Second)
		r.wantDeliveredAckedReleased(1, 1, 0, consumer.ReasonCrashed)
		r.wantReplay(consumer.ReplayOptions{Reasons: []consumer.Reason{consumer.ReasonHandlerFailed}}, consumer.ReplayResult{Kept: 1})
		if calls.Load() > 0 {
			r.Errorf("%d calls of configured functions, want none", calls.Load())
		}
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Failed: 1})
		r.wantEffects()
	})
}

// Deploys and outages raise the count of a healthy message too. Here each worker stops while ID is unavailable or hangs.
func TestRestartsWithoutALimitHarmNoMessage(t *testing.T) {
	for name, hang := range map[string]time.Duration{"unavailable": 0, "hanging": 5 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.broker.firstCount = 100
				r.cfg.ID = func(*consumer.Message) (string, error) { time.Sleep(hang); return "", consumer.Unavailable(errHandler) }
				for range 5 {
					r.sendKeyed("k", "a")
					r.start()
					elapse(time.Second)
					_ = r.stop()
					elapse(hang)
				}
				r.cfg.ID = consumer.MessageID()
				r.sendKeyed("k", "a", "b", "c")
				r.start()
				elapse(time.Second)
				if got, copies := r.effectsInOrder(), r.broker.state().forwards; !slices.Equal(got, []string{"a", "b", "c"}) || copies > 0 {
					r.Errorf("effects %v and %d copies, want a, b, c and none", got, copies)
				}
			})
		})
	}
}

// The TypeScript SDK's test has the same records.
func TestThreeRecordedReadsWithoutAnEndDeadLetterAMessage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		for n := range 3 {
			e := warifu.Event{Consumer: "orders", ID: fmt.Sprint("warifu/crash/dcba12e3f611ba5f2d82cdb89386f57457ba98a8efe54fc8b94a33f5773a3ac7/read3x", n+1)}
			if _, err := r.client.Do(r.Context(), e, func(context.Context, warifu.Grant) (warifu.Completion, error) { return warifu.Completion{}, nil }); err != nil {
				r.Fatal(err)
			}
		}
		r.broker.firstCount = 7
		r.sendKeyed("bad", "a")
		r.sendKeyed("good", "b")
		r.start()
		elapse(5 * time.Second)
		r.wantEffects("b")
		r.wantDeliveredAckedReleased(2, 2, 0, consumer.ReasonCrashed)
	})
}

func TestLastDeliveryOfAParkedCopyKeepsItsIdentity(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.deliveryLimit = 5
		r.cfg.ID = func(*consumer.Message) (string, error) { return "", errHandler }
		r.broker.parking <- consumer.Message{ID: "a", Raw: 4, Headers: map[string]string{consumer.HeaderIdentity: "id=a&time=&due=1", consumer.HeaderRetryAt: "1"}}
		r.start()
		elapse(5 * time.Second)
		r.wantEffects("a")
		r.wantDeliveredAckedReleased(3, 3, 0)
	})
}
