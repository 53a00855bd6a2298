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
	"github.com/warifu/warifu/sdk/go/internal/attempts"
)

var markerOfA = fmt.Sprintf("warifu/crash/%x", sha256.Sum256([]byte("a")))

// sendUnparkable sends a message whose copy has room for a reason, but not for a schedule. It returns after
// each release.
func (r *rig) sendUnparkable() {
	r.cfg.RetryPeriod, r.broker.headerRoom, r.broker.limit = 10*time.Minute, 25, 100
	r.broker.settings.Topic = "orders"
	r.broker.source <- consumer.Message{Topic: "orders", ID: "a", Raw: 1} // a redelivery
}

func (r *rig) runFor(d time.Duration) {
	r.Helper()
	r.start()
	if elapse(d); r.stop() != nil {
		r.Fatal(r.stop())
	}
}

// runWithEachHandler gives test a function that leaves event "a" as after so many crashes.
func runWithEachHandler(t *testing.T, test func(r *rig, crash func(times int))) {
	t.Helper()
	t.Run("service", func(t *testing.T) {
		run(t, func(r *rig) {
			test(r, func(times int) {
				r.crash(times-1, "a")
				r.crash(1, "a", markerOfA)
			})
		})
	})
	t.Run("inbox", func(t *testing.T) {
		run(t, func(r *rig) {
			in, db := memoryInbox(r.T)
			r.cfg.Handler = consumer.Inbox(in, db, func(ctx context.Context, m *consumer.Message, _ *sql.Conn) (warifu.Completion, error) {
				return r.handle(ctx, m, warifu.Grant{})
			})
			test(r, func(times int) {
				if _, err := attempts.Add(r.Context(), in, db, "orders", "a", times); err != nil {
					r.Fatal(err)
				}
			})
		})
	})
}

func TestSuspectThatIsTooLargeToParkWaitsInPlace(t *testing.T) {
	runWithEachHandler(t, func(r *rig, crash func(int)) {
		crash(3)
		r.sendUnparkable()
		r.send("b")
		r.cfg.Concurrency = 2
		r.start()
		elapse(9 * time.Minute)
		r.wantEffects("b")
		elapse(2 * time.Minute)
		r.wantEffects("a", "b")
		r.wantDeadLetters(0)
	})
}

func TestRestartsNeitherShortenNorProlongTheWaitOfASuspect(t *testing.T) {
	runWithEachHandler(t, func(r *rig, crash func(int)) {
		crash(3)
		r.sendUnparkable()
		for range 3 {
			r.runFor(3 * time.Minute)
		}
		r.wantEffects()
		r.runFor(2 * time.Minute)
		r.wantEffects("a")
		r.wantDeadLetters(0)
	})
}

func TestCrashAfterTheWaitInPlaceEndsInADeadLetter(t *testing.T) {
	runWithEachHandler(t, func(r *rig, crash func(int)) {
		crash(3)
		r.sendUnparkable()
		r.runFor(time.Minute)
		elapse(10 * time.Minute)
		r.record(markerOfA + "/tried")
		crash(1)
		r.runFor(time.Minute)
		r.wantEffects()
		r.wantDeadLetters(1)

		r.sendUnparkable() // an operator has fixed the handler, and moves the dead letter back
		r.runFor(time.Minute)
		r.wantEffects("a")
	})
}

func TestLastTryIsRecordedBeforeItStarts(t *testing.T) {
	run(t, func(r *rig) {
		var tried, marker warifu.State
		r.before = func(context.Context, *consumer.Message) error {
			tried, marker = r.server.Lookup("orders", markerOfA+"/tried").State, r.server.Lookup("orders", markerOfA).State
			return nil
		}
		r.crash(3, "a")
		r.sendUnparkable()
		r.runFor(time.Minute)
		r.crash(1, markerOfA) // as if its release was lost, which is no further crash
		r.runFor(10 * time.Minute)
		r.wantEffects("a")
		if tried != warifu.StateCompleted || marker != warifu.StateInProgress {
			r.Errorf("during the run, the verdict was %v and the marker %v", tried, marker)
		}
	})
}

func TestSuspectThatIsTooLargeToParkIsDeadLetteredWithoutAPeriod(t *testing.T) {
	run(t, func(r *rig) {
		r.crash(3, "a")
		r.sendUnparkable()
		r.cfg.RetryPeriod, r.cfg.MaxAttempts, r.broker.headerRoom = 0, 5, 1
		r.runFor(time.Minute)
		r.wantEffects()
		r.wantDeadLetters(1)
	})
}

func (r *rig) record(id string) {
	r.Helper()
	e := warifu.Event{Consumer: "orders", ID: id, Digests: []warifu.Digest{digest.Raw(nil)}}
	if _, err := r.client.Record(r.Context(), e, warifu.Completion{}); err != nil {
		r.Fatal(err)
	}
}

// Another worker took the parked copy, and its last try failed without a crash.
func TestWorkerDoesNotParkASuspectAgainFromMemory(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.RetryPeriod = 10 * time.Minute
		r.crash(3, "a")
		r.send("a")
		r.broker.parksElsewhere = true
		r.start()
		elapse(11 * time.Minute)
		r.send("a")
		elapse(10 * time.Second)
		r.wantEffects("a")
	})
}
