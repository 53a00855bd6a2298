package tenant

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Callers without a valid API key can trigger CatchUp, so these constants bound its cost.
const (
	// catchUpInterval is the least time between two Loads that CatchUp starts.
	catchUpInterval   = 100 * time.Millisecond
	catchUpWaitersMax = 4096
	catchUpTimeout    = LoadTimeout
)

var errTooManyWaiters = errors.New("too many calls are waiting for tenants and keys to reload")

// CatchUp is like Refresh for a request that the cache may be too old to judge, such as one with an
// API key that another server has just created. It limits how often the registry is read, how many
// calls wait, and for how long.
func (s *Syncer) CatchUp(ctx context.Context) error {
	defer s.catchingUp.Add(-1)
	if s.catchingUp.Add(1) > catchUpWaitersMax {
		return errTooManyWaiters
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	s.mu.Lock()
	waiting, err := s.joinNextLoad()
	now := time.Now() //nolint:forbidigo // not Clock, because a timer measures the delay
	s.mu.catchUpAt = nextCatchUp(s.mu.catchUpAt, now)
	due := time.NewTimer(s.mu.catchUpAt.Sub(now))
	s.mu.Unlock()
	defer due.Stop()
	if err != nil {
		return err
	}
	select {
	case <-due.C:
		s.mu.Lock()
		if s.mu.next == waiting { // the Load has not started
			s.wakeLoader()
		}
		s.mu.Unlock()
	case <-waiting.done:
	case <-ctx.Done():
		return fmt.Errorf("refresh tenants: %w", context.Cause(ctx))
	}
	return waiting.wait(ctx)
}

// nextCatchUp returns when a Load may start, given the latest time that was handed out.
func nextCatchUp(latest, now time.Time) time.Time {
	switch next := latest.Add(catchUpInterval); {
	case now.Before(latest):
		return latest
	case now.Before(next):
		return next
	}
	return now
}

// MayBeNew reports whether a credential that Authenticate rejected could be a key that the cache
// has not loaded yet. A wrong secret for a known ID counts too, so that the answer does not reveal
// which IDs exist.
func (d *Directory) MayBeNew(credential string, now time.Time) bool {
	c, wellFormed := d.table.Load().verify(credential)
	return wellFormed && (c == nil || c.valid(now)) // a valid key was loaded after the rejection
}
