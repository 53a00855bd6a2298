package consumer_test

import (
	"context"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// A message that waits is parked again and again: the loop publishes a copy to a retry queue. Its copies
// form a lineage, numbered by generation ("copy=root.generation"). The loop drops a copy only if the
// broker has confirmed a later one of its lineage.

func TestRepeatedPublishesDoNotMultiplyParkedCopies(t *testing.T) {
	for name, c := range map[string]struct {
		err  error
		hold bool // the failed event gets no new grant until an operator resolves it
	}{"retried": {warifu.Retryable(errHandler), false}, "in doubt": {errHandler, true}} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.server.Consumer("orders", warifutest.Policy{Hold: c.hold})
				r.broker.publishesTwice = true
				r.failHandlerFor("", 6*time.Minute, c.err)
				r.send("a")
				r.start()
				elapse(6 * time.Minute)
				// If every round doubled the copies, there would be far more than 30 deliveries.
				if s := r.broker.state(); s.delivered > 30 || s.delivered == s.acked {
					r.Fatalf("%d deliveries and %d acknowledged, want at most 30 with a copy still held", s.delivered, s.acked)
				}
				if c.hold {
					r.server.ResolveRetry("orders", "a")
				}
				elapse(3 * time.Minute)
				r.wantEffects("a")
			})
		})
	}
}

func TestCopyIsDroppedOnlyForAConfirmedSuccessor(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.publishesTwice = true
		r.failHandlerFor("", 6*time.Minute, warifu.Retryable(errHandler))
		r.send("a")
		r.start()
		elapse(2 * time.Minute)
		r.broker.update(func(s *brokerState) { s.forwardErr = errHandler })
		elapse(3 * time.Minute)
		if err := r.stop(); err != nil {
			r.Fatal(err)
		}
		if s := r.broker.state(); s.delivered-s.acked != 2 {
			r.Errorf("%d deliveries and %d acknowledged, want both duplicate copies left unacknowledged", s.delivered, s.acked)
		}
	})
}

// The two deliveries of "a" start separate lineages, so each ends in its own dead letter.
func TestCopyOfAnotherLineageIsKept(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.failHandlerFor("", forever, warifu.Retryable(errHandler))
		r.cfg.RetryPeriod = 10 * time.Minute
		r.send("a")
		r.start()
		elapse(5 * time.Minute)
		r.send("a")
		elapse(20 * time.Minute)
		r.wantAllAckedWithDeadLetters(consumer.ReasonHandlerFailed, consumer.ReasonHandlerFailed)
	})
}

func TestCopyThatFailsDuringAShutdownIsParkedAgain(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(2 * time.Second); return errHandler }
		r.cfg.MaxPause, r.cfg.RetryPeriod = -1, time.Hour
		for _, id := range numberedIDs("a", 16) {
			r.broker.parking <- consumer.Message{ID: id, Headers: map[string]string{
				consumer.HeaderRetryAt: "1", consumer.HeaderIdentity: "id=" + id + "&copy=f.1&due=1",
			}}
		}
		r.start()
		if elapse(time.Second); r.stop() != nil {
			r.Fatal(r.stop())
		}
		r.wantDeliveredAckedReleased(16, 16, 0)
		if got := (<-r.broker.parking).Headers[consumer.HeaderIdentity]; !strings.Contains(got, "&copy=f.2&") {
			r.Errorf("header = %s, want generation 2 of lineage f", got)
		}
	})
}

func TestDuplicateCopiesDoNotAddRuns(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.publishesTwice = true
		r.failHandlerFor("", forever, errHandler)
		r.send("a")
		r.start()
		// After an unknown outcome, the runs come at 0s, 56s, 225s and 15 minutes.
		if elapse(30 * time.Minute); r.countLogLines("handler failed\" ") != 4 {
			r.Errorf("log = %q, want 4 failed runs", r.logLines)
		}
	})
}

func TestOnlyOneDuplicateRetriesAnUnconfirmedCopy(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		revoked := make(chan struct{})
		r.broker.update(func(s *brokerState) { s.revoked = revoked })
		r.failHandlerFor("", forever, warifu.Retryable(errHandler))
		r.send("a")
		r.start()
		elapse(3 * time.Minute)
		r.broker.update(func(s *brokerState) { s.confirmErr, s.forwards = errHandler, 0 })
		elapse(2*time.Minute + 30*time.Second)
		before := r.broker.state().forwards
		if before < 10 || before > 70 { // one copy retries every 2.5s to 5s for 150s
			r.Errorf("%d copies were published, want 10 to 70", before)
		}
		close(revoked)
		elapse(time.Second)
		if n := r.broker.state().forwards - before; n != 0 {
			r.Errorf("%d copies were published after the revocation", n)
		}
	})
}
