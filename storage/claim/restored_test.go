package claim

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// A restore brings back a record with an old token, or loses it. New tokens are still
// higher than the lost ones, because those were not above the store's time.
func TestFencingTokensKeepRisingAfterARestore(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		attempt, now := byte(1), t0
		var rec, backup Record
		var last Fence
		// grantSome grants the event to up to four new attempts in turn.
		grantSome := func(label string) {
			for range rapid.IntRange(0, 4).Draw(t, label) {
				attempt++
				now = now.Add(lease + time.Duration(rapid.Int64Range(0, int64(2*retention)).Draw(t, "pause")).Truncate(tick))
				rec = grantedAt(t, rec, AttemptID{attempt}, now)
				if rec.Fence <= last {
					t.Fatalf("fence %d is not above %d", rec.Fence, last)
				}
				last = rec.Fence
			}
		}
		grantSome("before the backup")
		backup = rec
		grantSome("lost")
		rec = backup
		now = now.Add(time.Duration(rapid.IntRange(1, 1000).Draw(t, "restored for")) * tick)
		rec.State, rec.EndedAt = rapid.SampledFrom([]State{rec.State, Released}).Draw(t, "state"), 0
		if backup.State == Absent {
			rec = Record{}
		}
		grantSome("after it")
	})
}

// grantedAt returns the record after a new attempt claims it at now, when no lease is live.
func grantedAt(t *rapid.T, rec Record, who AttemptID, now Time) Record {
	r := claimBy(who)
	step := Decide(&rec, &r, now)
	if step.Insert {
		return Fresh(&r, now, 0)
	}
	after, ok := step.Swap.Apply(&rec, now, 0)
	if !ok || after.AttemptID != who {
		t.Fatalf("%+v is not granted at %d", rec, now)
	}
	return after
}

// The restore mark is the time of a restore from a backup. Events up to it may have run in the lost
// history. The skew allowance for event times extends the mark. After one retention, it has no effect.
func TestEventsUpToTheRestoreMarkAreTooOld(t *testing.T) {
	t.Parallel()
	const skew = 5 * time.Minute
	marked, plain := History{Retention: retention, Restored: t0}, History{Retention: retention}
	for name, c := range map[string]struct {
		eventTime Time
		now       Time
		tooOld    bool
	}{
		"long before":           {t0.Add(-window), t0 + 1, true},
		"at the mark":           {t0, t0 + 1, true},
		"within the skew":       {t0.Add(skew), t0 + 1, true},
		"after the skew":        {t0.Add(skew) + 1, t0 + 1, false},
		"after it, much later":  {t0.Add(skew) + 1, t0.Add(window), false},
		"before it, much later": {t0.Add(skew), t0.Add(window), true},
	} {
		if got := c.now >= marked.InsertBefore(c.eventTime, skew); got != c.tooOld {
			t.Errorf("%s: too old = %v, want %v", name, got, c.tooOld)
		}
	}
	for now := t0.Add(retention); now < t0.Add(2*retention); now = now.Add(window / 7) {
		if marked.Horizon(now) != plain.Horizon(now) {
			t.Errorf("at %d the mark still affects the horizon", now)
		}
	}
}

// The record was granted at t0, and released or retried by an operator at t0+1. restored is the
// restore mark. An unfinished record from before the mark may have completed in the lost history, so
// it gets TooOld instead of a new grant. "own" is a claim by the record's attempt.
func TestUnfinishedRecordNeedsAGrantOrAnOperatorAfterTheRestore(t *testing.T) {
	t.Parallel()
	retried := func(r *Record) {
		verb := Verb{Kind: ResolveRetry, Fence: r.Fence, State: InProgress, Actor: "operator"}
		_, swap := verb.Rule(r, t0+1)
		*r, _ = swap.Apply(r, t0+1, 0)
	}
	for name, c := range map[string]struct {
		rec           Record
		who           AttemptID
		restored, now Time
		want          Decision
	}{
		"lease expired":                              {liveRecord(), otherAttempt, t0, leaseEnd, TooOld},
		"lease expired, own":                         {liveRecord(), ownAttempt, t0, leaseEnd, TooOld},
		"lease expired, granted after the mark":      {liveRecord(), otherAttempt, t0 - 1, leaseEnd, Granted},
		"lease expired, own, granted after the mark": {liveRecord(), ownAttempt, t0 - 1, leaseEnd, Granted},
		"released":                         {with(liveRecord(), released), otherAttempt, t0 + 1, leaseEnd, TooOld},
		"released, own":                    {with(liveRecord(), released), ownAttempt, t0 + 1, leaseEnd, AttemptEnded},
		"released after the mark":          {with(liveRecord(), released), otherAttempt, t0, leaseEnd, TooOld},
		"released, granted after the mark": {with(liveRecord(), released), otherAttempt, t0 - 1, leaseEnd, Granted},
		"retried before the mark":          {with(liveRecord(), retried), otherAttempt, t0 + 1, leaseEnd, TooOld},
		"retried after the mark":           {with(liveRecord(), retried), otherAttempt, t0, leaseEnd, Granted},
		"live":                             {liveRecord(), otherAttempt, t0, leaseEnd - 1, HeldByOther},
		"live, own":                        {liveRecord(), ownAttempt, t0, leaseEnd - 1, Granted},
		"lease expired under HOLD":         {with(liveRecord(), holdPolicy), otherAttempt, t0, leaseEnd, Doubtful},
		"lease expired at the attempt cap": {with(liveRecord(), atCap), otherAttempt, t0, leaseEnd, Doubtful},
		"completed":                        {with(liveRecord(), completed), otherAttempt, t0 + 1, leaseEnd, Duplicate},
	} {
		r := claimBy(c.who, tooOldFrom(0))
		r.Restored = c.restored
		via, _, a := decideAndApply(t, c.rec, &r, c.now)
		if a.Decision != c.want || (c.want == TooOld && via != "") {
			t.Errorf("%s: %v by %q, want %v", name, a.Decision, via, c.want)
		}
	}
}
