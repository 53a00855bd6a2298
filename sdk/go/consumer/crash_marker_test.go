package consumer_test

import (
	"context"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
)

var parkedSuspect = consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonCrashed)}}

func TestLastTryThatOutlastsItsLeaseIsNoCrash(t *testing.T) {
	run(t, func(r *rig) {
		r.before = func(context.Context, *consumer.Message) error { time.Sleep(50 * time.Second); return nil }
		r.broker.parking <- parkedSuspect
		r.start()
		elapse(35 * time.Second)
		r.server.Clock.Advance(time.Minute)
		r.broker.parking <- parkedSuspect
		elapse(2 * time.Minute)
		r.wantBroker(2, 2, 0)
		r.wantEffects("a")
	})
}

func TestMarkerIsReleasedAfterAnOutage(t *testing.T) {
	run(t, func(r *rig) {
		r.before = func(context.Context, *consumer.Message) error { time.Sleep(5 * time.Second); return nil }
		r.broker.parking <- parkedSuspect
		r.start()
		elapse(3 * time.Second)
		outage := r.server.StoreOutage()
		elapse(time.Minute)
		outage.End()
		if elapse(time.Minute); r.server.Lookup("orders", markerOfA).State != warifu.StateReleased {
			r.Errorf("the marker is %v", r.server.Lookup("orders", markerOfA).State)
		}
	})
}

// A suspect releases its grant while it waits for its turn. Another suspect's crash must not clear it.
func TestSuspicionOutlastsTheWorker(t *testing.T) {
	run(t, func(r *rig) {
		r.broker.limit = 100
		r.crash(2, "a")
		r.before = func(context.Context, *consumer.Message) error { time.Sleep(5 * time.Second); return nil }
		r.send("busy")
		r.start()
		elapse(time.Second)
		r.send("a")
		if elapse(time.Second); r.stop() != nil {
			r.Fatal(r.stop())
		}
		r.wantEffects("busy")
		r.start()
		if elapse(2 * time.Second); r.server.Lookup("orders", markerOfA).State != warifu.StateInProgress {
			r.Error("the suspect runs without a marker")
		}
	})
}

func TestVerdictOnOtherContentDoesNotStopALastTry(t *testing.T) {
	run(t, func(r *rig) {
		earlier := warifu.Event{Consumer: "orders", ID: markerOfA + "/tried", Digests: []warifu.Digest{digest.Raw([]byte("other"))}}
		if _, err := r.client.Record(r.Context(), earlier, warifu.Completion{}); err != nil {
			r.Fatal(err)
		}
		r.broker.parking <- parkedSuspect
		r.start()
		elapse(10 * time.Second)
		r.wantEffects("a")
	})
}
