package conformance

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"
	"github.com/redis/go-redis/v9"

	"github.com/warifu/warifu/sdk/go/brokers/redisstream"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// A target is {broker adapter, queue type, TypeScript worker}. A scenario's workers are separate
// processes, and its ledger lists what they did.

// JetStream and SQS FIFO use the ID to drop the second publish.
func TestPublisherSetsTheDeduplicationID(t *testing.T) {
	forEachTarget(t, goTargets, func(t *testing.T, g target) {
		q := newQueue(t, g, queueOptions{})
		m := outbox.Message{Event: outbox.Event{ID: "évent 1", Key: "a key", Body: []byte("body"), ContentType: "text/plain", Headers: map[string]string{"h": "v"}}}
		q.publish(t, m)
		q.publish(t, m)
		want := 2
		if g.adapter == "jetstream" || g.variant == "fifo" {
			want = 1
		}
		poll.Eventually(t, "the messages", func() bool { return q.backlog() == want })
		got := fetch(t, q.source, 1)[0]
		hasID := g.adapter == "jetstream" || g.adapter == "rabbitmq" || g.adapter == "amqp10"
		if got.Header(consumer.HeaderEventID) != m.ID || got.Header("h") != "v" || string(got.Body) != "body" || hasID && got.ID != m.ID {
			t.Errorf("message = %+v, want the published ID, header and body", got)
		}
	})
}

func TestRedis8DeduplicatesPublishes(t *testing.T) {
	t.Parallel()
	client := connectRedis(must(redis8Server())(t).url)
	t.Cleanup(func() { _ = client.Close() })
	q := &queue{publisher: redisstream.NewPublisher(client, "shop"), topic: uniqueName()}
	q.publish(t, messagesWithKey("", "a", "b")...)
	q.publish(t, messagesWithKey("", "a")...)
	if n := must(client.XLen(t.Context(), q.topic).Result())(t); n != 2 {
		t.Errorf("the stream has %d entries, want 2", n)
	}
}

// A bad message must neither count as published, nor pause the relay as an outage would.
func TestPublisherReportsBadMessages(t *testing.T) {
	forEachTarget(t, goTargets, func(t *testing.T, g target) {
		q := newQueue(t, g, queueOptions{})
		bad := []outbox.Event{{Topic: q.topic + "-missing", Body: []byte("x")}, {Topic: q.topic, Body: []byte(strings.Repeat("x", 1<<20+1))}}
		if g.adapter == "redis" {
			bad = []outbox.Event{{Topic: q.topic, Headers: map[string]string{"body": "x"}}}
		}
		for _, e := range bad {
			e.ID = "bad"
			batch := []outbox.Message{{Event: e}, {Event: outbox.Event{ID: "good", Topic: q.topic, Body: []byte("x")}}}
			if errs := q.publisher.Publish(timeoutContext(t), batch); errs[0] == nil || errors.Is(errs[0], outbox.ErrUnavailable) || errs[1] != nil {
				t.Errorf("%d bytes to %s: errors = %v, want a non-outage error for the bad message only", len(e.Body), e.Topic, errs)
			}
		}
	})
}

// The broker rejects whole batches, so only the client's limit identifies a record.
func TestKafkaPublisherReportsPoisonOnlyAboveTheClientLimit(t *testing.T) {
	t.Parallel()
	q := newQueue(t, target{adapter: "kafka"}, queueOptions{sizeLimit: 200_000})
	for poison, body := range map[bool][]byte{true: make([]byte, 1<<20), false: randomBytes()} {
		err := q.publisher.Publish(timeoutContext(t), []outbox.Message{{Event: outbox.Event{ID: "large", Topic: q.topic, Body: body}}})[0]
		if err == nil || errors.Is(err, outbox.ErrPoison) != poison {
			t.Errorf("%d bytes: error = %v, want a failure with ErrPoison = %v", len(body), err, poison)
		}
	}
}

// wantUnavailable checks that publishing reports an outage.
func (q *queue) wantUnavailable(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	errs := q.publisher.Publish(ctx, []outbox.Message{{Event: outbox.Event{ID: "unsent", Topic: q.topic, Body: []byte("{}")}}})
	if !errors.Is(errs[0], outbox.ErrUnavailable) {
		t.Errorf("%s: Publish = %v, want ErrUnavailable", q.target, errs[0])
	}
}

func TestJetStreamConsumerWithBackOffIsAConfigError(t *testing.T) {
	forEachTarget(t, []target{{adapter: "jetstream"}, {"jetstream", "", true}}, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		js := must(connectNATS(s.URL))(t)
		defer js.Conn().Close()
		must(js.UpdateConsumer(t.Context(), s.name, natsjs.ConsumerConfig{Durable: group, MaxDeliver: 5, BackOff: []time.Duration{time.Second, time.Minute}}))(t)
		s.wantConfigError()
	})
}

// The default digest covers the body, so other bytes would make a redelivery after an upgrade a mismatch.
func TestRedisBodyOfBinaryFieldsKeepsItsReleasedBytes(t *testing.T) {
	t.Parallel()
	s := newScenario(t, target{adapter: "redis"}, queueOptions{})
	client := connectRedis(s.URL)
	t.Cleanup(func() { _ = client.Close() })
	check(t, client.XAdd(t.Context(), &redis.XAddArgs{Stream: s.dead.Name, Values: []string{"id", "1", "image", "<\xff"}}).Err())
	if got, want := string(fetch(t, s.dead, 1)[0].Body), `{"id":"1","image":"\u003c\ufffd"}`; got != want {
		t.Errorf("body = %s, want %s", got, want)
	}
}

// A consumer that never returns reads an entry, and the stream is then trimmed.
func TestRedisDeadLettersPendingEntriesThatWereTrimmed(t *testing.T) {
	t.Parallel()
	s := newScenario(t, target{adapter: "redis"}, queueOptions{})
	client := connectRedis(s.URL)
	t.Cleanup(func() { _ = client.Close() })
	id := must(client.XAdd(t.Context(), &redis.XAddArgs{Stream: s.name, Values: []string{"id", "lost"}}).Result())(t)
	check(t, client.XReadGroup(t.Context(), &redis.XReadGroupArgs{Group: group, Consumer: "dead", Streams: []string{s.name, ">"}}).Err())
	check(t, client.XTrimMaxLen(t.Context(), s.name, 0).Err())
	// An entry with flat fields and no body works too.
	check(t, client.XAdd(t.Context(), &redis.XAddArgs{Stream: s.name, Values: []string{"id", s.name}}).Err())
	s.startWorker("")
	if m := fetch(t, s.dead, 1)[0]; m.Header("entry") != id || m.Header(consumer.HeaderReason) != string(redisstream.ReasonTrimmed) {
		t.Errorf("dead letter headers = %v, want the entry's ID and ReasonTrimmed", m.Headers)
	}
	s.await("the flat entry", func() bool { return len(s.ledger("effect", "")) == 1 })
}
