package claim

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// TestFencesAfterARestore: a record that came back from a backup, with the fence of
// then, or did not come back at all, is granted with a fence above all that were
// granted before the restore, because those were not above the store's time.
func TestFencesAfterARestore(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		attempt, now := byte(1), t0
		var rec, backup Record
		var last Fence
		// claims makes some, each a takeover of the one before.
		claims := func(label string) {
			for range rapid.IntRange(0, 4).Draw(t, label) {
				attempt++
				now = now.Add(lease + time.Duration(rapid.Int64Range(0, int64(2*kept)).Draw(t, "pause")).Truncate(tick))
				rec = grantedAt(t, rec, AttemptID{attempt}, now)
				if rec.Fence <= last {
					t.Fatalf("fence %d is not above %d", rec.Fence, last)
				}
				last = rec.Fence
			}
		}
		claims("before the backup")
		backup = rec
		claims("lost")
		rec = backup
		now = now.Add(time.Duration(rapid.IntRange(1, 1000).Draw(t, "restored for")) * tick)
		rec.State, rec.EndedAt = rapid.SampledFrom([]State{rec.State, Released}).Draw(t, "state"), 0
		if backup.State == Absent {
			rec = Record{}
		}
		claims("after it")
	})
}

// grantedAt is what a claim of the key by a new attempt leaves at now. It is granted:
// no lease lives then.
func grantedAt(t *rapid.T, rec Record, who AttemptID, now Time) Record {
	r := ask(who)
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

// TestRestoredHorizon: what was made until the mark, and the skew behind it, is too
// old, what was made later is granted, and once retention has passed the mark decides
// nothing that retention does not.
func TestRestoredHorizon(t *testing.T) {
	t.Parallel()
	const skew = 5 * time.Minute
	marked, plain := History{Retention: kept, Restored: t0}, History{Retention: kept}
	for name, c := range map[string]struct {
		made   Time
		now    Time
		tooOld bool
	}{
		"long before":           {t0.Add(-window), t0 + 1, true},
		"at the mark":           {t0, t0 + 1, true},
		"within the skew":       {t0.Add(skew), t0 + 1, true},
		"after the skew":        {t0.Add(skew) + 1, t0 + 1, false},
		"after it, much later":  {t0.Add(skew) + 1, t0.Add(window), false},
		"before it, much later": {t0.Add(skew), t0.Add(window), true},
	} {
		if got := c.now >= marked.InsertBefore(c.made, skew); got != c.tooOld {
			t.Errorf("%s: too old %v", name, got)
		}
	}
	for now := t0.Add(kept); now < t0.Add(2*kept); now = now.Add(window / 7) {
		if marked.Horizon(now) != plain.Horizon(now) {
			t.Errorf("at %d the mark still decides", now)
		}
	}
}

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
		"lapsed":                {live(), other, t0, leaseEnd, TooOld},
		"lapsed, own":           {live(), mine, t0, leaseEnd, TooOld},
		"lapsed, granted since": {live(), other, t0 - 1, leaseEnd, Granted},
		"lapsed, own, since":    {live(), mine, t0 - 1, leaseEnd, Granted},
		"released":              {with(live(), released), other, t0 + 1, leaseEnd, TooOld},
		"released, own":         {with(live(), released), mine, t0 + 1, leaseEnd, AttemptEnded},
		"released since":        {with(live(), released), other, t0, leaseEnd, TooOld},
		"granted since":         {with(live(), released), other, t0 - 1, leaseEnd, Granted},
		"retried before":        {with(live(), retried), other, t0 + 1, leaseEnd, TooOld},
		"retried since":         {with(live(), retried), other, t0, leaseEnd, Granted},
		"live":                  {live(), other, t0, leaseEnd - 1, HeldByOther},
		"live, own":             {live(), mine, t0, leaseEnd - 1, Granted},
		"lapsed under HOLD":     {with(live(), hold), other, t0, leaseEnd, Doubtful},
		"lapsed at the cap":     {with(live(), atCap), other, t0, leaseEnd, Doubtful},
		"completed":             {with(live(), completed), other, t0 + 1, leaseEnd, Duplicate},
	} {
		r := ask(c.who, tooOldFrom(0))
		r.Restored = c.restored
		via, _, a := settle(t, c.rec, &r, c.now)
		if a.Decision != c.want || (c.want == TooOld && via != "") {
			t.Errorf("%s: %v by %q, want %v", name, a.Decision, via, c.want)
		}
	}
}
