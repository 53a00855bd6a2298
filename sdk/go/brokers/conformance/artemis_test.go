package conformance

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/brokers/amqp10"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// A scenario's workers are separate processes, and its ledger lists what they did. sendRounds
// publishes events with duplicates, and sendBad a message that must be dead-lettered for the given
// reason. verifyExactlyOnce checks that each event had one effect, and that only those were dead-lettered.

func TestArtemisRunsEventsOnceAndDeadLettersBadMessages(t *testing.T) {
	t.Parallel()
	s := newScenario(t, artemisTargets[0], queueOptions{})
	w := s.startWorker("")
	s.sendRounds(1)
	s.awaitSettled()
	s.sendBad(consumer.ReasonHandlerFailed, event{ID: s.name + "-poison", Poison: true}, nil)
	s.sendBad(consumer.ReasonNoID, event{}, nil)
	s.sendBad(consumer.ReasonMismatch, event{ID: s.events[0], SleepMs: 99}, nil)
	s.sendRounds(1)
	s.verifyExactlyOnce()
	if s.stopWorker(w); s.backlog() != 0 {
		t.Errorf("%d messages returned to the broker after a clean stop, want 0", s.backlog())
	}
}

// Workers are killed before and after an effect, and before an acknowledgement. An interrupted event
// is in doubt, and its message is parked in a retry queue until the test resolves it as an operator.
// crashAtEveryPoint ends with verifyExactlyOnce.
func TestArtemisWorkerCrashesRepeatNoEffect(t *testing.T) {
	t.Parallel()
	s := newScenario(t, artemisTargets[0], queueOptions{})
	s.useShortLease()
	s.crashAtEveryPoint()
	if len(s.ledger("parked", "")) == 0 {
		t.Error("no message was parked, so no crash left an event in doubt")
	}
}

// eachRunningArtemis runs a test once its worker has handled some events. It then verifies
// that each event ran once.
func eachRunningArtemis(t *testing.T, test func(*scenario, *artemis)) {
	t.Helper()
	forEachTarget(t, artemisTargets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.startWorker("")
		s.sendRounds(1)
		s.awaitSettled()
		test(s, connectArtemis(t))
		s.verifyExactlyOnce()
	})
}

func TestArtemisWorkerResumesAfterItsQueueIsRecreated(t *testing.T) {
	eachRunningArtemis(t, func(s *scenario, a *artemis) {
		a.deleteQueue(s.Name)
		// The worker attaches again before the operator creates the queue.
		s.await("a new link", func() bool {
			return strings.Count(s.lastWorker().Output(), "retrying") > 1 || strings.Contains(a.manage("broker", "getAddressNames"), `"`+s.Name+`"`)
		})
		a.createQueue(s.Name, s.Name, "ANYCAST")
		s.sendRounds(2)
	})
}

func TestArtemisWorkerContinuesAfterItsQueueIsPurged(t *testing.T) {
	eachRunningArtemis(t, func(s *scenario, a *artemis) {
		// The worker holds the first message during the purge, and never gets the second.
		held := event{ID: s.name + "-held", SleepMs: 1000}
		s.events = append(s.events, held.ID)
		s.publish(s.t, s.message("0", held))
		s.await("the delivery", func() bool { return len(missing(s.messages, s.ledger("delivered", ""))) == 0 })
		a.manage("queue."+s.Name, "pause")
		s.publish(s.t, outbox.Message{Event: outbox.Event{ID: "purged", Body: []byte(`{"id":"purged"}`)}})
		a.manage("queue."+s.Name, "removeAllMessages")
		a.manage("queue."+s.Name, "resume")
		s.sendRounds(2)
	})
}

func TestArtemisDeadLetterSurvivesAMissingDeadLetterQueue(t *testing.T) {
	eachRunningArtemis(t, func(s *scenario, a *artemis) {
		a.deleteQueue(s.dead.Name)
		s.sendBad(consumer.ReasonNoID, event{}, nil)
		s.await("an attempt to copy", func() bool {
			return strings.Contains(s.lastWorker().Output(), "forward") || len(missing(s.messages, s.ledger("settled", ""))) == 0
		})
		s.sendRounds(1)
		a.createQueue(s.dead.Name, s.dead.Name, "ANYCAST")
	})
}

func TestArtemisPublishFailsIfNoQueueWouldGetTheEvent(t *testing.T) {
	forEachTarget(t, artemisTargets, func(t *testing.T, g target) {
		q, a := newQueue(t, g, queueOptions{}), connectArtemis(t)
		a.createQueue(q.Name+".topic", q.Name+".subscription", "MULTICAST")
		a.manage("broker", "createAddress", q.Name+".unsubscribed", "MULTICAST")
		a.manage("broker", "createAddress", q.Name+".both", "MULTICAST,ANYCAST")
		a.createQueue(q.Name+".both", q.Name+".both", "ANYCAST")
		// Each topic has the queue that must get its event, or none if publishing must fail.
		queues := map[string]string{".topic": ".subscription", ".both": ".both", ".unsubscribed": "", ".missing": ""}
		if g.variant == "auto" {
			queues[".missing"] = ".missing"
		}
		for topic, queue := range queues {
			err := q.publisher.Publish(timeoutContext(t), []outbox.Message{{Event: outbox.Event{ID: "1", Topic: q.Name + topic}}})[0]
			if queue == "" && !errors.Is(err, outbox.ErrNoTopic) || queue != "" && (err != nil || a.count(q.Name+queue) != 1) {
				t.Errorf("topic %s: error = %v, want one event in queue %q, or ErrNoTopic without a queue", topic, err, queue)
			}
		}
	})
}

// Without the manage permission, the publisher cannot learn whether a topic has subscribers.
func TestArtemisPublisherWithoutManageRightsRefusesTopics(t *testing.T) {
	t.Parallel()
	// Only the user "creator" may create a missing queue.
	for user, missing := range map[string]error{"sender": outbox.ErrForbidden, "creator": nil} {
		q, a := newQueue(t, artemisTargets[0], queueOptions{}), connectArtemis(t)
		a.createQueue(q.Name+".topic", q.Name+".subscription", "MULTICAST")
		p := amqp10.NewPublisher(amqp10URL(withUser(q.URL, user)))
		t.Cleanup(p.Close)
		for topic, want := range map[string]error{q.Name: nil, q.Name + ".topic": outbox.ErrForbidden, q.Name + ".missing": missing} {
			if err := p.Publish(timeoutContext(t), []outbox.Message{{Event: outbox.Event{ID: "1", Topic: topic}}})[0]; !errors.Is(err, want) {
				t.Errorf("user %s to %s: error = %v, want %v", user, topic, err, want)
			}
		}
		if q.backlog() != 1 || missing == nil && a.count(q.Name+".missing") != 1 {
			t.Errorf("user %s: a confirmed event is not in its queue", user)
		}
	}
}

// A message from a JMS topic asks for multicast routing, which no destination has.
func TestArtemisDeadLettersMessagesFromATopicSubscription(t *testing.T) {
	t.Parallel()
	q, a := newQueue(t, artemisTargets[1], queueOptions{}), connectArtemis(t)
	q.topic = q.Name + ".topic"
	a.createQueue(q.topic, q.Name+".subscription", "MULTICAST")
	source := q.topic + "::" + q.Name + ".subscription"
	auto := "auto." + q.name
	a.createQueue(auto, auto+".subscription", "MULTICAST")
	for name, cfg := range map[string]amqp10.Config{
		"a topic with auto-creation":     {Address: auto},
		"a topic as the source":          {Address: q.topic, DeadLetter: q.dead.Name, Parking: q.Name + ".parked"},
		"destinations on the same topic": {Address: source},
		"a missing destination":          {Address: q.Name, DeadLetter: q.Name + ".missing"},
	} {
		if _, err := amqp10.New(amqp10URL(q.URL), cfg).Inspect(timeoutContext(t)); !errors.Is(err, consumer.ErrConfig) {
			t.Errorf("%s: Inspect = %v, want ErrConfig", name, err)
		}
	}
	q.sendAMQP(t, &goamqp.Message{Annotations: goamqp.Annotations{"x-opt-jms-dest": int8(1), "x-opt-routing-type": int8(0)}, Value: "x"})
	broker := amqp10.New(amqp10URL(q.URL), amqp10.Config{Address: source, DeadLetter: q.dead.Name, Parking: q.Name + ".parked"})
	_, stop := q.consume(t, consumer.Config{Broker: broker, ID: func(*consumer.Message) (string, error) { return q.name, nil }},
		func(*consumer.Message) error { return consumer.Permanent(errors.New("bad")) })
	defer stop()
	if m := fetch(t, q.dead, 1)[0]; string(m.Body) != "x" {
		t.Errorf("dead letter = %+v, want the body x", m)
	}
}

func TestArtemisReplayEndsAtAnEmptyQueue(t *testing.T) {
	t.Parallel()
	q := newQueue(t, artemisTargets[0], queueOptions{})
	c, stop := q.consume(t, consumer.Config{ID: consumer.MessageID()}, func(*consumer.Message) error { return nil })
	stop()
	q.topic = q.dead.Name
	for n := range 3 {
		q.sendAMQP(t, &goamqp.Message{Properties: &goamqp.MessageProperties{MessageID: fmt.Sprint(q.name, "-", n)}, Data: [][]byte{make([]byte, 3<<20)}})
	}
	if result, err := c.Replay(timeoutContext(t), consumer.ReplayOptions{}); err != nil || result.Replayed != 3 {
		t.Errorf("Replay = %+v, %v; want 3 replayed", result, err)
	}
}
