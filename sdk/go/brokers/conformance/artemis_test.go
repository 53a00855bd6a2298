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

func TestArtemisHandlesAndDeadLetters(t *testing.T) {
	t.Parallel()
	s := newScene(t, artemisTargets[0], queueOptions{})
	w := s.start("")
	s.send(1)
	s.drain()
	s.sendBad(consumer.ReasonHandlerFailed, event{ID: s.name + "-poison", Poison: true}, nil)
	s.sendBad(consumer.ReasonNoID, event{}, nil)
	s.sendBad(consumer.ReasonMismatch, event{ID: s.events[0], SleepMs: 99}, nil)
	s.send(1)
	s.verify()
	if s.stop(w); s.backlog() != 0 {
		t.Errorf("%d messages returned to the broker", s.backlog())
	}
}

func TestArtemisSurvivesCrashesAndParks(t *testing.T) {
	t.Parallel()
	s := newScene(t, artemisTargets[0], queueOptions{})
	s.useShortLease()
	s.crashAtEveryPoint()
	if len(s.ledger("parked", "")) == 0 {
		t.Error("no message was parked")
	}
}

// eachRunningArtemis starts a test when its worker has handled some events.
func eachRunningArtemis(t *testing.T, test func(*scene, *artemis)) {
	t.Helper()
	each(t, artemisTargets, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		s.start("")
		s.send(1)
		s.drain()
		test(s, connectArtemis(t))
		s.verify()
	})
}

func TestArtemisSourceDeletedAndRecreated(t *testing.T) {
	eachRunningArtemis(t, func(s *scene, a *artemis) {
		a.deleteQueue(s.Name)
		// The worker attaches again before the operator creates the queue.
		s.await("a new link", func() bool {
			return strings.Count(s.lastWorker().Output(), "retrying") > 1 || strings.Contains(a.manage("broker", "getAddressNames"), `"`+s.Name+`"`)
		})
		a.createQueue(s.Name, s.Name, "ANYCAST")
		s.send(2)
	})
}

func TestArtemisSourcePurged(t *testing.T) {
	eachRunningArtemis(t, func(s *scene, a *artemis) {
		// The worker holds the first message during the purge, and never gets the second.
		held := event{ID: s.name + "-held", SleepMs: 1000}
		s.events = append(s.events, held.ID)
		s.publish(s.t, s.message("0", held))
		s.await("the delivery", func() bool { return len(missing(s.messages, s.ledger("delivered", ""))) == 0 })
		a.manage("queue."+s.Name, "pause")
		s.publish(s.t, outbox.Message{Event: outbox.Event{ID: "purged", Body: []byte(`{"id":"purged"}`)}})
		a.manage("queue."+s.Name, "removeAllMessages")
		a.manage("queue."+s.Name, "resume")
		s.send(2)
	})
}

func TestArtemisDeadLetterQueueDeleted(t *testing.T) {
	eachRunningArtemis(t, func(s *scene, a *artemis) {
		a.deleteQueue(s.dead.Name)
		s.sendBad(consumer.ReasonNoID, event{}, nil)
		s.await("an attempt to copy", func() bool {
			return strings.Contains(s.lastWorker().Output(), "forward") || len(missing(s.messages, s.ledger("settled", ""))) == 0
		})
		s.send(1)
		a.createQueue(s.dead.Name, s.dead.Name, "ANYCAST")
	})
}

func TestArtemisPublisherDropsNothing(t *testing.T) {
	each(t, artemisTargets, func(t *testing.T, g target) {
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
			err := q.publisher.Publish(deadline(t), []outbox.Message{{Event: outbox.Event{ID: "1", Topic: q.Name + topic}}})[0]
			if queue == "" && !errors.Is(err, outbox.ErrNoTopic) || queue != "" && (err != nil || a.count(q.Name+queue) != 1) {
				t.Errorf("%s: %v", topic, err)
			}
		}
	})
}

// Without the manage permission, the publisher cannot learn whether a topic has subscribers.
func TestArtemisPublisherThatMayNotManage(t *testing.T) {
	t.Parallel()
	for user, missing := range map[string]error{"sender": outbox.ErrForbidden, "creator": nil} {
		q, a := newQueue(t, artemisTargets[0], queueOptions{}), connectArtemis(t)
		a.createQueue(q.Name+".topic", q.Name+".subscription", "MULTICAST")
		p := amqp10.NewPublisher(amqp10URL(withUser(q.URL, user)))
		t.Cleanup(p.Close)
		for topic, want := range map[string]error{q.Name: nil, q.Name + ".topic": outbox.ErrForbidden, q.Name + ".missing": missing} {
			if err := p.Publish(deadline(t), []outbox.Message{{Event: outbox.Event{ID: "1", Topic: topic}}})[0]; !errors.Is(err, want) {
				t.Errorf("%s to %s: %v", user, topic, err)
			}
		}
		if q.backlog() != 1 || missing == nil && a.count(q.Name+".missing") != 1 {
			t.Errorf("%s lost an event", user)
		}
	}
}

// A message from a JMS topic asks for multicast routing, which no destination has.
func TestArtemisCopiesOfTopicMessages(t *testing.T) {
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
		if _, err := amqp10.New(amqp10URL(q.URL), cfg).Inspect(deadline(t)); !errors.Is(err, consumer.ErrConfig) {
			t.Errorf("%s: %v", name, err)
		}
	}
	q.sendAMQP(t, &goamqp.Message{Annotations: goamqp.Annotations{"x-opt-jms-dest": int8(1), "x-opt-routing-type": int8(0)}, Value: "x"})
	broker := amqp10.New(amqp10URL(q.URL), amqp10.Config{Address: source, DeadLetter: q.dead.Name, Parking: q.Name + ".parked"})
	_, stop := q.consume(t, consumer.Config{Broker: broker, ID: func(*consumer.Message) (string, error) { return q.name, nil }},
		func(*consumer.Message) error { return consumer.Permanent(errors.New("bad")) })
	defer stop()
	if m := fetch(t, q.dead, 1)[0]; string(m.Body) != "x" {
		t.Errorf("dead letter %+v", m)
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
	if result, err := c.Replay(deadline(t), consumer.ReplayOptions{}); err != nil || result.Replayed != 3 {
		t.Errorf("%+v, %v", result, err)
	}
}
