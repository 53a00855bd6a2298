package conformance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/brokers/conformance/internal/local"
	"github.com/warifu/warifu/sdk/go/brokers/kafka"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
)

func await(t testing.TB, what string, done func() bool) {
	t.Helper()
	if local.Await(t.Context(), done) != nil {
		t.Fatalf("timed out waiting for %s", what)
	}
}

func newClient(t testing.TB) *warifu.Client {
	t.Helper()
	w := must(sharedWarifu())(t)
	client := must(warifu.New(w.URL, warifu.WithAPIKey(w.Key)))(t)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// background runs a consumer in this process until the returned function is called.
func background(t testing.TB, run func(context.Context) error) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := run(ctx); err != nil {
			t.Error(err)
		}
	})
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return stop
}

type handlerFunc = func(context.Context, *consumer.Message, warifu.Grant) (warifu.Completion, error)

func consumeKafka(t *testing.T, address string, cfg kafka.Config, handler handlerFunc) (stop func()) {
	t.Helper()
	c := must(consumer.New(consumer.Config{
		Name: uniqueName(), Broker: kafka.New(cfg, kafkaOptions(address, time.Minute)...), ID: consumer.Header(consumer.HeaderEventID),
		Handler: consumer.Service(newClient(t), handler),
	}))(t)
	return background(t, c.Run)
}

func keyed(key string, ids ...string) (messages []outbox.Message) {
	for _, id := range ids {
		messages = append(messages, outbox.Message{Event: outbox.Event{ID: id, Key: key, Body: []byte(id)}})
	}
	return messages
}

// Warifu completes the events, and then Kafka aborts the transaction with their output.
func TestKafkaAbortedTransactionKeepsOutput(t *testing.T) {
	t.Parallel()
	for _, failure := range []*kerr.Error{kerr.RebalanceInProgress, kerr.FencedInstanceID} { // a rewind; a new session
		t.Run(failure.Message, func(t *testing.T) {
			t.Parallel()
			cluster := must(kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(2, "in", "out", "in.g.dead", "in.g.parked")))(t)
			t.Cleanup(cluster.Close)
			var aborts, runs atomic.Int32
			cluster.ControlKey(int16(kmsg.TxnOffsetCommit), func(r kmsg.Request) (kmsg.Response, error, bool) {
				aborts.Add(1)
				res := r.ResponseKind().(*kmsg.TxnOffsetCommitResponse)
				res.Topics = []kmsg.TxnOffsetCommitResponseTopic{{Topic: "in", Partitions: []kmsg.TxnOffsetCommitResponseTopicPartition{{ErrorCode: failure.Code}}}}
				return res, nil, true
			})
			address := cluster.ListenAddrs()[0]
			client := must(kgo.NewClient(kgo.SeedBrokers(address)))(t)
			defer client.Close()
			q := &queue{publisher: kafka.NewPublisher(client), topic: "in"}
			q.publish(t, keyed("k", "a", "b", "a", "huge", "c")...)

			stop := consumeKafka(t, address, kafka.Config{Topic: "in", Group: "g", TransactionalID: "tx"},
				func(_ context.Context, m *consumer.Message, _ warifu.Grant) (warifu.Completion, error) {
					runs.Add(1)
					if string(m.Body) == "huge" {
						return kafka.Output(m, &kgo.Record{Topic: "out", Value: make([]byte, 300<<10)})
					}
					return transform(m)
				})
			var got []string
			await(t, "the output", func() bool {
				got = got[:0]
				for _, r := range readCommitted(t, address, "out") {
					got = append(got, string(r.Value))
				}
				return slices.Contains(got, "C")
			})
			stop()
			if !slices.Equal(got, []string{"A", "B", "C"}) || runs.Load() != 4 || aborts.Load() != 1 {
				t.Errorf("output %.10q after %d runs and %d aborts", got, runs.Load(), aborts.Load())
			}
			dead := readCommitted(t, address, "in.g.dead")
			if len(dead) != 1 || !strings.Contains(fmt.Sprintf("%s", dead[0].Headers), string(kafka.ReasonOutputLost)) {
				t.Fatalf("dead letters: %v", dead)
			}
			if headers := fmt.Sprintf("%s", dead[0].Headers); !strings.Contains(headers, consumer.HeaderIdentity+" id=huge&") {
				t.Errorf("headers: %s", headers)
			}
		})
	}
}

func TestKafkaCommitsOnlyTheSettledPrefix(t *testing.T) {
	t.Parallel()
	for _, byPartition := range []bool{false, true} {
		q := newQueue(t, target{adapter: "kafka"}, queueOptions{})
		client := must(kgo.NewClient(kgo.SeedBrokers(q.URL), kgo.RecordPartitioner(kgo.ManualPartitioner())))(t)
		t.Cleanup(client.Close)
		q.publisher = kafka.NewPublisher(client)
		q.publish(t, keyed("", "first", "stuck", "third")...)
		release := make(chan struct{})
		var thirdRan atomic.Bool
		consumeKafka(t, q.URL, kafka.Config{Topic: q.name, Group: q.Group, OrderByPartition: byPartition},
			func(ctx context.Context, m *consumer.Message, _ warifu.Grant) (warifu.Completion, error) {
				switch string(m.Body) {
				case "stuck":
					select {
					case <-release:
					case <-ctx.Done():
					}
				case "third":
					thirdRan.Store(true)
				}
				return warifu.Completion{}, nil
			})
		await(t, "the first commit", func() bool { return q.backlog() < 3 && (byPartition || thirdRan.Load()) })
		time.Sleep(time.Second) // several commit intervals, in which nothing may change
		if lag := q.backlog(); lag != 2 || thirdRan.Load() == byPartition {
			t.Errorf("OrderByPartition %t: lag %d, third ran %t", byPartition, lag, thirdRan.Load())
		}
		close(release)
		await(t, "the last commit", func() bool { return q.backlog() == 0 })
	}
}

func TestKafkaReadsNewPartitions(t *testing.T) {
	each(t, []target{{adapter: "kafka"}, {"kafka", "", true}}, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		s.start("")
		s.send(1)
		s.drain()
		admin := must(kadm.NewOptClient(kgo.SeedBrokers(s.URL)))(t)
		defer admin.Close()
		check(t, must(admin.CreatePartitions(t.Context(), 5, s.name))(t).Error())
		client := must(kgo.NewClient(kgo.SeedBrokers(s.URL)))(t) // has no cached metadata
		defer client.Close()
		s.publisher = kafka.NewPublisher(client)
		s.send(1)
		s.verify()
	})
}

// Aborted records and transaction markers leave gaps between the offsets.
func TestKafkaReadsCommitted(t *testing.T) {
	each(t, []target{{adapter: "kafka"}, {"kafka", "", true}}, func(t *testing.T, g target) {
		s := newScene(t, g, queueOptions{})
		client := must(kgo.NewClient(kgo.SeedBrokers(s.URL), kgo.TransactionalID(s.name)))(t)
		defer client.Close()
		plain := s.publisher
		s.publisher = kafka.NewPublisher(client)
		for round := range 4 {
			check(t, client.BeginTransaction())
			if round%2 == 0 {
				s.publish(t, outbox.Message{Event: outbox.Event{ID: "aborted", Key: "0", Body: fmt.Appendf(nil, `{"id":"%s-aborted"}`, s.name)}})
			} else {
				s.send(1)
			}
			check(t, client.EndTransaction(t.Context(), round%2 == 1))
		}
		s.publisher = plain
		s.send(1)
		s.start("")
		s.verify()
		admin := kadm.NewClient(client)
		s.await("a commit after the gaps", func() bool {
			offsets, _ := admin.FetchOffsets(t.Context(), s.Group)
			return len(offsets) > 0 && s.backlog() == 0
		})
	})
}
