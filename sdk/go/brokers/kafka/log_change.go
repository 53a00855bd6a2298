package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// An offset means nothing once its topic has been recreated, or its partition has lost its tail. A
// commit therefore names its topic's ID and its leader epoch. If either shows such a change, reading
// resumes where the logs diverge or, if that is unknown, at the start.

const (
	logPrefix = "warifu-log:"
	noEpoch   = -1
)

// logID identifies one life of a topic. The topic ID is zero if the broker has none.
type logID struct {
	cluster string
	topic   [16]byte
}

// metadata is the commit metadata that names the log. sdk/vectors/README.md defines it.
func (l logID) metadata() string {
	if l.topic == [16]byte{} {
		return ""
	}
	return fmt.Sprintf("%s%s/%x", logPrefix, l.cluster, l.topic)
}

// replaces reports whether a commit was for an earlier topic of this name. It trusts a commit from
// another cluster, because only a migration tool can have copied it.
func (l logID) replaces(metadata string) bool {
	return l.metadata() != "" && strings.HasPrefix(metadata, logPrefix+l.cluster+"/") && metadata != l.metadata()
}

// commit is what a group stores for a partition.
type commit struct {
	checkpoint
	epoch int32 // the latest leader epoch of the records that the checkpoint covers
}

// rewind returns the commit after Kafka has said where its epoch ends. leaderEpoch is the partition's
// current one. A loss within that epoch cannot be located, because new records have the same epoch.
func (c commit) rewind(end kgo.EpochOffset, leaderEpoch int32) commit {
	if end.Offset < 0 || end.Epoch >= leaderEpoch {
		return commit{epoch: noEpoch}
	}
	return commit{c.truncate(end.Offset), end.Epoch}
}

// commits returns the valid commit of each partition that has one.
func commits(resp *kmsg.OffsetFetchResponse, topic string, log logID) map[int32]commit {
	found := map[int32]commit{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			switch metadata := *cmp.Or(p.Metadata, new("")); {
			case t.Topic != topic || p.Offset < 0:
			case log.replaces(metadata):
				found[p.Partition] = commit{epoch: noEpoch}
			default:
				found[p.Partition] = commit{parseCheckpoint(p.Offset, metadata), p.LeaderEpoch}
			}
		}
	}
	return found
}

// describeLog returns an existing topic's ID and partitions.
func describeLog(ctx context.Context, client *kgo.Client, topic string) (logID, []kmsg.MetadataResponseTopicPartition, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation, req.Topics = false, []kmsg.MetadataRequestTopic{{Topic: &topic}}
	resp, err := req.RequestWith(ctx, client)
	if err == nil && len(resp.Topics) != 1 {
		err = kerr.UnknownTopicOrPartition
	}
	if err == nil {
		err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}
	if err != nil {
		return logID{}, nil, fmt.Errorf("read the metadata of topic %s: %w", topic, err)
	}
	return logID{*cmp.Or(resp.ClusterID, new("")), resp.Topics[0].TopicID}, resp.Topics[0].Partitions, nil
}

// checkTopicID returns an error if the session's topic has another ID.
func (s *session) checkTopicID(id [16]byte) error {
	if id != s.log.topic && id != [16]byte{} && s.log.topic != [16]byte{} {
		return fmt.Errorf("topic %s was deleted and created again", s.topic)
	}
	return nil
}

// noteLog remembers the topic's ID across sessions. It reports whether the topic is not the one that
// this worker first read.
func (b *broker) noteLog(topic string, log logID) (recreated bool) {
	first, _ := b.firstLogs.LoadOrStore(topic, log)
	return log.replaces(first.(logID).metadata()) //nolint:forcetypeassert // only logIDs are stored
}

// recoverFromLoss commits the offset at which a truncated partition diverges. The caller ends the
// session, and the next one reads from there. If this commit fails, that session finds the loss again.
func (s *session) recoverFromLoss(ctx context.Context, loss *kgo.ErrDataLoss) error {
	s.flushing.Lock()
	defer s.flushing.Unlock()
	_, leaderEpoch, _ := s.client.PartitionLeader(s.topic, loss.Partition) // an unknown epoch is -1, which rewinds to the start
	var rewound []progress
	s.update(func() {
		if p := s.mu.partitions[loss.Partition]; p != nil {
			c := commit{p.committed, p.epoch}.rewind(kgo.EpochOffset{Epoch: loss.ResetToEpoch, Offset: loss.ResetTo}, leaderEpoch)
			rewound = []progress{{p, c}}
		}
	})
	lost := fmt.Errorf("%s/%d has lost records that the group had read", s.topic, loss.Partition)
	if len(rewound) > 0 {
		lost = fmt.Errorf("%w; reading resumes at offset %d", lost, rewound[0].offset())
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	s.fail(errors.Join(lost, s.commit(ctx, rewound, false))) // before another flush can commit the old offset
	return s.cause()
}

// locate corrects the commits of a log that may have lost records. The Kafka client does this for a
// partition that it fetches, but a replay does not fetch one that seems to be finished.
func locate(ctx context.Context, client *kgo.Client, topic string, partitions []kmsg.MetadataResponseTopicPartition, found map[int32]commit) error {
	for _, p := range partitions {
		c, ok := found[p.Partition]
		if !ok || c.next == 0 {
			continue
		}
		end, err := epochEnd(ctx, client, topic, &p, c.epoch)
		if err != nil {
			return fmt.Errorf("check the offset of %s/%d: %w", topic, p.Partition, err)
		}
		if end.Offset < c.next {
			found[p.Partition] = c.rewind(end, p.LeaderEpoch)
		}
	}
	return nil
}

func epochEnd(ctx context.Context, client *kgo.Client, topic string, p *kmsg.MetadataResponseTopicPartition, epoch int32) (kgo.EpochOffset, error) {
	if epoch < 0 || p.LeaderEpoch < 0 || epoch == p.LeaderEpoch {
		ends, err := listOffsets(ctx, client, topic, []int32{p.Partition}, latest)
		return kgo.EpochOffset{Epoch: p.LeaderEpoch, Offset: ends[p.Partition]}, err
	}
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID, req.Topics = -1, []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{
		{Partition: p.Partition, CurrentLeaderEpoch: p.LeaderEpoch, LeaderEpoch: epoch},
	}}}
	resp, err := req.RequestWith(ctx, client)
	if err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1) {
		err = kerr.UnknownTopicOrPartition
	}
	if err != nil {
		return kgo.EpochOffset{}, err
	}
	end := resp.Topics[0].Partitions[0]
	return kgo.EpochOffset{Epoch: end.LeaderEpoch, Offset: end.EndOffset}, kerr.ErrorForCode(end.ErrorCode)
}
