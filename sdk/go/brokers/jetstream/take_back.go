package jetstream

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// JetStream redelivers a dead worker's messages only after AckWait, in the order in which they expire, and
// sends newer ones meanwhile. A new session therefore holds its first ordered message back until it has
// all unacknowledged ones, and delivers them by sequence number.

const (
	takeBackPoll = 500 * time.Millisecond
	// firstPullMax limits the new messages that a session gets before it knows that it must hold them back.
	firstPullMax = 256
	// A worker that has lost its lease can keep its messages alive until shutdownGrace after its drain.
	shutdownGrace = 5 * time.Second
)

type takeBack struct {
	sub      consumer.Subscription
	before   uint64    // the last stream sequence that was delivered before the session
	deadline time.Time // by when a dead worker's messages have expired
	latest   uint64    // the consumer sequence of the session's latest delivery
	held     map[uint64]consumer.Delivery
	budget   adapter.TakeBackBudget
	aliveAt  time.Time // when the held messages were last kept alive
}

// newTakeBack returns nil if no other worker has left a message.
func (s *session) newTakeBack(sub consumer.Subscription) *takeBack {
	info := s.pull.CachedInfo()
	if s.name != s.subjects.Source {
		return nil
	}
	if s.unacked.follow(info.Created); info.NumAckPending <= s.unacked.count() {
		return nil
	}
	wait := info.Config.AckWait + takeBackPoll
	if sub.SingleActive {
		wait += sub.DrainTimeout + shutdownGrace
	}
	return &takeBack{
		sub: sub, before: info.Delivered.Stream, deadline: time.Now().Add(wait), held: map[uint64]consumer.Delivery{}, aliveAt: time.Now(),
		budget: adapter.TakeBackBudget{Window: sub.MaxInFlight},
	}
}

// pullHeld passes on the messages that need no order. It reports whether the last one was a redelivery.
func (s *session) pullHeld(limit int, deliver func(consumer.Delivery)) (redelivered bool, _ error) {
	t := s.takeBack
	err := s.receive(limit, func(m natsjs.Msg) {
		d := s.delivery(m)
		s.idleSince = time.Now()
		meta, err := m.Metadata()
		if err != nil {
			deliver(d)
			return
		}
		_, again := t.held[meta.Sequence.Stream]
		t.latest, redelivered = meta.Sequence.Consumer, d.Count > 1 && !again
		if !adapter.NeedsOrder(t.sub, &d.Message) {
			deliver(d)
			return
		}
		t.budget.Spend(&d.Message)
		t.held[meta.Sequence.Stream] = d
	})
	return redelivered, err
}

// fetchInOrder takes the place of Fetch until the first ordered message has been delivered. After an
// error, the next session takes the held messages back too.
func (s *session) fetchInOrder(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	t := s.takeBack
	_, err := s.pullHeld(min(limit, firstPullMax), deliver)
	if len(t.held) == 0 && err == nil {
		return s.checkIdle(ctx)
	}
	if err == nil {
		err = s.awaitUnacked(ctx, deliver)
	}
	if err != nil && ctx.Err() == nil {
		for sequence := range t.held {
			s.unacked.remove(sequence)
		}
		return err
	}
	for _, sequence := range slices.Sorted(maps.Keys(t.held)) { // a stopping loop releases them
		deliver(t.held[sequence])
	}
	s.takeBack, s.idleSince = nil, time.Now()
	return nil
}

// awaitUnacked pulls until the session has every unacknowledged message, or a living worker has the rest.
// Redeliveries come first, so a new message shows that none is due.
func (s *session) awaitUnacked(ctx context.Context, deliver func(consumer.Delivery)) error {
	t := s.takeBack
	for batch := 1; t.budget.Left(); {
		call, cancel := context.WithTimeout(ctx, connectTimeout)
		info, err := s.pull.Info(call)
		if cancel(); err != nil {
			return fmt.Errorf("read the consumer's state: %w", err)
		}
		missing := info.NumAckPending - s.unacked.count()
		shared := !t.sub.SingleActive && info.Delivered.Consumer > t.latest
		if missing <= 0 || shared || info.AckFloor.Stream >= t.before {
			return nil
		}
		expired := time.Now().After(t.deadline)
		t.keepAlive(ctx, s.limits.AckWait)
		redelivered, err := s.pullHeld(min(batch, missing), deliver)
		switch {
		case err != nil:
			return err
		case redelivered:
			batch *= 2
		case expired:
			return nil
		default:
			batch = 1
			if err := backoff.Sleep(ctx, min(takeBackPoll, s.limits.AckWait/4)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *takeBack) keepAlive(ctx context.Context, ackWait time.Duration) {
	if time.Since(t.aliveAt) < ackWait/4 {
		return
	}
	t.aliveAt = time.Now()
	for _, d := range t.held {
		_ = d.Receipt.KeepAlive(ctx) // after an error, the message is redelivered to this session
	}
}
