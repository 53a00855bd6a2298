package consumer_test

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"fmt"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
)

// After three crashes, the loop parks a message (copies it to a retry queue), and gives it a last try
// after the retry period. A crash in the last try dead-letters it. These tests cover a message that is
// too large to park, so the worker holds it in place. The retry period is 10 minutes.

// crashMarkerOfA is an event that the loop claims while event "a" runs alone. If its lease expires,
// "a" has crashed the worker. Crash records, such as "/tried" for the last try, extend this ID.
var crashMarkerOfA = fmt.Sprintf("warifu/crash/%x", sha256.Sum256([]byte("a")))

// sendUnparkable sends a message whose copy can hold a reason, but not a schedule. The broker
// redelivers it after each release.
func (r *loopTest) sendUnparkable() {
	r.cfg.RetryPeriod, r.broker.headerBytesMax, r.broker.deliveryLimit = 10*time.Minute, 25, 100
	r.broker.settings.Topic = "orders"
	r.broker.source <- consumer.Message{Topic: "orders", ID: "a", Raw: 1} // a redelivery
}

// runFor starts a worker, and stops it after d.
func (r *loopTest) runFor(d time.Duration) {
	r.Helper()
	r.start()
	if elapse(d); r.stop() != nil {
		r.Fatal(r.stop())
	}
}

// runWithEachHandler runs test with a service handler and with an inbox. Its crash function leaves
// event "a" in the state that follows that many crashes.
func runWithEachHandler(t *testing.T, test func(r *loopTest, crash func(times int))) {
	t.Helper()
	t.Run("service", func(t *testing.T) {
		runLoopTest(t, func(r *loopTest) {
			test(r, func(times int) {
				r.simulateCrashes(times-1, "a")
				r.simulateCrashes(1, "a", crashMarkerOfA)
			})
		})
	})
	t.Run("inbox", func(t *testing.T) {
		runLoopTest(t, func(r *loopTest) {
			in, db := memoryInbox(r.T)
			r.cfg.Handler = consumer.Inbox(in, db, func(ctx context.Context, m *consumer.Message, _ *sql.Conn) (warifu.Completion, error) {
				return r.handle(ctx, m, warifu.Grant{})
			})
			test(r, func(times int) {
				for range times {
					if err := consumer.CrashInInbox(r.Context(), in, db, "orders", "a"); err != nil {
						r.Fatal(err)
					}
				}
			})
		})
	})
}

func TestUnparkableCrashingMessageWaitsInPlaceForItsLastTry(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest, crash func(int)) {
		crash(3)
		r.sendUnparkable()
		r.send("b")
		r.cfg.Concurrency = 2
		r.start()
		elapse(9 * time.Minute)
		r.wantEffects("b")
		elapse(2 * time.Minute)
		r.wantEffects("a", "b")
		r.wantDeadLetterCount(0)
	})
}

func TestRestartsDoNotMoveTheTimeOfTheLastTry(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest, crash func(int)) {
		crash(3)
		r.sendUnparkable()
		// Three workers wait for 9 minutes in all. The period ends under the fourth.
		for range 3 {
			r.runFor(3 * time.Minute)
		}
		r.wantEffects()
		r.runFor(2 * time.Minute)
		r.wantEffects("a")
		r.wantDeadLetterCount(0)
	})
}

func TestCrashAfterTheWaitInPlaceEndsInADeadLetter(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest, crash func(int)) {
		crash(3)
		r.sendUnparkable()
		r.runFor(time.Minute)
		elapse(10 * time.Minute)
		// Simulate a last try that crashed.
		r.recordCompleted(crashMarkerOfA + "/tried")
		crash(1)
		r.runFor(time.Minute)
		r.wantEffects()
		r.wantDeadLetterCount(1)

		r.sendUnparkable() // an operator has fixed the handler, and moves the dead letter back
		r.runFor(time.Minute)
		r.wantEffects("a")
	})
}

func TestLastTryIsRecordedBeforeItStarts(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		var tried, marker warifu.State
		r.beforeEffect = func(context.Context, *consumer.Message) error {
			tried, marker = r.server.Lookup("orders", crashMarkerOfA+"/tried").State, r.server.Lookup("orders", crashMarkerOfA).State
			return nil
		}
		r.simulateCrashes(3, "a")
		r.sendUnparkable()
		r.runFor(time.Minute)
		r.simulateCrashes(1, crashMarkerOfA) // as if its release was lost, which is no further crash
		r.runFor(10 * time.Minute)
		r.wantEffects("a")
		if tried != warifu.StateCompleted || marker != warifu.StateInProgress {
			r.Errorf("during the run, the crash record was %v and the marker %v; want completed and in progress", tried, marker)
		}
	})
}

func TestUnparkableCrashingMessageIsDeadLetteredWithoutARetryPeriod(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.simulateCrashes(3, "a")
		r.sendUnparkable()
		r.cfg.RetryPeriod, r.cfg.MaxAttempts, r.broker.headerBytesMax = 0, 5, 1
		r.runFor(time.Minute)
		r.wantEffects()
		r.wantDeadLetterCount(1)
	})
}

// recordCompleted completes the event directly, as an operator or another worker would.
func (r *loopTest) recordCompleted(id string) {
	r.Helper()
	e := warifu.Event{Consumer: "orders", ID: id, Digests: []warifu.Digest{digest.Raw(nil)}}
	if _, err := r.client.Record(r.Context(), e, warifu.Completion{}); err != nil {
		r.Fatal(err)
	}
}

// Another worker took the parked copy, and its last try failed without a crash.
func TestWorkerDoesNotParkACrashedEventAgainFromMemory(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.RetryPeriod = 10 * time.Minute
		r.simulateCrashes(3, "a")
		r.send("a")
		r.broker.parksElsewhere = true
		r.start()
		elapse(11 * time.Minute)
		r.send("a")
		elapse(10 * time.Second)
		r.wantEffects("a")
	})
}
