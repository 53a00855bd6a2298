package conformance

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// A target is {broker adapter, queue type, TypeScript worker}. A scenario's workers are separate
// processes, and its ledger lists their deliveries and effects. sendRounds publishes events with
// duplicates. verifyExactlyOnce checks that each event had one effect, and that only the messages
// from sendBad were dead-lettered.

// The test is not parallel, because it kills the shared brokers.
func TestBrokerRestartLosesNothingAndPublishersReportTheOutage(t *testing.T) {
	for _, broker := range []string{"rabbitmq", "kafka", "jetstream", "sqs", "redis"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()
			server := must(adapters[broker].server())(t)
			if broker == "redis" {
				syncEveryWrite(t, server)
			}
			var scenes []*scenario
			var mustFailPublishing []*queue
			for _, g := range targets {
				if g.adapter == broker || g.adapter == "amqp10" && broker == "rabbitmq" {
					s := newScenario(t, g, queueOptions{})
					s.startWorker("")
					s.sendRounds(1)
					scenes = append(scenes, s)
					if broker == "rabbitmq" {
						mustFailPublishing = append(mustFailPublishing, s.queue)
					}
				}
			}
			if broker != "rabbitmq" { // these clients may still send a failed message after the restart
				mustFailPublishing = append(mustFailPublishing, newQueue(t, target{adapter: broker}, queueOptions{}))
			}
			// The workers are connected and hold messages when the broker dies.
			for _, s := range scenes {
				s.awaitSettled()
			}
			var sending sync.WaitGroup
			for _, s := range scenes {
				s.extraHandlerTime = 500 * time.Millisecond
				sending.Go(func() { s.sendRounds(2) })
			}
			sending.Wait()
			server.kill()
			for _, q := range mustFailPublishing {
				q.wantUnavailable(t)
			}
			time.Sleep(2 * ackTimeout)
			check(t, server.start())
			for _, s := range scenes {
				s.extraHandlerTime = 0
				s.sendRounds(2)
			}
			for _, s := range scenes {
				s.verifyExactlyOnce()
			}
		})
	}
}

func TestDuplicatesRunOnceAndBadMessagesAreDeadLettered(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		w := s.startWorker("")
		s.sendRounds(1)
		s.awaitSettled()
		// With these headers, a copy exceeds the ten attributes that SQS allows.
		headers := map[string]string{}
		for i := range 8 {
			headers[fmt.Sprint("h", i)] = "välue"
		}
		s.sendBad(consumer.ReasonHandlerFailed, event{ID: s.name + "-poison", Poison: true}, headers)
		s.sendBad(consumer.ReasonNoID, event{}, headers)
		s.sendBad(consumer.ReasonMismatch, event{ID: s.events[0], SleepMs: 99}, headers)
		s.sendRounds(3)
		for id, m := range s.verifyExactlyOnce() {
			if m.Header("h7") != "välue" || m.Header(consumer.HeaderError) == "" || !strings.Contains(m.Header(consumer.HeaderTopic), s.name) || len(m.Body) == 0 {
				t.Errorf("dead letter %s = %v %s, want its original headers and body, an error and its topic", id, m.Headers, m.Body)
			}
		}
		s.await("the acknowledgements", func() bool { return s.backlog() == 0 })
		s.stopWorker(w)
		if n := s.backlog(); n != 0 {
			t.Errorf("%d messages returned to the broker after a clean stop, want 0", n)
		}
		if strings.Contains(w.Output(), "operation=close") {
			t.Error("the session did not close cleanly")
		}
	})
}

// Under the HOLD policy, an event whose worker died is in doubt and is not granted again. Its message
// is parked in a retry queue until the test resolves the event, as an operator would.
func TestKilledWorkersRepeatNoEffectUnderHold(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.useShortLease()
		s.crashAtEveryPoint()
		if len(s.ledger("parked", "")) == 0 {
			t.Error("no message was parked, so no crash left an event in doubt")
		}
	})
}

// An inbox records the event in the worker's own database, in the same transaction as the effect.
func TestKilledWorkersRepeatNoEffectWithAnInbox(t *testing.T) {
	forEachTarget(t, loopTargets(), func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.useInbox()
		s.crashAtEveryPoint()
	})
}

// crashAtEveryPoint lets one worker kill itself at each crash point, and a last one finish the events.
func (s *scenario) crashAtEveryPoint() {
	for _, point := range []string{"before-effect", "after-effect", "before-ack"} {
		s.sendRounds(1)
		w := s.startWorker(point)
		s.await("a crash "+point, w.Exited)
		if w.ExitCode() != -1 {
			s.t.Fatalf("the worker exited with code %d, want it killed by a signal", w.ExitCode())
		}
	}
	s.startWorker("")
	s.verifyExactlyOnce()
}

// The outage outlasts the lease and five broker timeouts. It begins with idle handlers,
// because a loop whose handlers are all busy fetches nothing anyway.
func TestWarifuOutageDoesNotUseUpTheDeliveryLimit(t *testing.T) {
	const deliveryLimit = 5
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{deliveryLimit: deliveryLimit, ackTimeout: 3 * time.Second})
		s.warifu = must(startWarifu(s.dir))(t)
		t.Cleanup(func() { s.warifu.Kill() })
		s.useShortLease()
		restarted := s.startWorker("")
		s.startWorker("")
		s.sendRounds(1)
		s.awaitSettled()

		s.warifu.Kill()
		s.sendRounds(3)
		time.Sleep(s.ackTimeout)
		restarted.Kill()
		s.startWorker("")
		time.Sleep(deliveryLimit * s.ackTimeout)
		check(t, s.warifu.start())
		s.verifyExactlyOnce()
		// Kafka counts no deliveries, and repeats them in every rebalance.
		if n := len(s.ledger("delivered", "")) - len(s.ledger("parked", "")); g.adapter != "kafka" && n > 2*len(s.messages) {
			t.Errorf("%d deliveries of %d messages, want at most two each", n, len(s.messages))
		}
	})
}

func TestSlowHandlerKeepsItsMessage(t *testing.T) {
	timed := []target{{adapter: "jetstream"}, {adapter: "sqs"}, {adapter: "redis"}, {"jetstream", "", true}, {"sqs", "", true}}
	forEachTarget(t, timed, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{ackTimeout: 3 * time.Second})
		s.useInbox()
		e := event{ID: "slow", SleepMs: int(5 * s.ackTimeout.Milliseconds())}
		s.events = append(s.events, e.ID)
		s.publish(t, s.message("0", e))
		s.startWorker("")
		s.verifyExactlyOnce()
		// A busy machine can delay a keep-alive. Without any, there are four or five deliveries.
		if n := len(s.ledger("delivered", "")); n > 2 {
			t.Errorf("%d deliveries, want at most 2", n)
		}
	})
}

func TestEventsOfOneKeyRunInPublicationOrder(t *testing.T) {
	forEachTarget(t, slices.DeleteFunc(slices.Clone(targets), func(g target) bool { return !g.ordered() }), func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.publishToOneKey()
		s.wantPublicationOrder()
	})
}

// SQS hides the messages of a response that never reached its worker, and then delivers them again.
func TestSQSFIFOKeepsTheOrderAfterALostResponse(t *testing.T) {
	forEachTarget(t, []target{{"sqs", "fifo", false}, {"sqs", "fifo", true}}, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.publishToOneKey()
		ctx, lost := timeoutContext(t), 0
		session := must(s.broker(t).Connect(ctx, consumer.Subscription{MaxInFlight: concurrency}))(t)
		for lost == 0 { // a poll can end empty on a busy machine
			check(t, session.Fetch(ctx, concurrency, func(consumer.Delivery) { lost++ }))
		}
		check(t, session.Close(ctx))
		if lost != concurrency {
			t.Fatalf("the response had %d messages, want %d", lost, concurrency)
		}
		s.wantPublicationOrder()
	})
}

// A JetStream pull cannot be cancelled, and receives whatever the worker returns while it is open.
func TestJetStreamKeepsTheOrderAcrossADeploy(t *testing.T) {
	forEachTarget(t, []target{{adapter: "jetstream"}, {"jetstream", "", true}}, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.useInbox()
		w := s.startWorker("")
		s.sendRounds(1)
		s.awaitSettled()
		earlier := len(s.ledger("delivered", ""))
		for i := range concurrency - 1 {
			e := event{ID: fmt.Sprint("e", i), SleepMs: 200}
			s.events = append(s.events, e.ID)
			s.publish(t, s.message("0", e))
		}
		s.await("the deliveries", func() bool { return len(missing(s.messages, s.ledger("delivered", ""))) == 0 })
		s.stopWorker(w)
		if got := s.ledger("delivered", "")[earlier:]; len(got) != concurrency-1 {
			t.Errorf("the stopping worker received %v, want each message once", got)
		}
		s.startWorker("")
		s.verifyExactlyOnce()
		if effects := s.ledger("effect", ""); !slices.Equal(effects[orderKeyCount:], s.events[orderKeyCount:]) {
			t.Errorf("effects = %v after the deliveries %v, want publication order", effects, s.ledger("delivered", "1"))
		}
	})
}

// publishToOneKey sends as many events as one fetch returns. Each takes less time than the one before.
func (s *scenario) publishToOneKey() {
	for i := range concurrency {
		e := event{ID: fmt.Sprint("e", i), SleepMs: 50 * (concurrency - i)}
		s.events = append(s.events, e.ID)
		s.publish(s.t, s.message("0", e))
	}
}

func (s *scenario) wantPublicationOrder() {
	s.t.Helper()
	s.useInbox() // parking would change the order, and the inbox parks nothing
	s.startWorker("")
	s.verifyExactlyOnce()
	if effects := s.ledger("effect", ""); !slices.Equal(effects, s.events) {
		s.t.Errorf("effects = %v, want publication order", effects)
	}
}

func TestEventsRunOnceWhileWorkersJoinAndLeave(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.extraHandlerTime = 200 * time.Millisecond
		first := s.startWorker("")
		s.sendRounds(1)
		s.awaitSettled()
		s.startWorker("")
		s.await("both workers to get events", func() bool {
			if len(s.events)-len(s.ledger("effect", "")) < orderKeyCount {
				s.sendRounds(2)
			}
			return len(s.ledger("effect", "1")) > 0
		})
		s.sendRounds(2)
		s.stopWorker(first)
		s.sendRounds(1)
		s.verifyExactlyOnce()
	})
}

// If no message has an event ID, the configuration is wrong, so nothing may be dead-lettered.
func TestEveryIDMissingStopsTheWorker(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		for i := range 2 * orderKeyCount {
			s.publish(t, s.message(fmt.Sprint(i%orderKeyCount), event{}))
		}
		s.wantConfigError()
		s.await("the messages to return", func() bool { return s.backlog() == len(s.messages) })
		if n := s.deadLetters(); n != 0 {
			t.Errorf("%d dead letters, want 0", n)
		}
	})
}

func TestMissingDestinationStopsTheWorker(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{noDeadLetter: true})
		s.sendRounds(1)
		s.wantConfigError()
		if delivered := s.ledger("delivered", ""); len(delivered) > 0 || !strings.Contains(s.workers[0].Output(), "dead") {
			t.Errorf("the worker fetched %v, or did not name the destination", delivered)
		}
	})
}

func (s *scenario) wantConfigError() {
	w := s.startWorker("")
	s.await("the worker to stop", w.Exited)
	if w.ExitCode() != exitConfig {
		s.t.Fatalf("the worker exited with code %d, want that of a configuration error", w.ExitCode())
	}
}

// These brokers keep messages for longer than Warifu's default retention of two days.
func TestOnlyADeclaredRetentionIsShorterThanTheBrokers(t *testing.T) {
	var readable []target
	for _, g := range targets {
		if g.variant == "" && g.adapter != "redis" {
			readable = append(readable, g)
		}
	}
	forEachTarget(t, readable, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.tuning.Consumer = s.name + "-declared"
		check(t, s.warifu.declare(s.tuning.Consumer, "REGRANT", time.Minute, "--redelivery-window", "1d"))
		w := s.startWorker("")
		s.await("the warning", func() bool { return strings.Contains(w.Output(), consumer.WarnRetentionTooShort) })

		s = newScenario(t, g, queueOptions{})
		s.tuning.Consumer = "undeclared"
		w = s.startWorker("")
		s.sendRounds(1)
		s.awaitSettled()
		var record struct{ ClaimedAt, ExpiresAt time.Time }
		check(t, json.Unmarshal([]byte(must(s.claims("get", "--output", "json", "undeclared", s.events[0]))(t)), &record))
		if kept := record.ExpiresAt.Sub(record.ClaimedAt); kept <= 48*time.Hour || strings.Contains(w.Output(), consumer.WarnRetentionTooShort) {
			t.Errorf("an undeclared consumer keeps a record for %s, want more than two days and no warning:\n%s", kept, w.Output())
		}
	})
}
