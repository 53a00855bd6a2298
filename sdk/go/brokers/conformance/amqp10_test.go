package conformance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

var (
	// The broker creates missing addresses for the first, and not for the second.
	artemisTargets = []target{{adapter: "artemis", variant: "auto"}, {adapter: "artemis", variant: "strict"}}
	amqp10Targets  = []target{{adapter: "amqp10", variant: "classic"}, artemisTargets[0]}
	serviceBus     = target{adapter: "servicebus"}
)

func (q *queue) sendAMQP(t *testing.T, messages ...*goamqp.Message) {
	t.Helper()
	sender := must(amqp10Session(t, q.URL).NewSender(timeoutContext(t), q.topic, nil))(t)
	for _, m := range messages {
		check(t, sender.Send(timeoutContext(t), m, nil))
	}
}

// next returns the first message of a subscription, and a function that acknowledges it and ends the session.
func (q *queue) next(t *testing.T, sub consumer.Subscription) (d consumer.Delivery, ack func()) {
	t.Helper()
	ctx := timeoutContext(t)
	session := must(q.broker(t).Connect(ctx, sub))(t)
	t.Cleanup(func() { _ = session.Close(context.Background()) })
	poll.EventuallyNoError(t, "a message", func() error { return session.Fetch(ctx, 1, func(got consumer.Delivery) { d = got }) })
	return d, func() { check(t, errors.Join(d.Receipt.Ack(ctx, nil), session.Close(ctx))) }
}

// forwardThroughAllQueues parks a message twice, dead-letters it, and puts it back as a replay
// does. It returns each delivery. To park a message is to copy it to a queue for later retries.
func (q *queue) forwardThroughAllQueues(t *testing.T, m *goamqp.Message) (messages []consumer.Message) {
	t.Helper()
	q.sendAMQP(t, m)
	var from consumer.Subscription
	for _, to := range []consumer.Destination{consumer.Parking, consumer.Parking, consumer.DeadLetter, consumer.DeadLetter} {
		d, ack := q.next(t, from)
		check(t, d.Receipt.Forward(timeoutContext(t), to, map[string]string{consumer.HeaderReason: "TEST"}))
		ack()
		messages, from = append(messages, d.Message), consumer.Subscription{Parked: to == consumer.Parking, DeadLetters: to == consumer.DeadLetter}
	}
	return append(messages, fetch(t, q.dead, 1)...)
}

// consume runs a loop in the test's process.
func (q *queue) consume(t *testing.T, cfg consumer.Config, handle func(*consumer.Message) error) (_ *consumer.Consumer, stop func()) {
	t.Helper()
	server := must(sharedWarifu())(t)
	client := must(warifu.New(server.URL, warifu.WithAPIKey(server.Key)))(t)
	t.Cleanup(func() { _ = client.Close() })
	if cfg.Broker == nil {
		cfg.Broker = q.broker(t)
	}
	cfg.Name, cfg.Logger, cfg.UnorderedAcrossWorkers = "orders", slog.New(slog.DiscardHandler), true
	cfg.Handler = consumer.Service(client, func(_ context.Context, m *consumer.Message, _ warifu.Grant) (warifu.Completion, error) {
		return warifu.Completion{}, handle(m)
	})
	c := must(consumer.New(cfg))(t)
	return c, runUntilStopped(t, c.Run)
}

// Each key of the table is the body that a handler must see. Every copy must keep the AMQP types.
func TestAMQP10TypedBodiesBecomeTextAndSurviveCopies(t *testing.T) {
	id, at := goamqp.UUID{15: 1}, time.UnixMilli(1767323045120)
	var described goamqp.Message
	check(t, described.UnmarshalBinary([]byte{0, 0x53, amqpValue, 0, 0xa3, 3, 'u', 'r', 'l', 0xa1, 1, 'x'}))
	bodies := map[string]*goamqp.Message{
		`{"a":[1,null,true,0.1,"NaN"],"at":"2026-01-02T03:04:05.120Z","bytes":"AQI=","id":9007199254740993,"m":{},"s":"<é>"}`: {Value: map[string]any{
			"s": "<é>", "id": int64(1<<53 + 1), "a": []any{int8(1), nil, true, float32(0.1), math.NaN()}, "at": at, "bytes": []byte{1, 2}, "m": map[string]any{},
		}},
		`[["1","b"],[1,"a"]]`:                      {Value: map[any]any{int32(1): "a", "1": "b"}},
		`["00000000-0000-0000-0000-000000000001"]`: {Value: []goamqp.UUID{id}},
		`[1,"a",2]`:                            {Sequence: [][]any{{int32(1), "a"}, {int32(2)}}},
		`[]`:                                   {Value: []any{}},
		`00000000-0000-0000-0000-000000000001`: {Value: id},
		`{"descriptor":"url","value":"x"}`:     &described,
		`42`:                                   {Value: int32(42)},
		`text`:                                 {Value: "text"},
		`binary`:                               {Value: []byte("binary")},
		`data`:                                 {Data: [][]byte{[]byte("da"), []byte("ta")}},
		``:                                     {Value: goamqp.Null{}},
	}
	sections := func(m consumer.Message) string {
		raw, _ := m.Raw.(*goamqp.Message)
		return fmt.Sprintf("%T %#[1]v %#v %#v", raw.Value, raw.Sequence, raw.Data)
	}
	forEachTarget(t, amqp10Targets, func(t *testing.T, g target) {
		q := newQueue(t, g, queueOptions{})
		for want, m := range bodies {
			deliveries := q.forwardThroughAllQueues(t, m)
			for i, got := range deliveries {
				if string(got.Body) != want || sections(got) != sections(deliveries[0]) {
					t.Errorf("delivery %d: want the body %s and the original sections, got %s from %s", i, want, got.Body, sections(got))
				}
			}
		}
	})
}

// legacyBodyBroker formats a map body as the previous release's adapter did.
type legacyBodyBroker struct {
	consumer.Broker
	consumer.Session
}

func (r legacyBodyBroker) Connect(ctx context.Context, sub consumer.Subscription) (_ consumer.Session, err error) {
	r.Session, err = r.Broker.Connect(ctx, sub)
	return r, err
}

func (r legacyBodyBroker) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	return r.Session.Fetch(ctx, limit, func(d consumer.Delivery) {
		d.Message.Body, d.Message.LegacyBody = fmt.Append(nil, reflect.ValueOf(d.Message.Raw).Elem().FieldByName("Value")), nil
		deliver(d)
	})
}

// Workers of the previous and the current release alternate, and must recognize each other's events.
func TestAMQP10MapIsADuplicateInAMixedFleet(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]consumer.Config{
		"default digest": {ID: consumer.MessageID()},
		"own functions": {
			ID:      func(m *consumer.Message) (string, error) { return fmt.Sprintf("%x", digest.Raw(m.Body).Value), nil },
			Digests: func(m *consumer.Message) ([]warifu.Digest, error) { return []warifu.Digest{digest.Raw(m.Body)}, nil },
		},
	} {
		q := newQueue(t, amqp10Targets[0], queueOptions{})
		// Each worker gets one new event, and the one that its predecessor has recorded.
		for round, broker := range []consumer.Broker{legacyBodyBroker{Broker: q.broker(t)}, q.broker(t), legacyBodyBroker{Broker: q.broker(t)}} {
			for n := max(round-1, 0); n <= round; n++ {
				id := fmt.Sprint(q.name, "-", n)
				q.sendAMQP(t, &goamqp.Message{Properties: &goamqp.MessageProperties{MessageID: id}, Value: map[string]any{"id": id, "total": 7}})
			}
			var runs atomic.Int32
			cfg.Broker = broker
			c, stop := q.consume(t, cfg, func(*consumer.Message) error { runs.Add(1); return nil })
			poll.Eventually(t, "the outcomes", func() bool {
				// The first worker gets 1 message, and the others 2.
				return int(runs.Load())+int(c.Stats().Duplicates+c.Stats().DeadLettered) == min(round+1, 2)
			})
			if stop(); runs.Load() != 1 || c.Stats().DeadLettered > 0 {
				t.Errorf("%s, worker %d: %d runs with stats %+v, want 1 run and no dead letters", name, round, runs.Load(), c.Stats())
			}
		}
	}
}

// The ID source may also be a function that ignores JSONField's error. The third message is a duplicate.
func TestAMQP10MapBodyWorksWithJSONFieldIDs(t *testing.T) {
	t.Parallel()
	lenient := func(m *consumer.Message) (string, error) {
		id, _ := consumer.JSONField("/id")(m)
		return "order-" + id, nil
	}
	for _, id := range []consumer.IDSource{consumer.JSONField("/id"), lenient} {
		q := newQueue(t, amqp10Targets[0], queueOptions{})
		for _, n := range []string{"a", "b", "a"} {
			q.sendAMQP(t, &goamqp.Message{Value: map[string]any{"id": q.name + n}})
		}
		var runs atomic.Int32
		c, stop := q.consume(t, consumer.Config{ID: id}, func(m *consumer.Message) error {
			if runs.Add(1); !strings.HasPrefix(string(m.Body), `{"id":`) {
				t.Errorf("the handler got %s, want a JSON object", m.Body)
			}
			return nil
		})
		poll.Eventually(t, "two events and a duplicate", func() bool { return runs.Load() == 2 && c.Stats().Duplicates == 1 })
		stop()
	}
}

// The broker drops a message whose ID it has seen, but must not drop the adapter's copies.
func TestAMQP10CopiesSurviveTheBrokersDuplicateDetection(t *testing.T) {
	forEachTarget(t, []target{artemisTargets[0], serviceBus}, func(t *testing.T, g target) {
		q := newQueue(t, g, queueOptions{})
		m := goamqp.NewMessage([]byte("x"))
		m.Properties, m.ApplicationProperties = &goamqp.MessageProperties{MessageID: uint64(7)}, map[string]any{"_AMQ_DUPL_ID": "d"}
		q.sendAMQP(t, m)
		for i, got := range q.forwardThroughAllQueues(t, m) {
			raw, _ := got.Raw.(*goamqp.Message)
			if delete(got.Headers, consumer.HeaderReason); got.ID != "7" || raw.Properties.MessageID != uint64(7) || fmt.Sprint(got.Headers) != "map[_AMQ_DUPL_ID:d]" {
				t.Errorf("delivery %d has the ID %q and the headers %v, want the original's", i, got.ID, got.Headers)
			}
		}
		if n := q.backlog(); n != 0 {
			t.Errorf("the broker did not drop the second send: %d messages", n)
		}
	})
}

// A worker of the previous release left the original's message-id on a copy.
func TestServiceBusCopyFromAnEarlierReleaseKeepsItsID(t *testing.T) {
	t.Parallel()
	q := newQueue(t, serviceBus, queueOptions{})
	q.topic += ".parked"
	q.publish(t, outbox.Message{Event: outbox.Event{ID: "original", Body: []byte("x")}})
	for range 2 {
		d, ack := q.next(t, consumer.Subscription{Parked: true})
		check(t, d.Receipt.Forward(timeoutContext(t), consumer.Parking, nil))
		if ack(); d.Message.ID != "original" {
			t.Errorf("message ID = %q, want original", d.Message.ID)
		}
	}
}

// The worker holds each parked message for longer than one lock, so it must renew the locks.
func TestServiceBusLocksAreRenewedWhileParkedMessagesWait(t *testing.T) {
	t.Parallel()
	const events, parkDelay = 3, busLock + 2*time.Second
	q := newQueue(t, serviceBus, queueOptions{})
	q.topic += ".parked"
	for n := range events {
		headers := map[string]string{consumer.HeaderRetryAt: fmt.Sprint(time.Now().Add(time.Hour).UnixMilli())}
		q.publish(t, outbox.Message{Event: outbox.Event{ID: fmt.Sprint(q.name, "-", n), Headers: headers}})
	}
	var runs atomic.Int32
	c, _ := q.consume(t, consumer.Config{ID: consumer.MessageID(), ParkDelay: parkDelay}, func(*consumer.Message) error { runs.Add(1); return nil })
	poll.Eventually(t, "the parked messages", func() bool {
		bus.Lock()
		defer bus.Unlock()
		return len(bus.queues[q.topic]) == 0 || c.Stats().Received > events
	})
	if stats := c.Stats(); runs.Load() != events || stats.Received != events || stats.BrokerErrors > 0 {
		t.Errorf("%d runs with stats %+v, want 3 runs, no redeliveries and no broker errors", runs.Load(), stats)
	}
}

// The emulation passes annotations on, so the test sets those that Service Bus would.
// Three messages have one sequence number. Only the last two also share an enqueue time.
func TestServiceBusReusedSequenceNumberIsANewEvent(t *testing.T) {
	t.Parallel()
	q := newQueue(t, serviceBus, queueOptions{})
	var runs atomic.Int32
	id := func(m *consumer.Message) (string, error) {
		return fmt.Sprint(q.name, m.Raw.(*goamqp.Message).Annotations["x-opt-sequence-number"]), nil
	}
	c, _ := q.consume(t, consumer.Config{ID: id}, func(*consumer.Message) error { runs.Add(1); return nil })
	for n, enqueued := range []int64{1, 2, 2} {
		q.sendAMQP(t, &goamqp.Message{
			Value: "same", Properties: &goamqp.MessageProperties{MessageID: fmt.Sprint(n)},
			Annotations: goamqp.Annotations{"x-opt-sequence-number": int64(1), "x-opt-enqueued-time": time.Unix(enqueued, 0)},
		})
	}
	poll.Eventually(t, "the messages", func() bool { stats := c.Stats(); return stats.Received >= 3 && stats.InFlight == 0 })
	if runs.Load() != 2 {
		t.Errorf("%d runs, want 2", runs.Load())
	}
}
