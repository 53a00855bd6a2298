package conformance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/brokers/kafka"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

func newClient(t testing.TB) *warifu.Client {
	t.Helper()
	w := must(sharedWarifu())(t)
	client := must(warifu.New(w.URL, warifu.WithAPIKey(w.Key)))(t)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// runInBackground runs a consumer in this process until the returned function is called.
func runInBackground(t testing.TB, run func(context.Context) error) (stop func()) {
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

func kafkaConsumer(t *testing.T, q *queue, cfg kafka.Config, handler handlerFunc, opts ...kgo.Opt) *consumer.Consumer {
	t.Helper()
	if cfg.Topic, cfg.Group = q.name, q.Group; q.variant == "transactional" {
		cfg.TransactionalID = cmp.Or(cfg.TransactionalID, q.name)
	}
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	return must(consumer.New(consumer.Config{
		Name: q.name, Broker: kafka.New(cfg, append(kafkaOptions(q.URL, 10*time.Second), opts...)...), ID: consumer.Header(consumer.HeaderEventID),
		Handler: consumer.Service(newClient(t), handler), Skip: kafka.IsTombstone, Logger: cfg.Logger,
		RetryDelay: 50 * time.Millisecond, MaxAttempts: 1000,
	}))(t)
}

// These are the Kafka targets: {adapter, variant, TypeScript worker}. A scenario runs a target's
// workers as processes, and verifyExactlyOnce checks that each event that it sent had one effect.
var (
	goKafka   = []target{{adapter: "kafka"}, {adapter: "kafka", variant: "transactional"}}
	bothKafka = []target{{adapter: "kafka"}, {"kafka", "", true}}
	allKafka  = append([]target{{"kafka", "", true}}, goKafka...)
)

// messagesWithKey returns one message per ID. Each has the order key, and its ID as its body.
func messagesWithKey(key string, ids ...string) (messages []outbox.Message) {
	for _, id := range ids {
		messages = append(messages, outbox.Message{Event: outbox.Event{ID: id, Key: key, Body: []byte(id)}})
	}
	return messages
}

// The second of three records in a partition is stuck. Only the first may be committed, so the lag
// is 2 even if the third has finished.
func TestKafkaCommitsOnlyTheSettledPrefix(t *testing.T) {
	t.Parallel()
	for _, byPartition := range []bool{false, true} {
		q := newQueue(t, target{adapter: "kafka"}, queueOptions{})
		client := must(kgo.NewClient(kgo.SeedBrokers(q.URL), kgo.RecordPartitioner(kgo.ManualPartitioner())))(t)
		t.Cleanup(client.Close)
		q.publisher = kafka.NewPublisher(client)
		q.publish(t, messagesWithKey("", "first", "stuck", "third")...)
		release := make(chan struct{})
		var thirdRan atomic.Bool
		c := kafkaConsumer(t, q, kafka.Config{OrderByPartition: byPartition},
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
		runInBackground(t, c.Run)
		poll.Eventually(t, "the first commit", func() bool { return q.backlog() < 3 && (byPartition || thirdRan.Load()) })
		time.Sleep(time.Second) // several commit intervals, in which nothing may change
		if lag := q.backlog(); lag != 2 || thirdRan.Load() == byPartition {
			t.Errorf("OrderByPartition %t: lag %d, third ran %t; want lag 2, and third to run only without OrderByPartition", byPartition, lag, thirdRan.Load())
		}
		close(release)
		poll.Eventually(t, "the last commit", func() bool { return q.backlog() == 0 })
	}
}

func TestKafkaReadsNewPartitions(t *testing.T) {
	forEachTarget(t, bothKafka, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.startWorker("")
		s.sendRounds(1)
		s.awaitSettled()
		const partitions = 8
		growTopic(t, s.URL, s.name, partitions)
		s.publisher = kafka.NewPublisher(kafkaClient(t, s.URL)) // has no cached metadata
		s.sendRounds(1)
		s.verifyExactlyOnce()
		if !slices.ContainsFunc(readCommitted(t, s.URL, s.name), func(r *kgo.Record) bool { return r.Partition >= queuePartitions }) {
			t.Error("no message went to a new partition")
		}
	})
}

// Aborted records and transaction markers leave gaps between the offsets. Autoscalers read the lag.
func TestKafkaSkipsAbortedRecordsAndReachesZeroLag(t *testing.T) {
	forEachTarget(t, allKafka, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		client := kafkaClient(t, s.URL, kgo.TransactionalID(s.name))
		s.publisher = kafka.NewPublisher(client)
		transact := func(commit kgo.TransactionEndTry) {
			check(t, client.BeginTransaction())
			if commit {
				s.sendRounds(1)
			} else {
				s.publish(t, outbox.Message{Event: outbox.Event{ID: "aborted", Key: "0", Body: fmt.Appendf(nil, `{"id":"%s-aborted"}`, s.name)}})
			}
			check(t, client.EndTransaction(t.Context(), commit))
		}
		for round := range 4 {
			transact(round%2 == 1)
		}
		abortEmptyTransaction(t, s.queue)
		w, admin := s.startWorker(""), kafkaAdmin(t, s.URL)
		for _, commit := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
			transact(commit)
			s.await("the markers", func() bool {
				return strings.HasPrefix(must(admin.DescribeTransactions(t.Context(), s.name))(t)[s.name].State, "Complete")
			})
			s.await("a lag of 0", func() bool { return w.Exited() || s.backlog() == 0 })
		}
		s.verifyExactlyOnce()
	})
}

// abortEmptyTransaction writes an abort marker without records to every partition.
func abortEmptyTransaction(t *testing.T, q *queue) {
	t.Helper()
	name := q.name + "-empty"
	client := kafkaClient(t, q.URL, kgo.TransactionalID(name), kgo.MaxVersions(kversion.V3_0_0()))
	id, epoch, err := client.ProducerID(t.Context())
	check(t, err)
	add := kmsg.AddPartitionsToTxnRequest{
		TransactionalID: name, ProducerID: id, ProducerEpoch: epoch, Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: q.name, Partitions: []int32{0, 1, 2}}},
	}
	must(add.RequestWith(t.Context(), client))(t)
	end := kmsg.EndTxnRequest{TransactionalID: name, ProducerID: id, ProducerEpoch: epoch}
	check(t, kerr.ErrorForCode(must(end.RequestWith(t.Context(), client))(t).ErrorCode))
}

// The record is above the clients' default limits, and fits its topic only with gzip. It has no
// event ID, so the worker must copy it to the dead-letter topic, which verifyExactlyOnce checks.
func TestKafkaCopiesACompressedRecord(t *testing.T) {
	forEachTarget(t, allKafka, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{sizeLimit: 20_000})
		s.sendRounds(1)
		s.publisher = kafka.NewPublisher(kafkaClient(t, s.URL, kgo.ProducerBatchMaxBytes(4<<20), kgo.ProducerBatchCompression(kgo.GzipCompression())))
		s.sendBad(consumer.ReasonNoID, event{}, map[string]string{"padding": strings.Repeat("x", 2<<20)})
		w := s.startWorker("")
		s.verifyExactlyOnce()
		if !strings.Contains(w.Output(), consumer.WarnDeadLettersExpire) {
			t.Error("no warning about the default retention")
		}
	})
}

func TestKafkaNamesAMissingPermission(t *testing.T) {
	forEachTarget(t, []target{{"kafka", "transactional", false}, {"kafka", "", true}}, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		deny := func(op kadm.ACLOperation, kind func(*kadm.ACLBuilder, ...string) *kadm.ACLBuilder, name string) {
			defer denyKafka(t, s.URL, kind(kadm.NewACLs(), name), op)()
			s.wantConfigError()
			if log := s.lastWorker().Output(); !strings.Contains(log, `"`+name+`"`) || !strings.Contains(log, op.String()) {
				t.Errorf("the error does not name %s on %s", op, name)
			}
		}
		deny(kadm.OpRead, (*kadm.ACLBuilder).Topics, s.name)
		deny(kadm.OpWrite, (*kadm.ACLBuilder).Topics, s.dead.Name)
		deny(kadm.OpRead, (*kadm.ACLBuilder).Groups, s.Group+".parked")
		if !g.typescript {
			deny(kadm.OpWrite, (*kadm.ACLBuilder).TransactionalIDs, s.name+"-0")
		}
	})
}

func TestKafkaWrongPasswordIsAConfigError(t *testing.T) {
	t.Parallel()
	must(kafkaServer())(t)
	address := "127.0.0.1:" + kafkaSASLPort()
	b := kafka.New(kafka.Config{Topic: "t", Group: "g"}, kgo.SeedBrokers(address), kgo.SASL(scram.Auth{User: "test", Pass: "wrong"}.AsSha256Mechanism()))
	poll.Eventually(t, "a configuration error", func() bool {
		_, err := b.Inspect(t.Context())
		return errors.Is(err, consumer.ErrConfig)
	})
	node := exec.CommandContext(timeoutContext(t), "node", "--input-type=module", "--eval", `
		import { kafka } from "@warifu/client/kafka";
		const sasl = { mechanism: "SCRAM-SHA-256", username: "test", password: "wrong" };
		const broker = kafka({ clientId: "test", bootstrapBrokers: [process.argv[1]], sasl, retryDelay: 10 }, { topic: "t", group: "g" });
		await broker.inspect().catch((error) => { if (error.name !== "ConfigError") throw error; process.exit(78); });`, address)
	node.Dir = filepath.Join(repository, "sdk/typescript")
	if out, err := node.CombinedOutput(); node.ProcessState.ExitCode() != exitConfig {
		t.Errorf("the TypeScript client ended with %v, want a ConfigError:\n%s", err, out)
	}
}
