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

// replayIdleMax is the idle time after which the server deletes the replay's consumer from a work
// queue stream. Until then, no other consumer can read the dead letters.
const replayIdleMax = 5 * time.Minute

type replay struct {
	last  uint64 // the stream's sequence number at Connect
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
	// A work queue allows one consumer for a subject, so share it.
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
	for _, m := range newer { // handled after the pull, which would otherwise receive them again
		s.replay.ended = true
		err = errors.Join(err, m.Nak())
	}
	if err != nil || !empty {
		return err
	}
	// A pull is also empty at MaxAckPending and during an outage.
	info, err := s.pull.Info(ctx)
	s.replay.ended = err == nil && info.NumPending == 0
	return err
}
