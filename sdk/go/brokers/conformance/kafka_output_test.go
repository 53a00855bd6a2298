package conformance

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/brokers/kafka"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// pipeline copies each body from one partition to the key of a record in an output topic. Its handler
// returns that record as its result. Warifu stores the result, and the adapter then produces it.
type pipeline struct {
	*queue
	t    *testing.T
	out  string
	runs atomic.Int32
}

func newPipeline(t *testing.T, q *queue) *pipeline {
	t.Helper()
	p := &pipeline{queue: q, t: t, out: q.name + "-out"}
	createTopics(t, q.URL, 1, map[string]*string{"max.message.bytes": new("10000")}, p.out)
	q.publisher = kafka.NewPublisher(kafkaClient(t, q.URL, kgo.RecordPartitioner(kgo.ManualPartitioner())))
	return p
}

// handle returns a message's output. Four bodies give a bad one: "large" exceeds the output topic's
// limit, "unstorable" is too large for Warifu to store, and "forbidden" and "missing" name other topics.
func (p *pipeline) handle(_ context.Context, m *consumer.Message, _ warifu.Grant) (warifu.Completion, error) {
	p.runs.Add(1)
	r := &kgo.Record{Topic: p.out, Key: m.Body, Value: make([]byte, 100)}
	switch body := string(m.Body); body {
	case "large":
		r.Value = make([]byte, 20_000)
	case "unstorable":
		r.Value = make([]byte, 300<<10)
	case "forbidden", "missing":
		r.Topic = p.name + "-" + body
	default:
		return transform(m)
	}
	_, _ = rand.Read(r.Value)
	return kafka.Output(m, r)
}

func transform(m *consumer.Message) (warifu.Completion, error) {
	return kafka.Output(m, &kgo.Record{Topic: m.Topic + "-out", Key: m.Body, Value: bytes.ToUpper(m.Body)})
}

func (p *pipeline) read(topic string, n int) (got []string) {
	p.t.Helper()
	poll.Eventually(p.t, fmt.Sprint(n, " records in ", topic), func() bool {
		got = nil
		for _, r := range readCommitted(p.t, p.URL, topic) {
			got = append(got, string(r.Key))
		}
		return len(got) >= n
	})
	return got
}

// wantOutput checks that the output consists of these sequences, each in its order.
func (p *pipeline) wantOutput(sequences ...[]string) {
	p.t.Helper()
	n := len(slices.Concat(sequences...))
	got := p.read(p.out, n)
	for _, want := range sequences {
		if part := slices.DeleteFunc(slices.Clone(got), func(id string) bool { return !slices.Contains(want, id) }); len(got) != n || !slices.Equal(part, want) {
			p.t.Fatalf("output %v, want %v", got, sequences)
		}
	}
}

func (p *pipeline) wantDeadLetter(id string, reason consumer.Reason) {
	p.t.Helper()
	p.read(p.dead.Name, 1)
	dead := readCommitted(p.t, p.URL, p.dead.Name)
	if h := fmt.Sprintf("%s", dead[0].Headers); len(dead) != 1 || !strings.Contains(h, string(reason)) || !strings.Contains(h, "id="+id+"&") {
		p.t.Fatalf("%d dead letters, the first with %s; want one for %s with reason %s", len(dead), h, id, reason)
	}
}

func numberedIDs(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint(prefix, i))
	}
	return ids
}

// afterProduce runs before the adapter learns that a record is stored.
type afterProduce func()

func (f afterProduce) OnProduceRecordUnbuffered(*kgo.Record, error) { f() }

// Warifu completes the events, and then Kafka aborts the transaction with their output. On redelivery,
// the adapter must produce the stored output without another run. The 5 messages are 4 events.
func TestKafkaAbortedTransactionKeepsOutput(t *testing.T) {
	t.Parallel()
	for name, interrupt := range map[string]func(*pipeline) error{
		"fenced": func(p *pipeline) error {
			_, _, err := kafkaClient(p.t, p.URL, kgo.TransactionalID(p.name)).ProducerID(p.t.Context())
			return err
		},
		"evicted": func(p *pipeline) error {
			req := kmsg.LeaveGroupRequest{Group: p.Group}
			groups, err := kafkaAdmin(p.t, p.URL).DescribeGroups(p.t.Context(), p.Group)
			for _, m := range groups[p.Group].Members {
				req.Members = append(req.Members, kmsg.LeaveGroupRequestMember{MemberID: m.MemberID})
			}
			_, leaveErr := req.RequestWith(p.t.Context(), kafkaClient(p.t, p.URL))
			return errors.Join(err, leaveErr)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newPipeline(t, newQueue(t, target{adapter: "kafka", variant: "transactional"}, queueOptions{}))
			p.publish(t, messagesWithKey("k", "a", "b", "a", "unstorable", "c")...)
			c := kafkaConsumer(t, p.queue, kafka.Config{}, p.handle, kgo.WithHooks(afterProduce(sync.OnceFunc(func() {
				if err := interrupt(p); err != nil {
					t.Error(err)
				}
			}))))
			runInBackground(t, c.Run)
			p.wantOutput([]string{"a", "b", "c"})
			p.wantDeadLetter("unstorable", kafka.ReasonOutputLost)
			if p.runs.Load() != 4 || c.Stats().Reconnects == 0 {
				t.Errorf("%d runs with stats %+v, want 4 runs and a reconnect", p.runs.Load(), c.Stats())
			}
		})
	}
}

// A healthy key's output is committed while an earlier key keeps failing. A restart must not repeat it.
func TestKafkaOutputPassesAFailingKeyAndIsNotRepeated(t *testing.T) {
	forEachTarget(t, goKafka, func(t *testing.T, g target) {
		p := newPipeline(t, newQueue(t, g, queueOptions{}))
		stuck, healthy := numberedIDs("s", 50), numberedIDs("h", 100)
		p.publish(t, messagesWithKey("stuck", stuck...)...)
		// Tombstones are a cheap way to put a long distance between the keys.
		tombstones := make([]*kgo.Record, 10_000)
		for i := range tombstones {
			tombstones[i] = &kgo.Record{Topic: p.name}
		}
		check(t, kafkaClient(t, p.URL, kgo.RecordPartitioner(kgo.ManualPartitioner())).ProduceSync(t.Context(), tombstones...).FirstErr())
		p.publish(t, append(messagesWithKey("healthy", healthy...), outbox.Message{Event: outbox.Event{ID: "empty body"}})...)
		stop := runInBackground(t, kafkaConsumer(t, p.queue, kafka.Config{}, func(ctx context.Context, m *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
			if m.Key == "stuck" {
				return warifu.Completion{}, warifu.Retryable(errors.New("not yet"))
			}
			return p.handle(ctx, m, g)
		}).Run)
		p.wantOutput(healthy, []string{""})
		stop()
		runInBackground(t, kafkaConsumer(t, p.queue, kafka.Config{}, p.handle).Run)
		poll.Eventually(t, "a lag of 0", func() bool { return p.backlog() == 0 })
		p.wantOutput(healthy, stuck, []string{""})
	})
}

func TestKafkaRejectedOutputDelaysOnlyItsKey(t *testing.T) {
	forEachTarget(t, goKafka, func(t *testing.T, g target) {
		p := newPipeline(t, newQueue(t, g, queueOptions{}))
		createTopics(t, p.URL, 1, nil, p.name+"-forbidden")
		allow := denyKafka(t, p.URL, kadm.NewACLs().Topics(p.name+"-forbidden"), kadm.OpWrite)
		healthy := numberedIDs("h", 200) // together they exceed the topic's limit for a batch
		p.publish(t, slices.Concat(messagesWithKey("a", "forbidden", "follower"), messagesWithKey("b", "missing"), messagesWithKey("c", slices.Insert(slices.Clone(healthy), 50, "large")...))...)
		c := kafkaConsumer(t, p.queue, kafka.Config{}, p.handle)
		runInBackground(t, c.Run)
		p.wantOutput(healthy)
		p.wantDeadLetter("large", kafka.ReasonOutputRejected)

		// Remove each cause. The waiting outputs follow, and one replay produces that of "large".
		must(kafkaAdmin(t, p.URL).AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "max.message.bytes", Value: new("50000")}}, p.out))(t)
		allow()
		createTopics(t, p.URL, 1, nil, p.name+"-missing")
		p.read(p.name+"-missing", 1)
		p.read(p.name+"-forbidden", 1)
		for _, want := range []int{1, 0} {
			if result := must(c.Replay(timeoutContext(t), consumer.ReplayOptions{}))(t); result.Replayed != want {
				t.Errorf("replay: %+v, want %d replayed", result, want)
			}
		}
		poll.Eventually(t, "a lag of 0", func() bool { return p.backlog() == 0 })
		p.wantOutput(healthy, []string{"follower"}, []string{"large"})
		// The other 4 events are forbidden, follower, missing and large.
		if runs := int(p.runs.Load()); runs != len(healthy)+4 {
			t.Errorf("%d handler runs, want %d: one per event", runs, len(healthy)+4)
		}
	})
}

// To park a message is to copy it to a retry topic. The copy and the original's commit share a
// transaction, even behind an unfinished record. Otherwise both would produce the event's output.
func TestKafkaTransactionalCopyReplacesItsOriginal(t *testing.T) {
	t.Parallel()
	p := newPipeline(t, newQueue(t, target{adapter: "kafka"}, queueOptions{ackTimeout: time.Minute}))
	p.TransactionalID = p.name
	p.publish(t, messagesWithKey("", "hung", "parked", "last")...)
	ctx := timeoutContext(t)
	session := must(p.broker(t).Connect(ctx, consumer.Subscription{MaxInFlight: 3}))(t)
	var held []consumer.Delivery
	for len(held) < 3 {
		check(t, session.Fetch(ctx, 3, func(d consumer.Delivery) { held = append(held, d) }))
	}
	// The first try has a canceled context, and may or may not succeed.
	expired, cancel := context.WithCancel(ctx)
	cancel()
	if held[1].Receipt.Forward(expired, consumer.Parking, nil) != nil {
		check(t, held[1].Receipt.Forward(ctx, consumer.Parking, nil))
	}
	check(t, session.Close(ctx))
	again, copies := fetch(t, p.source, 2), p.read(p.name+"."+p.Group+".parked", 1)
	if string(again[0].Body) != "hung" || string(again[1].Body) != "last" || len(copies) != 1 {
		t.Errorf("redelivered %s and %s with %d parked copies, want hung and last with 1", again[0].Body, again[1].Body, len(copies))
	}
}
