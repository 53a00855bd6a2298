package uptime

import (
	"context"
	"errors"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Wrap returns a store whose records have GraceUntil set. Its failed transitions and saves count as an outage.
func (t *Tracker) Wrap(store storage.Store) storage.Store { return &graceStore{store, t} }

type graceStore struct {
	storage.Store
	tracker *Tracker
}

// InsertOrGet implements storage.Store.
func (s *graceStore) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	return s.withGrace(s.Store.InsertOrGet(ctx, reqs))
}

// Get implements storage.Store.
func (s *graceStore) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	return s.withGrace(s.Store.Get(ctx, keys))
}

// Replace implements storage.Store.
func (s *graceStore) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	found, err := s.Store.Replace(ctx, swaps)
	if slices.ContainsFunc(swaps, func(swap claim.Swap) bool { return swap.Kind == claim.SaveProgress }) {
		s.noteOutage(found, err)
	}
	return s.withGrace(found, err)
}

// Transition implements storage.Store.
func (s *graceStore) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	found, err := s.Store.Transition(ctx, ts)
	s.noteOutage(found, err)
	return s.withGrace(found, err)
}

func (s *graceStore) noteOutage(found []storage.Found, err error) {
	if isOutage(err) || slices.ContainsFunc(found, func(f storage.Found) bool { return isOutage(f.Err) }) {
		s.tracker.failures.Add(1)
	}
}

// isOutage leaves out locks and corrupt records, so that one event cannot delay all takeovers.
func isOutage(err error) bool {
	if err == nil || errors.Is(err, storage.ErrBusy) {
		return false
	}
	return errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrUnknown) || errors.Is(err, storage.ErrFull)
}

// Lapsed implements storage.Store.
func (s *graceStore) Lapsed(ctx context.Context, step storage.LapseStep) (storage.Lapses, error) {
	page, err := s.Store.Lapsed(ctx, step)
	for i := range page.Records {
		s.setGrace(&page.Records[i], page.Now)
	}
	return page, err
}

// List implements storage.Store. The driver takes an expired lease under HOLD for a claim in doubt.
func (s *graceStore) List(ctx context.Context, l storage.List) (storage.Page, error) {
	page, err := s.Store.List(ctx, l)
	for i := range page.Records {
		s.setGrace(&page.Records[i], page.Now)
	}
	if len(l.States) > 0 && !slices.Contains(l.States, claim.InProgress) {
		page.Records = slices.DeleteFunc(page.Records, func(r claim.Record) bool { return r.InGrace(page.Now) })
	}
	return page, err
}

// Tally implements storage.Store. A consumer's claims count as in doubt only once one of them is, so
// that an outage alone raises no finding or alert.
func (s *graceStore) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	tallied, err := s.Store.Tally(ctx, step)
	if err != nil {
		return tallied, err
	}
	for consumer, earliest := range tallied.InDoubtSince {
		if s.tracker.historyAt(tallied.Now).graceLeft(0, earliest) == 0 {
			continue
		}
		doubt, err := s.hasDoubt(ctx, step.Tenant, consumer)
		if err != nil {
			return storage.Tallied{}, err
		}
		if !doubt {
			counts := tallied.Counts[consumer]
			counts.InDoubt = 0
			tallied.Counts[consumer] = counts
			delete(tallied.InDoubtSince, consumer)
		}
	}
	return tallied, nil
}

func (s *graceStore) hasDoubt(ctx context.Context, tenant claim.TenantID, consumer string) (bool, error) {
	query := storage.List{Tenant: tenant, Consumer: consumer, States: []claim.State{claim.InDoubt}, Limit: storage.ListLimitMax}
	for {
		page, err := s.List(ctx, query)
		if err != nil || len(page.Records) > 0 || page.Cursor == nil {
			return len(page.Records) > 0, err
		}
		query.Cursor = page.Cursor
	}
}

func (s *graceStore) withGrace(found []storage.Found, err error) ([]storage.Found, error) {
	for i := range found {
		r, now := &found[i].Record, found[i].Now
		s.setGrace(r, now)
		if !r.Lapsed(now) {
			continue
		}
		// Scans have no such grace, because they do not show that workers can reach this server.
		if left := s.tracker.handoverGrace(r.GrantedAt, now); left > 0 {
			r.GraceUntil = max(r.GraceUntil, now.Add(left))
		}
	}
	return found, err
}

func (s *graceStore) setGrace(r *claim.Record, now claim.Time) {
	if !r.Lapsed(now) {
		return
	}
	if left := s.tracker.historyAt(now).graceLeft(r.GrantedAt, r.LeaseUntil); left > 0 {
		r.GraceUntil = now.Add(left)
	}
}
