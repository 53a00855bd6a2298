package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// Besides its main Kafka consumer group, a consumer has two more. The parking group reads parked
// messages, and has members while any worker runs. The replay group reads the dead-letter topic,
// and has members only during a dead-letter replay.

const (
	parkedSuffix, deadSuffix = ".parked", ".dead"
	backupInterval           = 10 * time.Minute
)

// backUpReplay copies the replay group's offsets to the parking group, and then sleeps until the
// next copy is due. Kafka drops the offsets of a group that has had no members for a week, however
// recently they were committed. Without the backup, the next replay would then repeat old events.
func (s *session) backUpReplay(ctx context.Context) error {
	member, generation := s.client.GroupMetadata()
	if generation <= 0 {
		return backoff.Sleep(ctx, time.Second)
	}
	replayed, log, err := s.replayed(ctx, s.client)
	if err == nil && len(replayed) > 0 {
		var offsets []progress
		for id, c := range replayed {
			offsets = append(offsets, progress{&partition{id: id}, c})
		}
		err = s.commitPlain(ctx, s.topics.DeadLetter, log, member, generation, offsets)
	}
	if rebalancing(err) {
		return backoff.Sleep(ctx, time.Second)
	}
	// A deployment that never replays needs no access to the replay group.
	if err != nil && ctx.Err() == nil && !errors.Is(err, kerr.GroupAuthorizationFailed) {
		s.logger().WarnContext(ctx, "warifu: cannot back up the replay offsets; workers need READ on the dead-letter topic", "topic", s.topics.DeadLetter, "error", err)
	}
	return backoff.Sleep(ctx, backupInterval)
}

// replayed returns how far each partition of the dead-letter topic has been replayed. It uses the
// replay group's offset if there is one, and otherwise the backup.
func (b *broker) replayed(ctx context.Context, client *kgo.Client) (map[int32]commit, logID, error) {
	topic := b.topics.DeadLetter
	log, partitions, err := describeLog(ctx, client, topic)
	if err != nil {
		return nil, log, err
	}
	merged := map[int32]commit{}
	for _, group := range []string{b.cfg.Group + parkedSuffix, b.cfg.Group + deadSuffix} {
		resp, err := (&kmsg.OffsetFetchRequest{Group: group}).RequestWith(ctx, client)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if errors.Is(err, kerr.GroupAuthorizationFailed) {
			return nil, log, groupDenied(group, err)
		} else if err != nil {
			return nil, log, fmt.Errorf("read the offsets of group %s: %w", group, err)
		}
		maps.Copy(merged, commits(resp, topic, log))
	}
	return merged, log, locate(ctx, client, topic, partitions, merged)
}
