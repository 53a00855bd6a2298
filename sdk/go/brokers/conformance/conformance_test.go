package conformance

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// The test is not parallel, because it kills the shared brokers.
func TestBrokerRestartLosesNothingAndPublishersReportTheOutage(t *testing.T) {
	for _, broker := range []string{"rabbitmq", "kafka", "jetstream", "sqs", "redis"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()
			server := must(adapters[broker].server())(t)
			if broker == "redis" {
				syncEveryWrite(t, server)
			}
			var scenes []*scene
			var rejecting []*queue
			for _, g := range targets {
				if g.adapter == broker || g.adapter == "amqp10" && broker == "rabbitmq" {
					s := newScene(t, g, queueOptions{})
					s.start("")
					s.send(1)
					scenes = append(scenes, s)
					if broker == "rabbitmq" {
						rejecting = append(rejecting, s.queue)
					}
				}
			}
			if broker != "rabbitmq" { // these clients may still send a failed message after the restart
				rejecting = append(rejecting, newQueue(t, target{adapter: broker}, queueOptions{}))
			}
			// The workers are connected and hold messages when the broker dies.
			for _, s := range scenes {
				s.drain()
			}
			var sending sync.WaitGroup
			for _, s := range scenes {
				s.slow = 500 * time.Millisecond
				sending.Go(func() { s.send(2) })
			}
			sending.Wait()
			server.kill()
			for _, q := range rejecting {
				q.wantUnavailable(t)
			}
			time.Sleep(2 * ackTimeout)
			check(t, server.start())
			for _, s := range scenes {
				s.slow = 0
				s.send(2)
			}
			for _, s := range scenes {
				s.verify()
			}
		})
	}
}

func TestDuplicatesAndBadMessages(t *testing.T) {
	each(t, targets, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		w := s.start("")
		s.send(1)
		s.drain()
		// With these headers, a copy exceeds the ten attributes that SQS allows.
		headers := map[string]string{}
		for i := range 8 {
			headers[fmt.Sprint("h", i)] = "välue"
		}
		s.sendBad(consumer.ReasonHandlerFailed, event{ID: s.name + "-poison", Poison: true}, headers)
		s.sendBad(consumer.ReasonNoID, event{}, headers)
		s.sendBad(consumer.ReasonMismatch, event{ID: s.events[0], SleepMs: 99}, headers)
		s.send(3)
		for id, m := range s.verify() {
			if m.Header("h7") != "välue" || m.Header(consumer.HeaderError) == "" || !strings.Contains(m.Header(consumer.HeaderTopic), s.name) || len(m.Body) == 0 {
				t.Errorf("dead letter %s = %v %s", id, m.Headers, m.Body)
			}
		}
		s.await("the acknowledgements", func() bool { return s.backlog() == 0 })
		s.stop(w)
		if n := s.backlog(); n != 0 {
			t.Errorf("%d messages returned to the broker", n)
		}
		if strings.Contains(w.Output(), "operation=close") {
			t.Error("the session did not close cleanly")
		}
	})
}

func TestKillUnderHold(t *testing.T) {
	each(t, targets, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		s.useShortLease()
		s.crashAtEveryPoint()
		if len(s.ledger("parked", "")) == 0 {
			t.Error("no message was parked")
		}
	})
}

func TestKillWithInbox(t *testing.T) {
	each(t, loopTargets(), func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		s.useInbox()
		s.crashAtEveryPoint()
	})
}

func (s *scene) crashAtEveryPoint() {
	for _, point := range []string{"before-effect", "after-effect", "before-ack"} {
		s.send(1)
		w := s.start(point)
		s.await("a crash "+point, w.Exited)
		if w.ExitCode() != -1 {
			s.t.Fatalf("the worker exited with code %d", w.ExitCode())
		}
	}
	s.start("")
	s.verify()
}

// The outage outlasts the lease and five broker timeouts. It begins with idle handlers,
// because a loop whose handlers are all busy fetches nothing anyway.
func TestWarifuOutage(t *testing.T) {
	const deliveryLimit = 5
	each(t, targets, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{deliveryLimit: deliveryLimit, ackTimeout: 3 * time.Second})
		s.warifu = must(startWarifu(s.dir))(t)
		t.Cleanup(func() { s.warifu.Kill() })
		s.useShortLease()
		restarted := s.start("")
		s.start("")
		s.send(1)
		s.drain()

		s.warifu.Kill()
		s.send(3)
		time.Sleep(s.ackTimeout)
		restarted.Kill()
		s.start("")
		time.Sleep(deliveryLimit * s.ackTimeout)
		check(t, s.warifu.start())
		s.verify()
		// Kafka counts no deliveries, and repeats them in every rebalance.
		if n := len(s.ledger("delivered", "")) - len(s.ledger("parked", "")); g.adapter != "kafka" && n > 2*len(s.messages) {
			t.Errorf("%d deliveries of %d messages", n, len(s.messages))
		}
	})
}

func TestSlowHandlerKeepsItsMessage(t *testing.T) {
	timed := []target{{adapter: "jetstream"}, {adapter: "sqs"}, {adapter: "redis"}, {"jetstream", "", true}, {"sqs", "", true}}
	each(t, timed, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{ackTimeout: 3 * time.Second})
		s.useInbox()
		e := event{ID: "slow", SleepMs: int(5 * s.ackTimeout.Milliseconds())}
		s.events = append(s.events, e.ID)
		s.publish(t, s.message("0", e))
		s.start("")
		s.verify()
		// A busy machine can delay a keep-alive. Without any, there are four or five deliveries.
		if n := len(s.ledger("delivered", "")); n > 2 {
			t.Errorf("%d deliveries", n)
		}
	})
}

func TestOrderWithinAKey(t *testing.T) {
	each(t, slices.DeleteFunc(slices.Clone(targets), func(g target) bool { return !g.ordered() }), func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		s.publishToOneKey()
		s.wantPublicationOrder()
	})
}

// SQS hides the messages of a response that never reached its worker, and then delivers them again.
func TestOrderAfterALostResponse(t *testing.T) {
	each(t, []target{{"sqs", "fifo", false}, {"sqs", "fifo", true}}, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		s.publishToOneKey()
		ctx, lost := deadline(t), 0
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
func TestOrderAcrossADeploy(t *testing.T) {
	each(t, []target{{adapter: "jetstream"}, {"jetstream", "", true}}, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		s.useInbox()
		w := s.start("")
		s.send(1)
		s.drain()
		earlier := len(s.ledger("delivered", ""))
		for i := range concurrency - 1 {
			e := event{ID: fmt.Sprint("e", i), SleepMs: 200}
			s.events = append(s.events, e.ID)
			s.publish(t, s.message("0", e))
		}
		s.await("the deliveries", func() bool { return len(missing(s.messages, s.ledger("delivered", ""))) == 0 })
		s.stop(w)
		if got := s.ledger("delivered", "")[earlier:]; len(got) != concurrency-1 {
			t.Errorf("the stopping worker received %v", got)
		}
		s.start("")
		s.verify()
		if effects := s.ledger("effect", ""); !slices.Equal(effects[keys:], s.events[keys:]) {
			t.Errorf("order = %v, after the deliveries %v", effects, s.ledger("delivered", "1"))
		}
	})
}

// publishToOneKey sends as many events as one fetch returns. Each takes less time than the one before.
func (s *scene) publishToOneKey() {
	for i := range concurrency {
		e := event{ID: fmt.Sprint("e", i), SleepMs: 50 * (concurrency - i)}
		s.events = append(s.events, e.ID)
		s.publish(s.t, s.message("0", e))
	}
}

func (s *scene) wantPublicationOrder() {
	s.t.Helper()
	s.useInbox() // parking would change the order, and the inbox parks nothing
	s.start("")
	s.verify()
	if effects := s.ledger("effect", ""); !slices.Equal(effects, s.events) {
		s.t.Errorf("order = %v", effects)
	}
}

func TestRebalance(t *testing.T) {
	each(t, targets, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		s.slow = 200 * time.Millisecond
		first := s.start("")
		s.send(1)
		s.drain()
		s.start("")
		s.await("both workers to get events", func() bool {
			if len(s.events)-len(s.ledger("effect", "")) < keys {
				s.send(2)
			}
			return len(s.ledger("effect", "1")) > 0
		})
		s.send(2)
		s.stop(first)
		s.send(1)
		s.verify()
	})
}

func TestEveryIDMissingStopsTheWorker(t *testing.T) {
	each(t, targets, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		for i := range 2 * keys {
			s.publish(t, s.message(fmt.Sprint(i%keys), event{}))
		}
		s.wantConfigError()
		s.await("the messages to return", func() bool { return s.backlog() == len(s.messages) })
		if n := s.deadLetters(); n != 0 {
			t.Errorf("%d dead letters", n)
		}
	})
}

func TestMissingDestinationStopsTheWorker(t *testing.T) {
	each(t, targets, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{noDeadLetter: true})
		s.send(1)
		s.wantConfigError()
		if delivered := s.ledger("delivered", ""); len(delivered) > 0 || !strings.Contains(s.workers[0].Output(), "dead") {
			t.Errorf("the worker fetched %v, or did not name the destination", delivered)
		}
	})
}

func (s *scene) wantConfigError() {
	w := s.start("")
	s.await("the worker to stop", w.Exited)
	if w.ExitCode() != exitConfig {
		s.t.Fatalf("the worker exited with code %d", w.ExitCode())
	}
}

// These brokers keep messages for longer than Warifu's default retention of two days.
func TestShortRetentionIsReported(t *testing.T) {
	var readable []target
	for _, g := range targets {
		if g.variant == "" && g.adapter != "redis" {
			readable = append(readable, g)
		}
	}
	each(t, readable, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		w := s.start("")
		s.await("the warning", func() bool { return strings.Contains(w.Output(), consumer.WarnRetentionTooShort) })
	})
}
