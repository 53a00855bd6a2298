package conformance

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// A scenario's workers are separate processes, and its ledger lists their grants, failures and effects.
// sendRounds publishes healthy events, one per key. A Poison event always fails. verifyExactlyOnce
// checks that each healthy event had one effect, and that only the faulty ones were dead-lettered.

// sendFaulty publishes n events that must become dead letters, each with its own key. It returns their IDs.
func (s *scenario) sendFaulty(n int, reason consumer.Reason, e event) (ids []string) {
	var messages []outbox.Message
	for range n {
		e.ID = fmt.Sprint(s.name, "-bad", len(s.messages))
		m := s.message(e.ID, e)
		s.bad[m.ID], messages, ids = string(reason), append(messages, m), append(ids, e.ID)
	}
	s.publish(s.t, messages...)
	return ids
}

func (s *scenario) awaitEffects() {
	s.t.Helper()
	s.await("the healthy events", func() bool { return len(missing(s.events, s.ledger("effect", ""))) == 0 })
}

// An outage and a run of poison messages look alike, but only the second may end in dead letters.
func TestPoisonIsDeadLetteredButAHandlerOutageIsNot(t *testing.T) {
	forEachTarget(t, loopTargets(), func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{deliveryLimit: 5, ackTimeout: 10 * time.Second})
		s.tuning.Outage, s.tuning.MaxAttempts = filepath.Join(s.dir, "outage"), 5
		// outage makes every handler fail with that kind of error, until it has failed more than failures times.
		outage := func(kind string, failures int, begin func()) {
			failures += len(s.ledger("failed", ""))
			check(t, os.WriteFile(s.tuning.Outage, []byte(kind), 0o600))
			begin()
			s.await("the failures", func() bool { return len(s.ledger("failed", "")) > failures })
			check(t, os.Remove(s.tuning.Outage))
			s.awaitSettled()
		}
		outage("retryable", orderKeyCount*s.tuning.MaxAttempts, func() { s.sendRounds(2); s.startWorker("") })
		outage("unavailable", s.tuning.MaxAttempts, func() { // too few events to look like an outage
			s.events = append(s.events, s.name+"-lone")
			s.publish(t, s.message("0", event{ID: s.name + "-lone"}))
		})
		poison := s.sendFaulty(concurrency+4, consumer.ReasonHandlerFailed, event{Poison: true})
		s.await("the poison", func() bool { return len(missing(poison, s.ledger("granted", ""))) == 0 })
		s.sendRounds(1)
		s.verifyExactlyOnce()
		s.wantLogLine("dead-lettered", poison[0], "position")
	})
}

// wantLogLine waits for a line of the last worker that has all the parts.
func (s *scenario) wantLogLine(parts ...string) {
	s.t.Helper()
	s.await(fmt.Sprint("a log line with ", parts), func() bool {
		log := s.lastWorker().Output()
		// Node indents the further lines of an entry.
		return slices.ContainsFunc(strings.Split(strings.ReplaceAll(log, "\n ", ""), "\n"), func(line string) bool {
			return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
		})
	})
}

// A supervisor restarts a worker whose ID source is wrong, more often than the delivery limit.
// TestEveryIDMissingStopsTheWorker covers the brokers that have no delivery limit.
func TestRestartLoopWithAWrongIDSourceLosesNoMessage(t *testing.T) {
	const deliveryLimit = 5
	forEachTarget(t, targetsWhere(func(g target) bool { return g.variant == "quorum" || g.adapter == "jetstream" || g.adapter == "sqs" }), func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{deliveryLimit: deliveryLimit, ackTimeout: 5 * time.Second})
		s.sendRounds(2)
		s.idSource = "wrong"
		for range deliveryLimit + 1 {
			s.wantConfigError()
		}
		// A count is the message's delivery number, followed by the limit.
		if counts := s.ledger("count", ""); !slices.Contains(counts, "4/5") && !slices.Contains(counts, "5/5") {
			t.Fatalf("the adapter never reported a count near the limit: %v", counts)
		}
		s.idSource = ""
		s.startWorker("")
		s.verifyExactlyOnce()
	})
}

// More handlers hang than there are slots, and they ignore their cancellation.
func TestHungHandlersTimeOutAndDoNotBlockTheWorker(t *testing.T) {
	forEachTarget(t, loopTargets(), func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{ackTimeout: 10 * time.Second})
		s.tuning = tuning{Consumer: "regrant", MaxAttempts: 2, DrainTimeout: 100 * time.Millisecond}
		hung := s.sendFaulty(1, consumer.ReasonHandlerFailed, event{Fault: "hang"})
		w := s.startWorker("")
		s.await("a hung handler", func() bool { return len(s.ledger("hang", "")) > 0 })
		s.stopWorker(w)

		s.tuning.HandlerTimeout = time.Second
		hung = append(hung, s.sendFaulty(concurrency, consumer.ReasonHandlerFailed, event{Fault: "hang"})...)
		w = s.startWorker("")
		s.await("every handler to hang", func() bool { return len(missing(hung, s.ledger("hang", "1"))) == 0 })
		s.sendUntilSettled()
		s.verifyExactlyOnce()
		s.stopWorker(w)
	})
}

// sendUntilSettled keeps healthy events coming, so that the failures do not look like an outage.
func (s *scenario) sendUntilSettled() {
	s.t.Helper()
	pending := slices.Clone(s.messages)
	s.await("the bad messages", func() bool {
		if n := len(s.events); len(s.ledger("effect", "")) >= n {
			s.events = append(s.events, fmt.Sprint(s.name, "-", n))
			s.publish(s.t, s.message(strconv.Itoa(n%orderKeyCount), event{ID: s.events[n]}))
		}
		return len(missing(pending, s.ledger("settled", ""))) == 0
	})
}

func TestFailingKeyDelaysOnlyItself(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{ackTimeout: 10 * time.Second})
		s.tuning.MaxAttempts = 1000
		s.publish(t, s.message("stuck", event{ID: s.name + "-poison", Poison: true}))
		var followers []string
		for i := range 20 {
			followers = append(followers, fmt.Sprint(s.name, "-follower", i))
			s.publish(t, s.message("stuck", event{ID: followers[i]}))
		}
		w := s.startWorker("")
		s.await("the failure", func() bool { return len(s.ledger("granted", "")) > 0 })
		s.sendRounds(2)
		s.awaitEffects()
		if waiting := missing(followers, s.ledger("effect", "")); len(waiting) != len(followers) {
			t.Errorf("only %v waited for the failing event of their key, want all 20", waiting)
		}
		s.stopWorker(w)
		s.await("the key's messages to return", func() bool { return s.backlog() > len(followers) })
	})
}

func TestMessageThatCrashesAServiceWorkerIsDeadLettered(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.tuning.Consumer = "regrant"
		s.superviseCrashes()
		// The consumer grants an expired lease again, which repeats the effects that the first crash
		// interrupted. After that, the worker runs the suspect message alone.
		if repeats := len(s.ledger("effect", "")) - len(s.events); repeats >= concurrency {
			t.Errorf("%d effects were repeated, want fewer than the worker's concurrency", repeats)
		}
		s.awaitEffects()
		s.verifyDeadLetters()
	})
}

func TestMessageThatCrashesAnInboxWorkerIsDeadLettered(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.useInbox()
		s.tuning.RetryPeriod = 30 * time.Second // longer than a redelivery, so that the last try must wait
		s.superviseCrashes()
		s.verifyExactlyOnce()
		if len(s.ledger("parked", "")) == 0 {
			t.Error("the message was not parked for its last try")
		}
	})
}

// superviseCrashes sends a message that kills its worker, among healthy ones. It restarts the worker
// until all are acknowledged and the dead letter exists.
func (s *scenario) superviseCrashes() {
	const crashesMax = 8
	s.sendRounds(1)
	s.sendFaulty(1, consumer.ReasonCrashed, event{Fault: "crash"})
	s.sendRounds(1)
	w := s.startWorker("")
	s.await("all messages", func() bool {
		if w.Exited() {
			if w.ExitCode() != -1 || len(s.workers) > crashesMax {
				s.t.Fatalf("worker %d exited with code %d, want only kills and at most 8 of them", len(s.workers), w.ExitCode())
			}
			w = s.startWorker("")
		}
		// A superseded parked copy counts as settled, although its successor has yet to kill a worker.
		return len(missing(s.messages, s.ledger("settled", ""))) == 0 && s.deadLetters() >= len(s.bad)
	})
}

// Without Skip, these leading messages would stop the worker.
func TestSkippedMessagesAreAcknowledgedWithoutRunning(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		for i := range orderKeyCount {
			m := s.message(strconv.Itoa(i), event{})
			if m.Headers = map[string]string{"skip": "yes"}; g.adapter == "kafka" {
				m.Body = nil // a tombstone
			}
			s.publish(t, m)
		}
		s.startWorker("")
		s.awaitSettled()
		s.sendRounds(1)
		s.verifyExactlyOnce()
		s.await("the acknowledgements", func() bool { return s.backlog() == 0 })
	})
}
