package conformance

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/brokers/kafka"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// Each node dies in turn under load, so every partition leader, coordinator and controller does.
func TestKafkaLeaderFailoverLosesAndRepeatsNothing(t *testing.T) {
	if os.Getenv("WARIFU_SOAK") == "" {
		t.Skip("soak tier: starts three Kafka brokers")
	}
	nodes, address := startKafkaCluster(t)
	useKafka(t, address)
	options := queueOptions{ackTimeout: 5 * time.Second}
	// Each scenario has two worker processes, for one kind of Kafka adapter.
	var scenes []*scenario
	for _, g := range allKafka {
		s := newScenario(t, g, options)
		s.extraHandlerTime = 200 * time.Millisecond
		s.startWorker("")
		s.startWorker("")
		scenes = append(scenes, s)
	}
	// The pipeline's two consumers copy each message to an output topic, in transactions.
	p := newPipeline(t, newQueue(t, target{adapter: "kafka", variant: "transactional"}, options))
	for i := range 2 {
		runInBackground(t, kafkaConsumer(t, p.queue, kafka.Config{TransactionalID: fmt.Sprint(p.name, "-", i)}, p.handle).Run)
	}
	var sequences [][]string
	send := func() {
		for _, s := range scenes {
			s.sendRounds(3)
			s.sendBad(consumer.ReasonNoID, event{}, nil)
		}
		key := fmt.Sprint(len(sequences), "-")
		sequences = append(sequences, numberedIDs(key, 300))
		p.publish(t, messagesWithKey(key, sequences[len(sequences)-1]...)...)
	}
	drain := func() {
		for _, s := range scenes {
			s.awaitSettled()
			s.await("a lag of 0", func() bool { return s.backlog() == 0 })
		}
		poll.Eventually(t, "the pipeline", func() bool { return p.backlog() == 0 })
	}
	send()
	drain()
	for _, node := range nodes {
		send()
		node.kill()
		send()
		drain()
		check(t, node.start())
		awaitInSync(t, address, len(nodes))
	}
	// Each event must have had one effect, and each output must appear once, in its key's order.
	for _, s := range scenes {
		s.verifyExactlyOnce()
	}
	p.wantOutput(sequences...)

	// A dead-letter topic with fewer replicas than its source gets a warning.
	for _, g := range bothKafka {
		s := newScenario(t, g, queueOptions{noDeadLetter: true})
		must(kafkaAdmin(t, address).CreateTopic(t.Context(), 1, 1, nil, s.dead.Name))(t)
		awaitTopics(t, address, s.dead.Name)
		w := s.startWorker("")
		s.await("the warning", func() bool { return strings.Contains(w.Output(), consumer.WarnFewerReplicas) })
	}
}

func startKafkaCluster(t *testing.T) (nodes []*server, address string) {
	t.Helper()
	nodes = must(formatKafka(t.TempDir(), "", freePort(), freePort(), freePort()))(t)
	urls, errs := make([]string, len(nodes)), make([]error, len(nodes))
	var starting sync.WaitGroup
	for i, node := range nodes {
		t.Cleanup(node.kill)
		starting.Go(func() { urls[i], errs[i] = node.url, node.start() })
	}
	starting.Wait()
	check(t, errors.Join(errs...))
	return nodes, strings.Join(urls, ",")
}

// useKafka replaces the shared broker during a test that is not parallel.
func useKafka(t *testing.T, address string) {
	t.Helper()
	original, replacement := adapters["kafka"], adapters["kafka"]
	replacement.server = func() (*server, error) { return &server{url: address}, nil }
	adapters["kafka"] = replacement
	t.Cleanup(func() { adapters["kafka"] = original })
}

func awaitInSync(t *testing.T, address string, replicas int) {
	t.Helper()
	admin := kafkaAdmin(t, address)
	poll.Eventually(t, "the replicas", func() bool {
		topics, err := admin.ListTopicsWithInternal(t.Context())
		for _, topic := range topics {
			for _, p := range topic.Partitions {
				if len(p.ISR) < replicas {
					return false
				}
			}
		}
		return err == nil
	})
}
