package conformance

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// A scenario's workers are separate processes, numbered from "0", and its ledger lists their grants and
// effects. A message has settled once a worker has acknowledged it for good. A position is where the
// broker stores a message, such as a Kafka offset.

// deleteQueue deletes a queue, topic or stream, and returns a function that creates it again.
func (s *scenario) deleteQueue(name string) (create func()) {
	t, ctx := s.t, s.t.Context()
	t.Helper()
	switch s.adapter {
	case "kafka":
		admin := kafkaAdmin(t, s.URL)
		must(admin.DeleteTopic(ctx, name))(t)
		poll.Eventually(t, "the deletion", func() bool { // the broker follows its controller with a delay
			return errors.Is(must(kafkaAdmin(t, s.URL).ListTopics(ctx, name))(t)[name].Err, kerr.UnknownTopicOrPartition)
		})
		return func() {
			createTopics(t, s.URL, queuePartitions, nil, name)
		}
	case "jetstream":
		stream := s.stream(name)
		reader := must(stream.Consumer(ctx, group))(t).CachedInfo().Config
		check(t, s.nats().DeleteStream(ctx, name))
		return func() {
			must(must(s.nats().CreateStream(ctx, stream.CachedInfo().Config))(t).CreateConsumer(ctx, reader))(t)
		}
	case "sqs":
		client, kept := connectSQS(s.URL), map[string]string{}
		for key, value := range must(client.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{QueueUrl: &name, AttributeNames: []types.QueueAttributeName{"All"}}))(t).Attributes {
			if key == "FifoQueue" || key == "VisibilityTimeout" {
				kept[key] = value
			}
		}
		must(client.DeleteQueue(ctx, &awssqs.DeleteQueueInput{QueueUrl: &name}))(t)
		return func() {
			must(client.CreateQueue(ctx, &awssqs.CreateQueueInput{QueueName: new(name[strings.LastIndex(name, "/")+1:]), Attributes: kept}))(t)
		}
	case "redis":
		client := connectRedis(s.URL)
		t.Cleanup(func() { _ = client.Close() })
		check(t, client.Del(ctx, name).Err())
		return func() { check(t, client.XGroupCreateMkStream(ctx, name, group, "0").Err()) }
	}
	s.onRabbit(func(ch *amqp.Channel) (int, error) { return ch.QueueDelete(name, false, false, false) })
	return func() {
		must(withChannel(s.URL, func(ch *amqp.Channel) (amqp.Queue, error) {
			return ch.QueueDeclare(name, true, false, false, false, amqp.Table{"x-queue-type": s.variant})
		}))(t)
	}
}

func (s *scenario) purge() {
	t, ctx := s.t, s.t.Context()
	t.Helper()
	switch s.adapter {
	case "kafka":
		admin := kafkaAdmin(t, s.URL)
		check(t, must(admin.DeleteRecords(ctx, must(admin.ListEndOffsets(ctx, s.name))(t).Offsets()))(t).Error())
	case "jetstream":
		check(t, s.stream(s.name).Purge(ctx))
	case "sqs":
		must(connectSQS(s.URL).PurgeQueue(ctx, &awssqs.PurgeQueueInput{QueueUrl: &s.Name}))(t)
	case "redis":
		client := connectRedis(s.URL)
		check(t, errors.Join(client.XTrimMaxLen(ctx, s.name, 0).Err(), client.Close()))
	default:
		s.onRabbit(func(ch *amqp.Channel) (int, error) { return ch.QueuePurge(s.name, false) })
	}
}

func (s *scenario) onRabbit(do func(*amqp.Channel) (int, error)) {
	s.t.Helper()
	must(withChannel(s.URL, func(ch *amqp.Channel) (amqp.Queue, error) {
		_, err := do(ch)
		return amqp.Queue{}, err
	}))(s.t)
}

func (s *scenario) nats() natsjs.JetStream {
	s.t.Helper()
	js := must(connectNATS(s.URL))(s.t)
	s.t.Cleanup(js.Conn().Close)
	return js
}

func (s *scenario) stream(name string) natsjs.Stream {
	s.t.Helper()
	return must(s.nats().Stream(s.t.Context(), name))(s.t)
}

// sendDistinct publishes n new events without duplicates, each with its own key.
func (s *scenario) sendDistinct(n int, handlerTime time.Duration) {
	s.t.Helper()
	for range n {
		e := event{ID: fmt.Sprint(s.name, "-", len(s.events)), SleepMs: int(handlerTime.Milliseconds())}
		s.events = append(s.events, e.ID)
		s.publish(s.t, s.message(e.ID, e))
	}
}

// startSlowHandlers returns while n slow handlers run. Their messages need not be acknowledged.
func (s *scenario) startSlowHandlers(n int) {
	s.t.Helper()
	messages, granted := len(s.messages), len(s.ledger("granted", ""))
	s.sendDistinct(n, 2*time.Second)
	s.await("the slow handlers", func() bool { return len(s.ledger("granted", "")) >= granted+n })
	// The queue operation may delete these messages, so do not wait for them to settle.
	for i := messages; i < len(s.messages); i++ {
		s.messages[i] = s.messages[0]
	}
}

// verifyExactlyOnceUnordered is verifyExactlyOnce for events that do not share keys.
func (s *scenario) verifyExactlyOnceUnordered() {
	s.t.Helper()
	s.verifyEffects()
	s.verifyDeadLetters()
}

// verifyEffects checks that each event had exactly one effect.
func (s *scenario) verifyEffects() {
	s.t.Helper()
	s.awaitSettled()
	s.awaitEffects()
	if effects := s.ledger("effect", ""); len(effects) != len(s.events) {
		s.t.Errorf("%s: %d effects of %d events, want one each: %v", s.target, len(effects), len(s.events), effects)
	}
}

// One worker lives through every operation, while its handlers still have messages from before it.
func TestWorkerSurvivesPurgedAndRecreatedQueues(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		purgeAndRecreateQueues(newScenario(t, g, queueOptions{}))
	})
}

func purgeAndRecreateQueues(s *scenario) {
	s.t.Helper()
	w := s.startWorker("")
	s.sendDistinct(12, 0)
	s.sendBad(consumer.ReasonNoID, event{}, nil)
	s.verifyEffects()
	for _, operation := range []func(){s.purge, func() { s.deleteQueue(s.Name)() }} {
		s.startSlowHandlers(3)
		operation()
		s.sendDistinct(30, 0) // beyond the old offsets
		s.verifyEffects()
	}
	s.verifyDeadLetters()
	clear(s.bad)

	// Delete the dead-letter queue. The worker must keep a bad message until the queue is back.
	create := s.deleteQueue(s.dead.Name)
	if s.adapter == "redis" { // a copy creates the stream
		create()
	}
	failures := strings.Count(w.Output(), "forward")
	s.sendBad(consumer.ReasonNoID, event{}, nil)
	if s.adapter != "redis" {
		s.await("a failed copy", func() bool { return strings.Count(w.Output(), "forward") > failures })
		create()
	}
	s.sendDistinct(3, 0)
	s.verifyExactlyOnceUnordered()
}

var positionTargets = targetsWhere(func(g target) bool { return g.variant == "" && (g.adapter == "kafka" || g.adapter == "jetstream") })

// The worker derives both the ID and the digest from the position, so nothing else distinguishes the messages.
func TestReusedPositionsAreNewEvents(t *testing.T) {
	forEachTarget(t, positionTargets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.idSource = "position"
		w := s.startWorker("")
		s.sendDistinct(9, 0)
		s.awaitSettled()
		s.deleteQueue(s.Name)()
		before := len(s.messages)
		s.sendDistinct(12, 0)
		s.verifyExactlyOnceUnordered()
		if !slices.ContainsFunc(s.ledger("granted", ""), func(id string) bool { return strings.Contains(id, "@") }) {
			t.Error("no event ID has the @ suffix of a reused position")
		}

		// The other SDK reads the messages again, and must find them under the same IDs.
		s.stopWorker(w)
		if g.adapter == "kafka" {
			must(kafkaAdmin(t, s.URL).DeleteGroup(t.Context(), s.Group))(t)
		} else {
			stream := s.stream(s.name)
			reader := must(stream.Consumer(t.Context(), group))(t).CachedInfo().Config
			check(t, stream.DeleteConsumer(t.Context(), group))
			must(stream.CreateConsumer(t.Context(), reader))(t)
		}
		s.typescript = !g.typescript
		s.startWorker("")
		s.await("the second reading", func() bool { return len(missing(s.messages[before:], s.ledger("settled", "1"))) == 0 })
		s.verifyExactlyOnceUnordered()
	})
}

// A slow handler finishes after its stream was recreated. A new message, whose handler hangs, has the
// same sequence number and must stay in the backlog.
func TestJetStreamAcknowledgesNothingInARecreatedStream(t *testing.T) {
	forEachTarget(t, targetsWhere(func(g target) bool { return g.adapter == "jetstream" }), func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{ackTimeout: time.Minute})
		s.startWorker("")
		s.sendDistinct(1, 5*time.Second)
		s.await("the slow handler", func() bool { return len(s.ledger("granted", "")) == 1 })
		s.deleteQueue(s.Name)()
		s.publish(t, s.message("", event{ID: s.name + "-unfinished", Fault: "hang"}))
		s.await("both handlers", func() bool { return len(s.ledger("hang", "")) == 1 && len(s.ledger("effect", "")) == 1 })
		time.Sleep(time.Second) // in which no acknowledgement may arrive
		if s.backlog() != 1 {
			t.Error("the old message's acknowledgement removed the new one")
		}
	})
}

func TestDeletedMessageStopsBlockingItsKey(t *testing.T) {
	forEachTarget(t, positionTargets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.tuning.MaxAttempts = 100_000
		s.startWorker("")
		s.publish(t, s.message("key", event{ID: s.name + "-poison", Poison: true}))
		s.await("the first run", func() bool { return len(s.ledger("granted", "")) > 0 })
		s.deleteQueue(s.Name)()
		s.events = []string{s.name + "-next"}
		s.publish(t, s.message("key", event{ID: s.events[0]}))
		s.awaitEffects()
	})
}

// Entry.Moved returns the message as if it had the next stream sequence.
func TestJetStreamMovedEntryAdvancesItsReplySubject(t *testing.T) {
	t.Parallel()
	s := newScenario(t, target{adapter: "jetstream"}, queueOptions{})
	s.sendDistinct(1, 0)
	session := must(s.broker(t).Connect(t.Context(), consumer.Subscription{MaxInFlight: 1}))(t)
	var moved natsjs.Msg
	poll.Eventually(t, "the message", func() bool {
		check(t, session.Fetch(t.Context(), 1, func(d consumer.Delivery) { moved = d.Entry.Moved().(natsjs.Msg) }))
		return moved != nil
	})
	parsed := must((&nats.Msg{Reply: moved.Reply(), Sub: &nats.Subscription{}}).Metadata())(t)
	if parsed.Sequence != (nats.SequencePair{Stream: 2, Consumer: 1}) {
		t.Errorf("reply subject = %s, want stream sequence 2 and consumer sequence 1", moved.Reply())
	}
}

// Another worker has the new message, so the old one's session has seen no error.
func TestJetStreamChecksItsConsumerBeforeALateAcknowledgement(t *testing.T) {
	t.Parallel()
	s := newScenario(t, target{adapter: "jetstream"}, queueOptions{ackTimeout: time.Minute})
	take := func() (session consumer.Session, d consumer.Delivery) {
		s.sendDistinct(1, 0)
		session = must(s.broker(t).Connect(t.Context(), consumer.Subscription{MaxInFlight: 1}))(t)
		poll.Eventually(t, "the message", func() bool {
			check(t, session.Fetch(t.Context(), 1, func(got consumer.Delivery) { d = got }))
			return d.Receipt != nil
		})
		return session, d
	}
	session, old := take()
	s.deleteQueue(s.Name)()
	take()
	time.Sleep(time.Second) // the interval between checks
	err := old.Receipt.Ack(timeoutContext(t), nil)
	if check(t, session.Close(timeoutContext(t))); err == nil || s.backlog() != 1 {
		t.Errorf("Ack = %v with a backlog of %d, want an error and 1", err, s.backlog())
	}
}

// Another worker has just read the entry, and may still handle it. So the trimmed entry is not dead-lettered.
func TestRedisReportsNoTrimmedEntryOfALiveWorker(t *testing.T) {
	t.Parallel()
	s := newScenario(t, target{adapter: "redis"}, queueOptions{ackTimeout: time.Hour})
	client := connectRedis(s.URL)
	t.Cleanup(func() { _ = client.Close() })
	s.sendDistinct(1, 0)
	check(t, client.XReadGroup(t.Context(), &redis.XReadGroupArgs{Group: group, Consumer: "live", Streams: []string{s.name, ">"}}).Err())
	s.purge()
	session := must(s.broker(t).Connect(t.Context(), consumer.Subscription{MaxInFlight: 1}))(t)
	check(t, session.Fetch(t.Context(), 1, func(consumer.Delivery) { t.Error("a trimmed entry was delivered") }))
	if n := s.deadLetters(); n != 0 {
		t.Errorf("%d dead letters, want 0", n)
	}
}
