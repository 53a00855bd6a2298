package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/warifu/warifu/internal/backoff"
)

// Output that is not produced normally comes back with its source record. If that record has been
// deleted or truncated away, it does not. The session therefore drains its output before it ends.
// A handler that finishes later gets receipt.AckRevoked.

const (
	// drainTimeout is below the default rebalance timeout, because draining can hold up a rebalance.
	drainTimeout      = 30 * time.Second
	drainPollInterval = 50 * time.Millisecond
	// deletionCheckTimeout is short, because in an outage the check delays a revocation.
	deletionCheckTimeout = 5 * time.Second
)

// checkDeleted reports whether the session's topic is gone, and then starts to end the session. It
// costs a request, so it applies only to a consumer that has output.
func (s *session) checkDeleted(ctx context.Context) bool {
	if !s.hasOutput.Load() || s.deleted.Load() {
		return s.deleted.Load()
	}
	ctx, cancel := context.WithTimeout(ctx, deletionCheckTimeout)
	defer cancel()
	log, _, err := describeLog(ctx, s.client, s.topic)
	if errors.Is(err, kerr.UnknownTopicOrPartition) || s.checkTopicID(log.topic) != nil {
		s.deleted.Store(true)
		s.drainable.notify()
	}
	return s.deleted.Load()
}

// endAfterDeletion waits for the topic's deletion, and then for the output. Flushes commit no offsets
// in that time.
func (s *session) endAfterDeletion(ctx context.Context) error {
	select {
	case <-s.drainable:
	case <-ctx.Done():
		return ctx.Err()
	}
	s.drain(ctx)
	return fmt.Errorf("topic %s was deleted", s.topic)
}

// drain stops deliveries, and waits until the delivered records are finished and their output is stored.
func (s *session) drain(ctx context.Context) {
	if !s.hasOutput.Load() {
		return
	}
	s.draining.Store(true)
	wait, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	for {
		var running bool
		var unstored []string
		s.update(func() {
			for _, p := range s.mu.partitions {
				for _, slot := range p.slots {
					if running = running || !slot.settled; slot.output != nil {
						unstored = append(unstored, fmt.Sprint(p.id, "/", slot.offset))
					}
				}
			}
		})
		if (running || len(unstored) > 0) && backoff.Sleep(wait, drainPollInterval) == nil {
			continue
		}
		if len(unstored) > 0 {
			s.logger().ErrorContext(ctx, "warifu: the output of deleted records may be missing", "topic", s.topic,
				"records", len(unstored), "positions", unstored[:min(len(unstored), 100)],
				"fix", "check the output topics; a completed event has its output in its stored result")
		}
		return
	}
}
