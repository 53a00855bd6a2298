package jetstream

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// A dead-letter replay reads through its own JetStream consumer. It stops at the last message that
// existed when it started, so a message that fails again is not replayed forever.

// replayIdleMax is the idle time after which NATS deletes the replay's consumer from a work queue
// stream. Such a stream allows one consumer per subject, so a leftover one blocks other readers.
const replayIdleMax = 5 * time.Minute

type replay struct {
	last  uint64 // the stream's last sequence number when the replay started
	ended bool
}

func (s *session) openDeadLetters(ctx context.Context, ackWait time.Duration) error {
	stream, err := s.openStream(ctx, s.name)
	if err != nil {
		return err
	}
	s.replay = &replay{last: stream.CachedInfo().State.LastSeq}
	cfg := natsjs.ConsumerConfig{Durable: s.cfg.Stream + "-" + s.cfg.Consumer + "-dead", FilterSubject: s.name, AckPolicy: natsjs.AckExplicitPolicy, AckWait: ackWait}
	if stream.CachedInfo().Config.Retention == natsjs.WorkQueuePolicy {
		cfg.InactiveThreshold = replayIdleMax
	}
	s.pull, err = stream.CreateOrUpdateConsumer(ctx, cfg)
	if !hasCode(err, errCodeFilterNotUnique) {
		return err
	}
	// The work queue already has a consumer for this subject, so use that one.
	name, list := "", stream.ListConsumers(ctx)
	for info := range list.Info() {
		if info.Config.FilterSubject == s.name && info.Config.DeliverSubject == "" {
			name = info.Name
		}
	}
	if name == "" {
		return cmp.Or(list.Err(), consumer.ConfigError("%w; delete the other consumer of %s to replay", err, s.name))
	}
	s.pull, err = stream.Consumer(ctx, name)
	return err
}

const errCodeFilterNotUnique natsjs.ErrorCode = 10100

func (s *session) fetchDeadLetters(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	if s.replay.ended {
		return io.EOF
	}
	var newer []natsjs.Msg
	empty := true
	err := s.receive(limit, func(m natsjs.Msg) {
		empty = false
		if meta, err := m.Metadata(); err == nil && meta.Sequence.Stream > s.replay.last {
			newer = append(newer, m)
			return
		}
		deliver(s.delivery(m))
	})
	for _, m := range newer { // Nak only after the pull request has ended, or it would fetch these messages again
		s.replay.ended = true
		err = errors.Join(err, m.Nak())
	}
	if err != nil || !empty {
		return err
	}
	// An empty pull does not prove that the replay is done. It also happens at the MaxAckPending
	// limit and during an outage, so ask NATS what is left.
	info, err := s.pull.Info(ctx)
	s.replay.ended = err == nil && info.NumPending == 0
	return err
}
