package claim

import "time"

// History is a consumer's retention and the past events that limit how far back its records are
// complete. It determines the Horizon, and is unrelated to Record.History.
type History struct {
	Retention time.Duration
	// Raises lists the increases of the retention, in any order. An increase does not bring back
	// records that expired under the shorter retention.
	Raises []Raise
	// Restored is when the store was last restored from a backup, or 0. Records of earlier events
	// may have been lost.
	Restored Time
}

// Raise records when the retention was increased, and its previous value. It is ignored if At is 0.
type Raise struct {
	At   Time
	From time.Duration
}

// Skew returns how far an event time may be ahead of the store's clock: SkewMax, capped at half of
// retention minus window. A larger skew could reject a redelivery within the window as too old.
func Skew(window, retention time.Duration) time.Duration {
	return max(0, min(SkewMax, (retention-window)/2))
}

// Horizon returns the latest event time for which a record may have existed and been deleted or
// lost. Every raise counts, because a record keeps the retention that it was claimed under.
func (h History) Horizon(now Time) Time {
	horizon := now.Add(-h.Retention)
	for _, r := range h.Raises {
		if r.At > 0 {
			horizon = max(horizon, min(now.Add(-r.From), r.At))
		}
	}
	return max(horizon, h.Restored)
}

// InsertBefore is the instant from which an absent key with this event time is
// TOO_OLD: eventTime <= Horizon(now)+skew exactly when now >= InsertBefore.
// Stores check it in the statement that inserts. Never when no time is given.
func (h History) InsertBefore(eventTime Time, skew time.Duration) Time {
	if eventTime == 0 {
		return Never
	}
	if h.MayBeLost(eventTime, skew) {
		return 0
	}
	earliest, retention := eventTime.Add(-skew), h.Retention
	for _, r := range h.Raises {
		if r.At > 0 && earliest <= r.At {
			retention = min(retention, r.From)
		}
	}
	return earliest.Add(retention)
}

// MayBeLost reports whether the event may have been handled before the last restore, given that the
// producer's clock may be up to skew ahead.
func (h History) MayBeLost(eventTime Time, skew time.Duration) bool {
	return eventTime.Add(-skew) <= h.Restored
}
