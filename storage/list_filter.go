package storage

import (
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// ListFilter selects records by fields that have no index. The zero value matches every record.
type ListFilter struct {
	Unexpired   bool          // skips the expired records that await a sweep
	AgeMin      time.Duration // since the first claim
	AttemptsMin uint32
	Outcomes    []claim.Outcome // if set, only completed records match
	Reference   string
	// NoBookkeeping skips the consumer loop's own records. See claim.IsBookkeeping.
	NoBookkeeping bool
}

// IsZero reports whether the filter matches every record.
func (f *ListFilter) IsZero() bool {
	return !f.Unexpired && f.AgeMin == 0 && f.AttemptsMin == 0 && len(f.Outcomes) == 0 && f.Reference == "" && !f.NoBookkeeping
}

// Matches reports whether rec passes the filter at the given store time.
func (f *ListFilter) Matches(rec *claim.Record, now claim.Time) bool {
	return f.MayMatch(rec, now) &&
		(!f.NoBookkeeping || !claim.IsBookkeeping(rec.Key.EventID)) &&
		(len(f.Outcomes) == 0 || slices.Contains(f.Outcomes, rec.Completion.Outcome)) &&
		(f.Reference == "" || rec.Description().Reference == f.Reference)
}

// MayMatch is the part of Matches that does not need the record's key, completion or history.
func (f *ListFilter) MayMatch(rec *claim.Record, now claim.Time) bool {
	return rec.Attempt >= f.AttemptsMin &&
		(f.AgeMin == 0 || now.Sub(rec.ClaimedAt) >= f.AgeMin) &&
		(len(f.Outcomes) == 0 || rec.State == claim.Completed) &&
		(!f.Unexpired || !rec.Expired(now))
}

// ScanLimitOr returns the bounded ScanLimit, or the store's default if it is not set.
func (l *List) ScanLimitOr(storeDefault int) int {
	if l.ScanLimit <= 0 {
		return storeDefault
	}
	return min(l.ScanLimit, ListScanMax)
}
