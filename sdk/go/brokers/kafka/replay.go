package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const (
	replayPollInterval = 500 * time.Millisecond
	// The special timestamps of a ListOffsets request.
	latest, earliest = -1, -2
)

// replay holds the offset ranges that a dead-letter replay must read.
type replay struct {
	ends map[int32]int64 // each partition's end offset when the replay began
	// passed is the offset in each partition below which all records are committed or deleted. It
	// is guarded by session.mu.
	passed map[int32]int64
}

func (b *broker) newReplay(ctx context.Context, client *kgo.Client) (*replay, error) {
	topic := b.topics.DeadLetter
	topics, err := describeTopics(ctx, client, false, topic)
	if err != nil {
		return nil, err
	}
	if err := topics.check(topic, kmsg.ACLOperationRead); err != nil {
		return nil, consumer.ConfigError("%w", err)
	}
	var partitions []int32
	for _, p := range topics[topic].Partitions {
		partitions = append(partitions, p.Partition)
	}
	if _, _, err := b.replayed(ctx, client); err != nil { // fails early without access to the groups
		return nil, err
	}
	ends, err := listOffsets(ctx, client, topic, partitions, latest)
	return &replay{ends: ends}, cmp.Or(kerr.ErrorForCode(topics[topic].ErrorCode), err)
}

// watchReplay polls the consumer group's committed offsets to update replay.passed. Local progress
// is not enough, because a concurrent replay may own some of the partitions.
func (s *session) watchReplay(ctx context.Context) error {
	partitions := slices.Collect(maps.Keys(s.replay.ends))
	passed, err := listOffsets(ctx, s.client, s.topic, partitions, earliest)
	if err != nil {
		return err
	}
	replayed, _, err := s.replayed(ctx, s.client)
	if err != nil {
		return err
	}
	for id, c := range replayed {
		passed[id] = max(passed[id], c.offset())
	}
	s.update(func() { s.replay.passed = passed })
	return backoff.Sleep(ctx, replayPollInterval)
}

func (s *session) replayEnded() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, end := range s.replay.ends {
		if p := s.mu.partitions[id]; s.replay.passed[id] < end && (p == nil || p.position() < end) {
			return false
		}
	}
	return true
}

// finishReplay flushes until the offsets of all replayed records are committed, even if a rebalance
// interrupts it. Otherwise the next replay would receive dead letters that this one reported as
// done.
func (s *session) finishReplay(ctx context.Context) error {
	for more := true; more; more = len(s.plan().progress) > 0 {
		if err := s.flushWhenDue(ctx); err != nil {
			return err
		}
	}
	if len(s.pending()) > 0 {
		return errors.New("some output could not be produced, so its dead letters remain; see the log")
	}
	return nil
}

func listOffsets(ctx context.Context, client *kgo.Client, topic string, partitions []int32, timestamp int64) (map[int32]int64, error) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic}}
	for _, id := range partitions {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = id, timestamp
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("list the offsets of %s: %w", topic, err)
	}
	offsets := map[int32]int64{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return nil, fmt.Errorf("list the offsets of %s/%d: %w", topic, p.Partition, err)
			}
			offsets[p.Partition] = p.Offset
		}
	}
	return offsets, nil
}
