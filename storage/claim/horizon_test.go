package claim

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// The skew allowance is how far event times may be ahead of the store's clock. The spare retention
// is the retention minus the redelivery window.
func TestSkewIsHalfTheSpareRetentionUpToFiveMinutes(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		rule              string
		window, retention time.Duration
		want              time.Duration
	}{
		{"FiveMinutesAtMost", time.Hour, 2 * time.Hour, 5 * time.Minute},
		{"ExactlyEnoughRoom", time.Hour, time.Hour + 10*time.Minute, 5 * time.Minute},
		{"HalfTheRoom", time.Hour, time.Hour + 8*time.Minute, 4 * time.Minute},
		{"NoRoom", time.Hour, time.Hour, 0},
		{"NeverNegative", time.Hour, time.Minute, 0},
	} {
		if got := Skew(row.window, row.retention); got != row.want {
			t.Errorf("%s: %v, want %v", row.rule, got, row.want)
		}
	}
}

// The horizon is the latest event time whose record may already be gone. Normally it is now minus
// the retention, here two hours. A Raise{T, old} means that the retention was old until the time T, so
// records from before T still expire after old. A restore may have lost any record before it.
func TestHorizonAccountsForRetentionRaisesAndRestores(t *testing.T) {
	t.Parallel()
	const hour = Time(time.Hour / time.Microsecond)
	plain := History{Retention: retention}
	raised := History{Retention: retention, Raises: []Raise{{t0, time.Hour}}}
	restored := History{Retention: retention, Restored: t0}
	both := History{Retention: retention, Raises: []Raise{{t0, time.Hour}}, Restored: t0 - hour/2}
	// One hour until t0, then one and a half until an hour later.
	twice := History{Retention: retention, Raises: []Raise{{t0, time.Hour}, {t0 + hour, time.Hour + time.Hour/2}}}
	reordered := History{Retention: retention, Raises: []Raise{twice.Raises[1], twice.Raises[0]}}
	never := History{Retention: retention, Raises: []Raise{{0, time.Hour}}}
	for _, row := range []struct {
		rule    string
		history History
		now     Time
		want    Time
	}{
		{"Plain", plain, t0, t0 - 2*hour},
		{"Raised/AtOnce", raised, t0, t0 - hour},
		{"Raised/OldRetentionPassesOverT", raised, t0 + hour/2, t0 - hour/2},
		{"Raised/ReachesT", raised, t0 + hour, t0},
		{"Raised/StaysAtT", raised, t0 + hour + 1, t0},
		{"Raised/NewRetentionReachesT", raised, t0 + 2*hour, t0},
		{"Raised/NewRetentionPassesT", raised, t0 + 2*hour + 1, t0 + 1},
		{"Restored/AtOnce", restored, t0, t0},
		{"Restored/UntilRetentionPasses", restored, t0 + 2*hour, t0},
		{"Restored/RetentionPassed", restored, t0 + 2*hour + 1, t0 + 1},
		{"Twice/FirstPassesOverItsT", twice, t0 + hour/2, t0 - hour/2},
		{"Twice/FirstStaysAtItsT", twice, t0 + hour + hour/4, t0},
		{"Twice/SecondPassesOver", twice, t0 + 2*hour, t0 + hour/2},
		{"Twice/SecondStaysAtItsT", twice, t0 + 2*hour + hour*3/4, t0 + hour},
		{"Twice/NewRetentionPasses", twice, t0 + 3*hour + 1, t0 + hour + 1},
		{"Twice/OrderDoesNotMatter", reordered, t0 + hour + hour/4, t0},
		{"NeverRaised", never, t0, t0 - 2*hour},
		{"RaisedAndRestored/RestoreIsLater", both, t0, t0 - hour/2},
		{"RaisedAndRestored/RaiseIsLater", both, t0 + hour, t0},
	} {
		if got := row.history.Horizon(row.now); got != row.want {
			t.Errorf("%s: horizon = t0%+d, want t0%+d", row.rule, got-t0, row.want-t0)
		}
	}
}

// InsertBefore is the time from which an absent key is TOO_OLD, which is when
// event time <= horizon + skew. 0 means always. "Made" is the event time minus the skew: the earliest
// store time at which the event can have been claimed. The fixture's window is 1 h, and its retention 2 h.
func TestInsertBeforeIsWhenTheEventBecomesTooOld(t *testing.T) {
	t.Parallel()
	const skew = 5 * time.Minute
	made := t0.Add(-skew)
	for _, row := range []struct {
		rule      string
		history   History
		eventTime Time
		want      Time
	}{
		{"NoEventTime", History{Retention: retention, Restored: t0}, 0, Never},
		{"Plain", History{Retention: retention}, t0, made.Add(retention)},
		{"Skew", History{Retention: retention}, t0.Add(skew), t0.Add(retention)},
		{"Raised/MadeExactlyAtT", History{Retention: retention, Raises: []Raise{{made, window}}}, t0, made.Add(window)},
		{"Raised/MadeJustAfterT", History{Retention: retention, Raises: []Raise{{made - 1, window}}}, t0, made.Add(retention)},
		{"Raised/CurrentRetentionIsShorterThanTheOldOne", History{Retention: window, Raises: []Raise{{made, retention}}}, t0, made.Add(window)},
		{"Twice/ShortestRetentionSinceMadeApplies", History{Retention: retention, Raises: []Raise{{made - 1, 1}, {made, window}, {made + 1, window + 1}}}, t0, made.Add(window)},
		{"NeverRaised", History{Retention: retention, Raises: []Raise{{0, window}}}, -1, 0},
		{"Restored/MadeExactlyThen", History{Retention: retention, Restored: made}, t0, 0},
		{"Restored/MadeJustAfter", History{Retention: retention, Restored: made - 1}, t0, made.Add(retention)},
		{"Restored/BeatsRaised", History{Retention: retention, Restored: made, Raises: []Raise{{made, window}}}, t0, 0},
		{"BeforeTheEpoch", History{Retention: retention}, -1, 0},
		{"FarFuture", History{Retention: WindowMax}, Never - 1, Never},
	} {
		if got := row.history.InsertBefore(row.eventTime, skew); got != row.want {
			t.Errorf("%s: InsertBefore = t0%+d, want t0%+d", row.rule, got-t0, row.want-t0)
		}
	}
}

var anyDuration = rapid.Int64Range(0, int64(WindowMax))

func drawDuration(t *rapid.T, name string) time.Duration {
	return time.Duration(anyDuration.Draw(t, name))
}

// drawInstant favors times close to the given boundaries.
func drawInstant(t *rapid.T, name string, edges ...Time) Time {
	near := rapid.SampledFrom(append(edges, t0)).Draw(t, name+" near")
	off := rapid.OneOf(rapid.Int64Range(-2, 2), rapid.Int64Range(-int64(1e14), int64(1e14))).Draw(t, name+" off")
	return near + Time(off)
}

func drawHistory(t *rapid.T) History {
	h := History{Retention: drawDuration(t, "retention")}
	for range rapid.IntRange(0, 4).Draw(t, "raises") {
		h.Raises = append(h.Raises, Raise{drawInstant(t, "raised", h.lastRaise().At), drawDuration(t, "raised from")})
	}
	if rapid.Bool().Draw(t, "was restored") {
		h.Restored = drawInstant(t, "restored", h.lastRaise().At)
	}
	return h
}

// lastRaise is the last raise, or none.
func (h History) lastRaise() Raise {
	if len(h.Raises) == 0 {
		return Raise{}
	}
	return h.Raises[len(h.Raises)-1]
}

// The test also checks that the horizon never moves backward.
func TestInsertBeforeAgreesWithTheHorizonToTheMicrosecond(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		h, skew := drawHistory(t), min(drawDuration(t, "skew"), SkewMax)
		last := h.lastRaise()
		now := max(1, drawInstant(t, "now", last.At, h.Restored, last.At.Add(last.From)))
		eventTime := drawInstant(t, "event time", h.Horizon(now).Add(skew), last.At.Add(skew), h.Restored.Add(skew))
		if eventTime == 0 {
			eventTime = 1 // 0 means no event time
		}
		contract := eventTime <= h.Horizon(now).Add(skew)
		if store := now >= h.InsertBefore(eventTime, skew); store != contract {
			t.Fatalf("%+v, event time %d, skew %v, now %d: too old by InsertBefore = %v, by Horizon = %v",
				h, eventTime, skew, now, store, contract)
		}
		if later := now.Add(drawDuration(t, "later")); h.Horizon(later) < h.Horizon(now) {
			t.Fatalf("%+v: the horizon goes back from %d to %d", h, now, later)
		}
	})
}

// This is the horizon's purpose. It holds however often the retention was raised and
// lowered since the claim.
func TestEventWhoseRecordMayHaveExpiredIsAlwaysTooOld(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		claimed := drawInstant(t, "claimed")
		h := History{Retention: drawDuration(t, "retention")}
		retentionAtClaim, changed := h.Retention, t0
		for range rapid.IntRange(0, 5).Draw(t, "changes") {
			changed = max(changed, drawInstant(t, "changed", changed, claimed))
			next := drawDuration(t, "changed to")
			if next > h.Retention { // only raises are recorded
				h.Raises = append(h.Raises, Raise{changed, h.Retention})
			}
			if h.Retention = next; claimed > changed {
				retentionAtClaim = next
			}
		}
		skew := min(drawDuration(t, "skew"), SkewMax)
		eventTime := claimed.Add(skew - drawDuration(t, "delivered late"))
		now := max(changed, claimed.Add(retentionAtClaim).Add(drawDuration(t, "expired since")))
		if eventTime != 0 && now < h.InsertBefore(eventTime, skew) {
			t.Fatalf("%+v: event time %d, claimed %d, retention %v: expired at %d but accepted as new", h, eventTime, claimed, retentionAtClaim, now)
		}
	})
}

func TestRedeliveryWithinTheWindowIsNeverTooOld(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		window := WindowMin + drawDuration(t, "window")
		retention := window + min(drawDuration(t, "more"), 20*time.Minute)
		h, skew := History{Retention: retention}, Skew(window, retention)
		eventTime := max(1, drawInstant(t, "event time"))
		redelivered := eventTime.Add(window) - 1 - Time(rapid.Int64Range(0, 5).Draw(t, "earlier"))
		if h.InsertBefore(eventTime, skew) <= redelivered {
			t.Fatalf("window %v, retention %v, skew %v: too old after %v", window, retention, skew, redelivered.Sub(eventTime))
		}
	})
}
