package sqlstore

import (
	"cmp"
	"context"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storetime"
)

// clockAction is what syncClock does with a suspect clock.
type clockAction uint8

const (
	followClock  clockAction = iota
	confirmClock             // accept it if it is ahead
	repairClock              // accept it if it is behind
)

var _ storetime.Keeper = (*Store)(nil)

// LastTime implements storetime.Keeper.
func (s *Store) LastTime() storetime.Reading {
	b := s.time.Bounds()
	return storetime.Reading{Now: cmp.Or(b.Expected, b.Low), Offset: s.time.Ahead()}
}

// ReadTime implements storetime.Keeper.
func (s *Store) ReadTime(ctx context.Context) (storetime.Reading, error) {
	if err := s.enter(ctx); err != nil {
		return storetime.Reading{}, err
	}
	defer s.leave()
	return s.readTime(ctx, s.traffic)
}

// ConfirmClock is ConfirmTime for callers without a context. It logs a failure.
func (s *Store) ConfirmClock() {
	if err := s.ConfirmTime(context.Background()); err != nil {
		s.cfg.Logger.Error("the clock was not confirmed", "error", err)
	}
}

// ConfirmTime implements storetime.Keeper.
func (s *Store) ConfirmTime(ctx context.Context) error { return s.acceptClock(ctx, confirmClock) }

// RepairTime implements storetime.Keeper.
func (s *Store) RepairTime(ctx context.Context) error {
	if err := s.acceptClock(ctx, repairClock); err != nil {
		return err
	}
	return registry.EndLeases(ctx, s.Registry())
}

func (s *Store) acceptClock(ctx context.Context, action clockAction) error {
	if err := s.enter(ctx); err != nil {
		return err
	}
	defer s.leave()
	switch at, err := s.readTime(ctx, s.traffic); {
	case err != nil, !at.Suspect():
		return err
	case (action == repairClock) != (at.Offset < 0):
		return storetime.ErrDirection
	case !s.sharesClock():
		s.time.Accept(claim.FromTime(s.cfg.Clock()))
		return nil
	}
	return s.retry(ctx, s.traffic, writes, func(ctx context.Context, t *txn) error { return t.syncClock(ctx, action) })
}

func (s *Store) clockBehind() bool { return s.time.Ahead() < 0 }

// checkNotBehind rejects a call while the clock is behind store time. It reads the clock again
// first, because the jump may have been undone, or repaired by another server.
func (s *Store) checkNotBehind(ctx context.Context) error {
	if !s.clockBehind() {
		return nil
	}
	if at, err := s.readTime(ctx, s.traffic); err != nil || at.Behind() {
		return storage.ErrClockSuspect
	}
	return nil
}

// failIfBehind fails a batch's items if the call found the clock behind. It spares the items that
// keep selects, because a caller must learn of its own committed write.
func (s *Store) failIfBehind(f *batchResults, keep func(item int) bool) {
	if !s.clockBehind() {
		return
	}
	for i := range f.items {
		if f.items[i].Err == nil && !keep(i) {
			f.set(i, storage.Found{Err: storage.ErrClockSuspect})
		}
	}
}
