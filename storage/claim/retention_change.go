package claim

import "time"

// A policy change affects only new records. An administrator can apply the new window and retention
// to existing records. The other settings never change, because the attempt that holds the record
// relies on them.

// NewRetain returns the swap that sets rec's window and retention. retention must be at least
// window.
func NewRetain(rec *Record, window, retention time.Duration) Swap {
	s := NewSwap(Retain, rec, nil)
	s.Window, s.Retention = window, retention
	return s
}

// retainable is the guard of a Retain. It skips records that already have the values, so the swap
// is idempotent. It also skips expired records, which claims may already have treated as absent.
func (r *Record) retainable(s *Swap, now Time) bool {
	return (r.Policy.Window != s.Window || r.Policy.Retention != s.Retention) && !r.Expired(now)
}

// retain shifts the expiry by the change in retention. This preserves time added by a slide or a
// late completion. It also keeps the record for a full retention after its first claim, which
// History.Horizon relies on.
//
// As after every write, the caller then extends the expiry to at least one window from now. That
// protects messages in flight that were sent under a longer window.
//
// A forgotten record's expiry is never shortened, because it must outlast delayed requests from the
// forgotten attempt.
func (r *Record) retain(s *Swap) {
	before := r.ExpiresAt
	r.ExpiresAt = before.Add(s.Retention - r.Policy.Retention)
	if r.State == Forgotten {
		r.ExpiresAt = max(before, r.ExpiresAt)
	}
	r.Policy.Window, r.Policy.Retention = s.Window, s.Retention
}
