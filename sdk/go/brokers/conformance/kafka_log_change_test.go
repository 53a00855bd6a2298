package conformance

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/brokers/kafka"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// A scenario's workers are separate processes, and verifyExactlyOnceUnordered checks that each event
// had one effect. A pipeline's handler returns an output: a record that the adapter produces to another
// topic before it commits the source record. wantOutput takes sequences that must each be in order.
// deleteQueue returns a function that creates the topic again.

// segmentSizes returns the size of each log segment of the topics.
func segmentSizes(t *testing.T, dir string, topics ...string) map[string]int64 {
	t.Helper()
	sizes := map[string]int64{}
	for _, topic := range topics {
		for _, file := range must(filepath.Glob(filepath.Join(dir, "0/data", topic+"-?", "*.log")))(t) {
			sizes[file] = must[fs.FileInfo](os.Stat(file))(t).Size()
		}
	}
	return sizes
}

// A broker loses the writes that it had not flushed, and producers then fill the same offsets. Each SDK has
// a worker that reconnects, one that was frozen, one that starts afterwards, and a replay.
func TestKafkaRecordsAtReusedOffsetsRunAfterALogTruncation(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := must(formatKafka(dir, "", freePort()))(t)[0]
	t.Cleanup(node.kill)
	check(t, node.start())
	var scenes, replays []*scenario
	var topics []string
	for _, g := range bothKafka {
		// Roles 0-2 are those three workers, in that order, so scenes[i] has role i%3. Role 3 is the replay.
		for role := range 4 {
			s := newScenario(t, g, queueOptions{server: func() (*server, error) { return node, nil }, ackTimeout: 10 * time.Second})
			if role == 3 {
				s.topic, replays = s.dead.Name, append(replays, s)
			} else {
				s.idSource, scenes = "position", append(scenes, s)
				s.startWorker("")
			}
			s.sendDistinct(9, 0)
			topics = append(topics, s.topic)
		}
	}
	// The first 9 records of each topic survive. The next 15 are consumed, and then lost.
	kept := segmentSizes(t, dir, topics...)
	for i, s := range scenes {
		s.sendDistinct(15, 0)
		s.await("a lag of 0", func() bool { return s.backlog() == 0 })
		if i%3 == 2 {
			s.stopWorker(s.lastWorker())
		}
	}
	for _, s := range replays {
		s.sendDistinct(15, 0)
		s.wantReplay(consumer.ReplayOptions{}, "replayed=24,")
	}
	signalFrozen := func(signal syscall.Signal) {
		for i := 1; i < len(scenes); i += 3 {
			scenes[i].lastWorker().MustSignal(t, signal)
		}
	}
	signalFrozen(syscall.SIGSTOP)
	// Lose the records by truncating the log segments while the broker is down.
	node.kill()
	var errs []error
	for file, size := range kept {
		errs = append(errs, os.Truncate(file, size))
	}
	check(t, errors.Join(append(errs, node.start())...))
	awaitTopics(t, node.url, topics...)
	// The 30 new records reuse the 15 lost offsets, and all must run.
	for _, s := range append(replays, scenes...) {
		s.publisher = kafka.NewPublisher(kafkaClient(t, s.URL))
		s.sendDistinct(30, 0)
	}
	signalFrozen(syscall.SIGCONT)
	for i, s := range scenes {
		if i%3 == 2 {
			s.startWorker("")
		}
	}
	for _, s := range replays {
		s.wantReplay(consumer.ReplayOptions{}, "replayed=30,")
	}
	for _, s := range scenes {
		s.verifyExactlyOnceUnordered()
		s.await("a lag of 0", func() bool { return s.backlog() == 0 })
		if n := strings.Count(strings.Join(s.ledger("delivered", ""), " ")+" ", "m0 "); n != 1 {
			t.Errorf("%s: a record from before the loss was delivered %d times, want 1", s.target, n)
		}
		s.wantLogLine("has lost records")
	}
}

// Nothing shows where these logs diverge, so the workers must read them from the start.
func TestKafkaOffsetFromAnotherLogRestartsThePartition(t *testing.T) {
	forEachTarget(t, bothKafka, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.sendDistinct(30, 0)
		admin := kafkaAdmin(t, s.URL)
		cluster := must(admin.BrokerMetadata(t.Context()))(t).Cluster
		var offsets kadm.Offsets
		// Two commits lie beyond the end of their partition. The third names another topic ID.
		offsets.Add(kadm.Offset{Topic: s.name, Partition: 0, At: 500, LeaderEpoch: 0})
		offsets.Add(kadm.Offset{Topic: s.name, Partition: 1, At: 500, LeaderEpoch: -1})
		offsets.Add(kadm.Offset{Topic: s.name, Partition: 2, At: 2, LeaderEpoch: 0, Metadata: "warifu-log:" + cluster + "/" + strings.Repeat("1", 32)})
		check(t, admin.CommitAllOffsets(t.Context(), s.Group, offsets))
		s.startWorker("")
		s.verifyExactlyOnceUnordered()
		s.await("the new offsets", func() bool { return s.backlog() == 0 })
		s.wantLogLine("has lost records")
	})
}

// The source record never comes back, so a dropped output would be lost.
func TestKafkaOutputIsProducedAfterItsSourceTopicIsDeleted(t *testing.T) {
	forEachTarget(t, goKafka, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		p, deleted := newPipeline(t, s.queue), make(chan struct{})
		var running atomic.Int32
		runInBackground(t, kafkaConsumer(t, p.queue, kafka.Config{}, func(ctx context.Context, m *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
			if strings.HasPrefix(string(m.Body), "slow") {
				running.Add(1)
				<-deleted
				time.Sleep(time.Duration(len(m.Body)-3) * 2 * time.Second) // before and after the client notices
			}
			return p.handle(ctx, m, g)
		}).Run)
		p.publish(t, messagesWithKey("", "first")...)
		p.wantOutput([]string{"first"})
		p.publish(t, messagesWithKey("", "slow", "slower")...)
		poll.Eventually(t, "the slow handlers", func() bool { return running.Load() == 2 })
		create := s.deleteQueue(s.name)
		close(deleted)
		create()
		p.publish(t, messagesWithKey("", "new")...)
		p.wantOutput([]string{"first"}, []string{"slow"}, []string{"slower"}, []string{"new"})
	})
}

// The worker has given the record up, and reads the new topic, by the time that a handler returns. The last
// handler returns after the stopping worker has closed its sessions.
func TestKafkaOutputOfALateHandlerIsProducedAfterTopicDeletion(t *testing.T) {
	forEachTarget(t, goKafka, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		p := newPipeline(t, s.queue)
		var running atomic.Int32
		release, finish := context.WithCancel(t.Context())
		stopping, beginStop := context.WithCancel(t.Context())
		stop := runInBackground(t, kafkaConsumer(t, p.queue, kafka.Config{}, func(ctx context.Context, m *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
			if running.Add(1); string(m.Body) != "new" {
				<-release.Done()
			}
			if string(m.Body) == "last" {
				<-stopping.Done()
				time.Sleep(3 * time.Second)
			}
			return p.handle(ctx, m, g)
		}).Run)
		// The output of "large" exceeds its topic's size limit.
		p.publish(t, messagesWithKey("", "slow", "large", "last")...)
		poll.Eventually(t, "the slow handlers", func() bool { return running.Load() == 3 })
		s.deleteQueue(s.name)()
		p.publish(t, messagesWithKey("", "new")...)
		p.wantOutput([]string{"new"})
		finish()
		p.wantDeadLetter("large", kafka.ReasonOutputRejected)
		p.wantOutput([]string{"new", "slow"})
		beginStop()
		stop()
		p.wantOutput([]string{"new", "slow", "last"})
	})
}

// The record's next owner produces its output, unless the record has been purged.
func TestKafkaClosedSessionProducesOutputOnlyOfPurgedRecords(t *testing.T) {
	forEachTarget(t, goKafka, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		p, ctx := newPipeline(t, s.queue), timeoutContext(t)
		broker := kafka.New(kafka.Config{Topic: p.name, Group: p.Group, TransactionalID: map[string]string{"transactional": p.name}[g.variant]}, kafkaOptions(p.URL, 10*time.Second)...)
		p.publish(t, messagesWithKey("", "waiting", "late", "revoked", "kept")...)
		session := must(broker.Connect(ctx, consumer.Subscription{}))(t)
		var deliveries []consumer.Delivery
		var results []*warifu.Stored
		for len(deliveries) < 4 {
			check(t, session.Fetch(ctx, 4, func(d consumer.Delivery) {
				done := must(transform(&d.Message))(t)
				deliveries, results = append(deliveries, d), append(results, &warifu.Stored{ContentType: done.ContentType, Body: done.Body, Metadata: done.Metadata})
			}))
		}
		// No output can be produced yet. One record is acknowledged before the session closes, one after
		// it, and two as records of a revoked partition.
		s.deleteQueue(p.out)
		check(t, errors.Join(deliveries[0].Receipt.Ack(ctx, results[0]), session.Close(ctx), deliveries[1].Receipt.Ack(ctx, results[1])))
		for i := 2; i < 4; i++ {
			deliveries[i].Receipt.(consumer.RevokedReceipt).AckRevoked(ctx, results[i])
		}
		// Purge the first three records, so that only "kept" will reach a next owner.
		var offsets kadm.Offsets
		offsets.AddOffset(p.name, 0, 3, -1)
		check(t, must(kafkaAdmin(t, p.URL).DeleteRecords(ctx, offsets))(t).Error())
		check(t, must(broker.Connect(ctx, consumer.Subscription{Parked: true}))(t).Close(ctx)) // it adopts the output, and cannot produce it
		createTopics(t, p.URL, 1, nil, p.out)
		check(t, broker.(consumer.Flusher).Flush(ctx))
		p.wantOutput([]string{"waiting", "late", "revoked"})
	})
}

// In the recreated topic, "a" has its old offset but is a new record, and so a duplicate of the event.
func TestKafkaResendAtTheSameOffsetHasNoOutput(t *testing.T) {
	t.Parallel()
	s := newScenario(t, goKafka[1], queueOptions{})
	p := newPipeline(t, s.queue)
	runInBackground(t, kafkaConsumer(t, p.queue, kafka.Config{}, p.handle).Run)
	p.publish(t, messagesWithKey("k", "a")...)
	p.wantOutput([]string{"a"})
	s.deleteQueue(s.name)()
	p.publish(t, messagesWithKey("k", "a", "b")...)
	p.wantOutput([]string{"a", "b"})
}
