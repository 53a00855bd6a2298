package kafka

import (
	"context"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// groupOptions includes the rebalance callbacks, so ctx must last as long as the session.
func (s *session) groupOptions(ctx context.Context, configured *kgo.Client) []kgo.Opt {
	release := func(commit bool) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, lost map[string][]int32) { s.release(ctx, lost[s.topic], commit) }
	}
	// The user's start offset applies only to a new group. Anything that could skip records after a
	// loss is replaced.
	start, _ := configured.OptValue(kgo.ConsumeStartOffset).(kgo.Offset)
	if s.topic != s.topics.Source || s.recreated {
		start = kgo.NewOffset().AtStart()
	}
	return []kgo.Opt{
		kgo.ConsumerGroup(s.group), kgo.ConsumeTopics(s.topic), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnOffsetsFetched(s.assign), kgo.OnPartitionsRevoked(release(true)), kgo.OnPartitionsLost(release(false)),
		kgo.ConsumeStartOffset(start), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.AdjustFetchOffsetsFn(s.startOffsets),
	}
}

func (s *session) assign(ctx context.Context, client *kgo.Client, offsets *kmsg.OffsetFetchResponse) (err error) {
	committed := commits(offsets, s.topic, s.log)
	if s.replay != nil {
		if committed, _, err = s.replayed(ctx, client); err != nil {
			return err
		}
	}
	member, _ := client.GroupMetadata()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range offsets.Topics {
		for _, o := range t.Partitions {
			if t.Topic != s.topic || s.mu.partitions[o.Partition] != nil {
				continue
			}
			p := &partition{id: o.Partition, member: member, end: math.MaxInt64, revoked: make(chan struct{}), epoch: noEpoch}
			if c, ok := committed[p.id]; ok {
				p.committed, p.epoch = c.checkpoint, c.epoch
				p.moved, p.rewound = c.offset() != o.Offset, c.offset() < o.Offset
			}
			if s.replay != nil {
				p.end = s.replay.ends[p.id]
			}
			s.mu.partitions[p.id] = p
		}
	}
	return nil
}

// startOffsets replaces the group's offsets where assign has found better ones.
func (s *session) startOffsets(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range offsets[s.topic] {
		if p := s.mu.partitions[id]; p != nil && p.moved {
			offsets[s.topic][id] = kgo.NewOffset().At(p.committed.offset())
		}
	}
	return offsets, nil
}

// release gives up partitions in a rebalance. It waits for any offset commit in progress, which
// could otherwise be sent when another member already owns the partitions.
func (s *session) release(ctx context.Context, partitions []int32, commit bool) {
	if len(partitions) == 0 {
		return
	}
	<-s.opened
	lost := func(id int32) bool { return slices.Contains(partitions, id) }
	s.update(func() {
		for id, p := range s.mu.partitions {
			p.leaving = lost(id)
		}
	})
	s.flushing.Lock()
	defer s.flushing.Unlock()
	if commit {
		_ = s.flush(ctx) // a later session.Fetch returns the error
	}
	s.revoke(lost)
}

// revoke stops work on partitions and forgets them.
func (s *session) revoke(lost func(int32) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, p := range s.mu.partitions {
		if lost(id) {
			close(p.revoked)
			for _, slot := range p.slots {
				s.orphans.add(slot.output)
			}
			s.setPaused(p, false) // otherwise the partition would still be paused if it is assigned again
			delete(s.mu.partitions, id)
		}
	}
}
