package consumer_test

import (
	"context"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
)

// An event whose lease has expired may have crashed its worker, so it next runs alone. Meanwhile, the
// loop claims a second event, its crash marker. If the marker's lease expires, the loop counts a crash.

// copyDueForLastTry is event "a", moved to the retry queue after three crashes. It gets one last try,
// and another crash would dead-letter it.
var copyDueForLastTry = consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonCrashed)}}

func TestLastTryThatOutlastsItsLeaseIsNoCrash(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(50 * time.Second); return nil }
		r.broker.parking <- copyDueForLastTry
		r.start()
		elapse(35 * time.Second)
		// A clock step expires the leases while the handler runs. A duplicate then arrives.
		r.server.Clock.Advance(time.Minute)
		r.broker.parking <- copyDueForLastTry
		elapse(2 * time.Minute)
		r.wantDeliveredAckedReleased(2, 2, 0)
		r.wantEffects("a")
	})
}

func TestMarkerIsReleasedAfterAnOutage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(5 * time.Second); return nil }
		r.broker.parking <- copyDueForLastTry
		r.start()
		elapse(3 * time.Second)
		outage := r.server.StoreOutage()
		elapse(time.Minute)
		outage.End()
		if elapse(time.Minute); r.server.Lookup("orders", crashMarkerOfA).State != warifu.StateReleased {
			r.Errorf("the marker is %v, want it released", r.server.Lookup("orders", crashMarkerOfA).State)
		}
	})
}

// An interrupted event releases its grant while it waits for its turn to run alone. That release
// must not make the next worker treat it as an ordinary event.
func TestInterruptedEventStillGetsAMarkerAfterARestart(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.deliveryLimit = 100
		r.simulateCrashes(2, "a")
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(5 * time.Second); return nil }
		r.send("busy")
		r.start()
		elapse(time.Second)
		r.send("a")
		if elapse(time.Second); r.stop() != nil {
			r.Fatal(r.stop())
		}
		r.wantEffects("busy")
		r.start()
		if elapse(2 * time.Second); r.server.Lookup("orders", crashMarkerOfA).State != warifu.StateInProgress {
			r.Error("the interrupted event runs without a crash marker")
		}
	})
}

// The crash record "/tried" shows that an event has had its last try. This one has another digest.
func TestCrashRecordOfOtherContentDoesNotStopALastTry(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		earlier := warifu.Event{Consumer: "orders", ID: crashMarkerOfA + "/tried", Digests: []warifu.Digest{digest.Raw([]byte("other"))}}
		if _, err := r.client.Record(r.Context(), earlier, warifu.Completion{}); err != nil {
			r.Fatal(err)
		}
		r.broker.parking <- copyDueForLastTry
		r.start()
		elapse(10 * time.Second)
		r.wantEffects("a")
	})
}
