package conformance

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// A scenario is a topic of 3 partitions with worker processes, in Go or TypeScript. sendRounds
// publishes events with duplicates, and verifyExactlyOnce checks that each had one effect.

// awaitBalance waits until each member owns a partition and each partition has an owner.
func (s *scenario) awaitBalance(members, partitions int) {
	s.t.Helper()
	admin := kafkaAdmin(s.t, s.URL)
	s.await("a balanced group", func() bool {
		groups, _ := admin.DescribeGroups(s.t.Context(), s.Group) // none before the group exists
		var busy int
		var owned []string
		for _, m := range groups[s.Group].Members {
			before := len(owned)
			if a, ok := m.Assigned.AsConsumer(); ok {
				for _, topic := range a.Topics {
					for _, p := range topic.Partitions {
						owned = append(owned, topic.Topic+"/"+strconv.Itoa(int(p)))
					}
				}
			}
			busy += min(1, len(owned)-before)
		}
		slices.Sort(owned)
		return busy == members && len(owned) == partitions && len(slices.Compact(owned)) == partitions
	})
}

// The first member leads the group, so each SDK assigns the other's partitions, and a topic that it does not read.
func TestKafkaGroupSpansTopicsAndSDKs(t *testing.T) {
	forEachTarget(t, bothKafka, func(t *testing.T, leader target) {
		options := queueOptions{group: uniqueName(), ackTimeout: 10 * time.Second}
		a, b := newScenario(t, leader, options), newScenario(t, leader, options)
		first := a.startWorker("")
		a.awaitBalance(1, 3)
		for i, typescript := range []bool{false, true} {
			b.typescript = typescript
			b.startWorker("")
			b.sendRounds(2)
			b.awaitBalance(2+i, 6)
		}
		a.typescript = !leader.typescript
		a.startWorker("")
		a.sendRounds(2)
		a.awaitBalance(4, 6)
		a.stopWorker(first)
		for _, s := range []*scenario{a, b} {
			s.sendRounds(2)
			s.verifyExactlyOnce()
			s.await("a lag of 0", func() bool { return s.backlog() == 0 })
		}
	})
}

// Earlier TypeScript workers offer only this assignor.
func TestKafkaTypeScriptJoinsARoundRobinGroup(t *testing.T) {
	t.Parallel()
	s := newScenario(t, target{"kafka", "", true}, queueOptions{})
	earlier := kafkaClient(t, s.URL, append(kafkaOptions(s.URL, time.Minute),
		kgo.ConsumerGroup(s.Group), kgo.ConsumeTopics(s.name), kgo.Balancers(kgo.RoundRobinBalancer()))...)
	s.startWorker("")
	s.awaitBalance(2, 3)
	earlier.LeaveGroup()
	s.sendRounds(1)
	s.verifyExactlyOnce()
}

// Deleting the group stands in for the expiry of its offsets. A running worker backs those
// offsets up in another group, so old dead letters are not replayed again.
func TestKafkaReplayPositionSurvivesTheLossOfItsGroup(t *testing.T) {
	forEachTarget(t, bothKafka, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{ackTimeout: 10 * time.Second})
		// Fill the dead-letter topic and consume it, as an earlier replay would have.
		s.topic = s.dead.Name
		s.sendRounds(1)
		fetch(t, s.dead, len(s.messages))
		s.startWorker("")
		admin := kafkaAdmin(t, s.URL)
		s.await("the backup", func() bool {
			offsets, _ := admin.FetchOffsets(t.Context(), s.Group+".parked") // none before the group exists
			return len(offsets[s.dead.Name]) > 0
		})
		must(admin.DeleteGroup(t.Context(), s.dead.Group))(t)
		m := s.message("0", event{ID: s.name + "-new"})
		s.publish(t, m)
		s.replay(consumer.ReplayOptions{})
		if got := s.ledger("delivered", ""); !slices.Equal(got, []string{m.ID}) {
			t.Errorf("replayed %v, want only the new message", got)
		}
	})
}
