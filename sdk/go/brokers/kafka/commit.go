package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// This file builds its own offset commit requests, because neither of the kgo library's ways to
// commit is suitable. kgo.GroupTransactSession rewinds every partition after an aborted
// transaction, and kgo's non-transactional commits block throughout a rebalance.

const commitRetryDelay = 100 * time.Millisecond

// errNotCommitted means that the committed offsets are certainly unchanged, so the commit can be
// retried later.
var errNotCommitted = errors.New("not committed")

// requestVersions caps the protocol versions at those that this file implements: commits identify
// topics by name, and transactions call AddOffsetsToTxn explicitly.
func requestVersions(configured *kgo.Client) kgo.Opt {
	limits := map[kmsg.Key]int16{kmsg.OffsetCommit: 9, kmsg.OffsetFetch: 9, kmsg.TxnOffsetCommit: 4, kmsg.EndTxn: 4, kmsg.Produce: 11}
	allowed, _ := configured.OptValue(kgo.MaxVersions).(*kversion.Versions)
	versions := new(kversion.Versions)
	cmp.Or(allowed, kversion.Stable()).EachMaxKeyVersion(func(key, version int16) {
		versions.SetMaxKeyVersion(key, min(version, cmp.Or(limits[kmsg.Key(key)], version)))
	})
	return kgo.MaxVersions(versions)
}

// transact runs the callback in a transaction. It commits on success and aborts on failure.
func (s *session) transact(ctx context.Context, work func() error) error {
	_, _, err := s.client.ProducerID(ctx) // otherwise BeginTransaction would load the producer ID without a deadline
	if err == nil {
		err = s.client.BeginTransaction()
	}
	if err != nil {
		return fmt.Errorf("begin a transaction: %w", err)
	}
	err = work()
	if endErr := s.client.EndTransaction(ctx, err == nil); endErr != nil && (err == nil || errors.Is(err, errNotCommitted)) {
		return fmt.Errorf("end a transaction: %w", endErr)
	}
	return err
}

// commit stores offsets. It sends the group member ID and generation, so that Kafka rejects the
// commit if this worker has lost its partitions.
func (s *session) commit(ctx context.Context, offsets []progress, inTransaction bool) error {
	if len(offsets) == 0 {
		return nil
	}
	member, generation := s.client.GroupMetadata()
	for _, p := range offsets {
		if p.partition.member != member {
			return errors.New("commit offsets: the group membership has expired")
		}
	}
	send := s.commitPlain
	if inTransaction {
		send = s.commitInTransaction
	}
	for {
		err := s.checkUnnamedLog(ctx, offsets)
		if err == nil {
			err = send(ctx, s.topic, s.log, member, generation, offsets)
		}
		switch {
		case err == nil:
			return nil
		case errors.Is(err, kerr.UnknownTopicOrPartition): // a retry could reach a new topic of this name
			return fmt.Errorf("commit offsets: %w", err)
		case rebalancing(err):
			return errNotCommitted
		case errors.Is(err, kerr.OffsetMetadataTooLarge):
			s.prefixOnly.Store(true)
			return fmt.Errorf("commit offsets: %w; set the broker's offset.metadata.max.bytes to at least 4096", err)
		case !kerr.IsRetriable(err) && !errors.Is(err, kerr.ConcurrentTransactions), backoff.Sleep(ctx, commitRetryDelay) != nil:
			return fmt.Errorf("commit offsets: %w", err)
		}
	}
}

// metadata lists the unfinished offsets or, without any, names the log. It cannot hold both, because
// the stored format of the list allows nothing else.
func (s *session) metadata(c commit, log logID) *string {
	if len(c.open) > 0 || s.prefixOnly.Load() {
		return new(c.metadata())
	}
	return new(log.metadata())
}

// checkUnnamedLog keeps a commit that does not name its log away from a recreated topic.
func (s *session) checkUnnamedLog(ctx context.Context, offsets []progress) error {
	if !s.prefixOnly.Load() && !slices.ContainsFunc(offsets, func(p progress) bool { return len(p.open) > 0 }) {
		return nil
	}
	log, _, err := describeLog(ctx, s.client, s.topic)
	return cmp.Or(err, s.checkTopicID(log.topic))
}

func rebalancing(err error) bool {
	return errors.Is(err, kerr.RebalanceInProgress) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.StaleMemberEpoch)
}

func (s *session) commitPlain(ctx context.Context, name string, log logID, member string, generation int32, offsets []progress) error {
	topic := kmsg.OffsetCommitRequestTopic{Topic: name}
	for _, p := range offsets {
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{
			Partition: p.partition.id, Offset: p.offset(), LeaderEpoch: p.epoch, Metadata: s.metadata(p.commit, log),
		})
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.MemberID, req.Generation, req.Topics = s.group, member, generation, []kmsg.OffsetCommitRequestTopic{topic}
	resp, err := req.RequestWith(ctx, s.client)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
		}
	}
	return err
}

func (s *session) commitInTransaction(ctx context.Context, name string, log logID, member string, generation int32, offsets []progress) error {
	id, epoch, err := s.client.ProducerID(ctx)
	if err != nil {
		return err
	}
	add := kmsg.AddOffsetsToTxnRequest{TransactionalID: s.transactionalID, ProducerID: id, ProducerEpoch: epoch, Group: s.group}
	added, err := add.RequestWith(ctx, s.client)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(added.ErrorCode); err != nil {
		return err
	}
	topic := kmsg.TxnOffsetCommitRequestTopic{Topic: name}
	for _, p := range offsets {
		topic.Partitions = append(topic.Partitions, kmsg.TxnOffsetCommitRequestTopicPartition{
			Partition: p.partition.id, Offset: p.offset(), LeaderEpoch: p.epoch, Metadata: s.metadata(p.commit, log),
		})
	}
	req := kmsg.TxnOffsetCommitRequest{
		TransactionalID: s.transactionalID, ProducerID: id, ProducerEpoch: epoch,
		Group: s.group, MemberID: member, Generation: generation, Topics: []kmsg.TxnOffsetCommitRequestTopic{topic},
	}
	resp, err := req.RequestWith(ctx, s.client)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
		}
	}
	return err
}
