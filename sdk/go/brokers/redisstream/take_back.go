package redisstream

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// A dead worker's entries stay pending until ClaimAfter has passed, and newer ones would overtake them.
// Before its first ordered entry, a session therefore claims the pending ones in the order of their IDs.
// It waits for each to become idle, unless no other worker is active.

const takeBackPoll = 200 * time.Millisecond

type takeBack struct {
	// next and last are the range of pending entries that is left. last is empty until the claims begin.
	next, last string
	awaited    redis.XPendingExt // the entry that was not idle at the last look
}

// putBack leaves an ordered entry in the pending list, so that claimPending delivers it in its turn.
func (s *session) putBack(ctx context.Context, d *consumer.Delivery) error {
	if err := d.Receipt.Release(ctx); err != nil {
		return err
	}
	return s.beginTakeBack(ctx)
}

// beginTakeBack fixes the end of the range, because living workers add pending entries all the time.
func (s *session) beginTakeBack(ctx context.Context) error {
	pending, err := s.client.XPending(ctx, s.stream, s.group).Result()
	if err != nil {
		return err
	}
	s.takeBack = nil
	if pending.Count > 0 {
		s.takeBack = &takeBack{next: "-", last: pending.Higher}
	}
	return nil
}

// claimPending claims the next entries of the range, or waits a little for the first.
func (s *session) claimPending(ctx context.Context, limit int64) ([]redis.XMessage, error) {
	t, idleMin := s.takeBack, s.cfg.ClaimAfter
	if s.sub.SingleActive {
		idleMin = 0
	}
	pending, err := s.client.XPendingExt(ctx, &redis.XPendingExtArgs{Stream: s.stream, Group: s.group, Start: t.next, End: t.last, Count: limit}).Result()
	if err != nil {
		return nil, err
	}
	ready := 0
	for ready < len(pending) && pending[ready].Idle >= idleMin && !s.holds(pending[ready].ID) {
		ready++
	}
	switch {
	case ready > 0:
		t.next = "(" + pending[ready-1].ID
		entries, _, err := s.claim(ctx, pending[:ready], idleMin)
		return entries, err
	case len(pending) == 0, pending[0].ID == t.awaited.ID && pending[0].Idle < t.awaited.Idle: // a living worker keeps it alive
		s.takeBack, s.nextScan = nil, time.Time{}
	case s.holds(pending[0].ID):
		t.next = "(" + pending[0].ID
	default:
		t.awaited = pending[0]
		return nil, backoff.Sleep(ctx, takeBackPoll)
	}
	return nil, nil
}

func (s *session) holds(id string) bool {
	_, held := s.held.Load(id)
	return held
}
