package deliveries

import (
	"strconv"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// The delivery log keeps per-event counts of duplicates, takeovers and refusals. expectStored
// counts the stored events with a problem, such as MISMATCH, and then the other events.

func TestEntriesExpireWithTheRecord(t *testing.T) {
	w := newFixture(t)
	const events = 2*batchEventsMax + 1
	for i := range events {
		w.completeAndRedeliver(strconv.Itoa(i))
	}
	w.claim("0", claim.Mismatch, otherDigest)
	w.saveAll()
	w.advance(retention - time.Microsecond)
	w.expectEntries("0", "DUPLICATE 1, MISMATCH 1")
	w.clock.Advance(time.Microsecond)
	w.expectEntries("0", "")
	w.expectStored(1, events-1)
	w.Log = w.newLog() // a restarted server finds the work
	w.advance(0)
	w.expectStored(0, 0)
	// DroppedUntil would report entries that were lost before they expired.
	if got := w.find(shop, "0").DroppedUntil; got != 0 {
		t.Errorf("DroppedUntil = %d after normal expiry, want 0", got)
	}
}

// An operator extends one record to 5 times the retention. The other is in doubt: its lease expired
// under the HOLD policy, so it never expires until an operator resolves it.
func TestEntriesOfExtendedRecordsStay(t *testing.T) {
	w := newFixture(t)
	w.completeAndRedeliver("extended")
	w.claim("doubt", claim.Granted, hold)
	w.advance(lease)
	w.claim("doubt", claim.Doubtful)
	w.saveAll()
	w.swap("extended", claim.Retain, func(s *claim.Swap) { s.Window, s.Retention = time.Hour, 5*retention })
	w.advance(4 * retention)
	w.expectEntries("extended", "DUPLICATE 1")
	w.advance(retention)
	w.expectStored(1, 0)
	w.advance(1000 * time.Hour)
	w.expectEntries("doubt", "IN_DOUBT 1")
	w.swap("doubt", claim.ResolveRetry, nil)
	w.advance(time.Hour)
	w.expectStored(0, 0)
}

func TestShortenedRetentionHidesAndThenRemovesEntries(t *testing.T) {
	w := newFixture(t)
	w.completeAndRedeliver("e", func(r *claim.Request) { r.Policy.Retention = 1000 * time.Hour })
	w.saveAll()
	w.swap("e", claim.Retain, func(s *claim.Swap) { s.Window, s.Retention = time.Hour, retention })
	w.advance(retention)
	w.expectEntries("e", "")
	w.advance(recheckMax)
	w.expectStored(0, 0)
}

func TestNewRecordAfterShortenedRetentionStartsNewCounts(t *testing.T) {
	w := newFixture(t)
	w.completeAndRedeliver("e", func(r *claim.Request) { r.Policy.Retention = 1000 * time.Hour })
	w.saveAll()
	w.swap("e", claim.Retain, func(s *claim.Swap) { s.Window, s.Retention = time.Hour, retention })
	w.advance(retention)
	w.completeAndRedeliver("e")
	w.saveAll()
	w.expectEntries("e", "DUPLICATE 1")
}

func TestEntriesExpireByStoreTimeDespiteServerClockSkew(t *testing.T) {
	for _, skew := range []time.Duration{-10 * time.Minute, 10 * time.Minute} {
		w := newFixture(t)
		w.cfg.Clock = func() time.Time { return w.clock.Now().Add(skew) }
		w.completeAndRedeliver("e")
		w.claim("e", claim.Mismatch, otherDigest)
		w.saveAll()
		w.advance(retention - time.Second)
		w.expectEntries("e", "DUPLICATE 1, MISMATCH 1")
		w.advance(visitMax)
		w.expectStored(0, 0)
	}
}

func TestNewRecordStartsNewCounts(t *testing.T) {
	for _, stored := range []bool{true, false} {
		w := newFixture(t)
		for range 2 {
			w.clock.Advance(retention)
			w.claim("e", claim.Granted, completed)
			w.expectEntries("e", "")
			w.claim("e", claim.Duplicate)
			w.claim("e", claim.Mismatch, otherDigest)
			if stored {
				w.saveAll()
			}
		}
		w.saveAll()
		w.expectEntries("e", "DUPLICATE 1, MISMATCH 1")
		w.expectStored(1, 0)
	}
}

// An operator's Forget discards the event's outcome, so that its next delivery is granted.
func TestForgettingAnEventKeepsItsEntries(t *testing.T) {
	w := newFixture(t)
	w.claim("e", claim.Granted, completed)
	w.claim("e", claim.Mismatch, otherDigest)
	w.saveAll()
	w.advance(time.Hour)
	w.swap("e", claim.Forget, nil)
	w.claim("e", claim.Granted, otherDigest, completed)
	w.advance(retention - time.Minute)
	w.expectEntries("e", "MISMATCH 1")
	w.advance(time.Minute)
	w.expectStored(0, 0)
}

// A TOO_OLD claim has no record to expire with.
func TestTooOldEntryIsKeptForTheRetentionWithin1To30Days(t *testing.T) {
	const day = 24 * time.Hour
	for policy, want := range map[time.Duration]time.Duration{retention: day, 3 * day: 3 * day, 400 * day: 30 * day} {
		w := newFixture(t)
		w.claim("e", claim.TooOld, tooOld, func(r *claim.Request) { r.Policy.Retention = policy })
		w.completeAndRedeliver("e") // without an event time
		w.saveAll()
		w.advance(want - time.Minute)
		w.expectEntries("e", "TOO_OLD 1")
		w.advance(time.Minute)
		w.expectStored(0, 0)
	}
}

func TestCleanupFindsAnotherServersEntries(t *testing.T) {
	w := newFixture(t)
	w.advance(0)
	stopped := w.newLog()
	w.claim("e", claim.Granted, completed)
	w.send(stopped, newRequest("e"), claim.Duplicate)
	w.must(stopped.drain(t.Context()))
	w.advance(retention)
	w.expectStored(0, 0)
}

func TestIdleCleanupReadsEachTenantOnceAndWritesNothing(t *testing.T) {
	w := newFixture(t)
	w.tenants = 1000
	w.completeAndRedeliver("e")
	w.saveAll()
	w.activity.reads, w.activity.writes = 0, 0
	for range visitMax / time.Second {
		w.must(w.flush(t.Context(), 1))
		w.must(w.cleanUp(t.Context()))
		w.clock.Advance(time.Second)
	}
	if w.activity.reads != int(w.tenants) || w.activity.writes != 0 {
		t.Errorf("%d reads and %d writes, want one read for each tenant", w.activity.reads, w.activity.writes)
	}
}
