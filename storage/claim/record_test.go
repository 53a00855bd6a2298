package claim

import (
	"math"
	"testing"
	"time"
)

// When a lease expires ("Lapsed" in row names), the policy Regrant allows a takeover. Under Hold, the
// event is in doubt until an operator resolves it. Effective reports every other state as stored.
func TestExpiredLeaseUnderHoldIsInDoubtWithoutAWrite(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		rule string
		rec  Record
		now  Time
		want State
	}{
		{"Absent", Record{}, t0, Absent},
		{"Live/Hold", with(liveRecord(), holdPolicy), leaseEnd - 1, InProgress},
		{"Lapsed/Hold", with(liveRecord(), holdPolicy), leaseEnd, InDoubt},
		{"Lapsed/Regrant", liveRecord(), leaseEnd, InProgress},
		{"Lapsed/RegrantAtCap", with(liveRecord(), atCap), leaseEnd, InProgress},
		{"Released/Hold", with(liveRecord(), released, holdPolicy), leaseEnd, Released},
		{"Completed/Hold", with(liveRecord(), completed, holdPolicy), leaseEnd, Completed},
		{"Forgotten/Hold", with(liveRecord(), forgotten, holdPolicy), leaseEnd, Forgotten},
		{"InDoubt", with(liveRecord(), inDoubt), t0, InDoubt},
	} {
		if got := row.rec.Effective(row.now); got != row.want {
			t.Errorf("%s: %v, want %v", row.rule, got, row.want)
		}
	}
}

// A record that is live or in doubt is never sweepable.
func TestRecordIsSweepableOnlyAfterExpiryPlusGrace(t *testing.T) {
	t.Parallel()
	const grace = time.Minute
	at := expiry.Add(grace)
	longLease := func(r *Record) { r.LeaseUntil = at + 5 } // outlives its record, which no write allows
	for _, row := range []struct {
		rule      string
		rec       Record
		now       Time
		expired   bool
		sweepable bool
	}{
		{"Completed/JustBeforeExpiry", with(liveRecord(), completed), expiry - 1, false, false},
		{"Completed/ExactlyExpiry", with(liveRecord(), completed), expiry, true, false},
		{"Completed/JustBeforeGraceEnds", with(liveRecord(), completed), at - 1, true, false},
		{"Completed/ExactlyGraceEnds", with(liveRecord(), completed), at, true, true},
		{"Completed/JustAfterGrace", with(liveRecord(), completed), at + 1, true, true},
		{"Completed/Hold", with(liveRecord(), completed, holdPolicy), at, true, true},
		{"Released/JustBeforeGraceEnds", with(liveRecord(), released), at - 1, true, false},
		{"Released/ExactlyGraceEnds", with(liveRecord(), released), at, true, true},
		{"Forgotten/JustBeforeGraceEnds", with(liveRecord(), forgotten), at - 1, true, false},
		{"Forgotten/ExactlyGraceEnds", with(liveRecord(), forgotten), at, true, true},
		{"LapsedRegrant/JustBeforeGraceEnds", liveRecord(), at - 1, true, false},
		{"LapsedRegrant/ExactlyGraceEnds", liveRecord(), at, true, true},
		{"LapsedHold/Never", with(liveRecord(), holdPolicy), Never, false, false},
		{"InDoubt/Never", with(liveRecord(), inDoubt), Never, false, false},
		{"Live/Never", with(liveRecord(), longLease), at + 4, false, false},
		{"Absent/Never", Record{}, Never, false, false},
	} {
		t.Run(row.rule, func(t *testing.T) {
			t.Parallel()
			if got := row.rec.Expired(row.now); got != row.expired {
				t.Errorf("Expired = %v, want %v", got, row.expired)
			}
			if got := row.rec.Sweepable(row.now, grace); got != row.sweepable {
				t.Errorf("Sweepable = %v, want %v", got, row.sweepable)
			}
		})
	}
}

// An overdue record is one that the lease monitor must put in doubt.
func TestExpiredLeaseIsOverdueUnderHoldOrAtTheAttemptCap(t *testing.T) {
	t.Parallel()
	belowCap := func(r *Record) { r.Policy.AttemptsMax = r.Attempt + 1 }
	expiry := liveRecord().ExpiresAt
	for _, row := range []struct {
		name        string
		rec         Record
		now         Time
		endsInDoubt bool
		overdue     bool
	}{
		{"Hold/Live", with(liveRecord(), holdPolicy), leaseEnd - 1, true, false},
		{"Hold/Lapsed", with(liveRecord(), holdPolicy), leaseEnd, true, true},
		{"Hold/LongAfterExpiry", with(liveRecord(), holdPolicy), Never, true, true},
		{"AtCap/Live", with(liveRecord(), atCap), leaseEnd - 1, true, false},
		{"AtCap/Lapsed", with(liveRecord(), atCap), leaseEnd, true, true},
		{"AtCap/JustBeforeExpiry", with(liveRecord(), atCap), expiry - 1, true, true},
		{"AtCap/LongAfterExpiry", with(liveRecord(), atCap), Never, true, true},
		{"BelowCap", with(liveRecord(), belowCap), leaseEnd, false, false},
		{"NoCap", liveRecord(), leaseEnd, false, false},
		{"Completed", with(liveRecord(), holdPolicy, func(r *Record) { r.State = Completed }), leaseEnd, false, false},
		{"InDoubt", with(liveRecord(), holdPolicy, func(r *Record) { r.State = InDoubt }), leaseEnd, false, false},
		{"Absent", Record{}, leaseEnd, false, false},
	} {
		if ends, overdue := row.rec.EndsInDoubt(), row.rec.Overdue(row.now); ends != row.endsInDoubt || overdue != row.overdue {
			t.Errorf("%s: EndsInDoubt = %v, Overdue = %v, want %v, %v", row.name, ends, overdue, row.endsInDoubt, row.overdue)
		}
	}
}

func TestAtCapOnceAttemptsReachANonZeroLimit(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		attempt, capped uint32
		want            bool
	}{{1, 0, false}, {math.MaxUint32, 0, false}, {1, 1, true}, {1, 2, false}, {2, 2, true}, {3, 2, true}} {
		r := Record{Attempt: row.attempt, Policy: Policy{AttemptsMax: row.capped}}
		if got := r.AtCap(); got != row.want {
			t.Errorf("attempt %d of at most %d: AtCap = %v, want %v", row.attempt, row.capped, got, row.want)
		}
	}
}

// Same compares the outcome, content type, metadata and the body's digest.
func TestCompletionsAreTheSameEvenIfABodyIsOmitted(t *testing.T) {
	t.Parallel()
	modified := func(change func(*Completion)) *Completion {
		c := *result("sold")
		change(&c)
		return &c
	}
	for _, row := range []struct {
		rule string
		a, b *Completion
		want bool
	}{
		{"EqualCopies", resultSold, result("sold"), true},
		{"AnotherBody", resultSold, resultSoldOut, false},
		{"AnotherOutcome", resultSold, modified(func(c *Completion) { c.Outcome = Rejected }), false},
		{"AnotherContentType", resultSold, modified(func(c *Completion) { c.ContentType = "text/html" }), false},
		{"AnotherMetadataValue", resultSold, modified(func(c *Completion) { c.Metadata = []Pair{{"order", "2"}} }), false},
		{"AnotherMetadataName", resultSold, modified(func(c *Completion) { c.Metadata = []Pair{{"ordre", "1"}} }), false},
		{"LessMetadata", resultSold, modified(func(c *Completion) { c.Metadata = nil }), false},
		{"MoreMetadata", resultSold, modified(func(c *Completion) { c.Metadata = append(c.Metadata, Pair{"x", ""}) }), false},
		{"BodyShredded", resultSold, resultSold.Without(Shredded), true},
		{"BothOmittedForOtherReasons", resultSold.Without(TooLarge), resultSold.Without(StoreFull), true},
		{"BodyUnreadable", resultSold, resultSold.Without(Unreadable), true},
		{"UnreadableWithoutItsSum", resultSold, withoutSum(resultSold.Without(Unreadable)), false},
		{"OmittedOfAnotherBody", resultSold, resultSoldOut.Without(Shredded), false},
		{"NoneAndOne", nil, resultSold, false},
		{"NoneAndNone", nil, nil, true},
	} {
		if got, back := row.a.Same(row.b), row.b.Same(row.a); got != row.want || back != row.want {
			t.Errorf("%s: Same = %v and %v, want %v", row.rule, got, back, row.want)
		}
	}
}

func withoutSum(c *Completion) *Completion {
	c.Sum = [32]byte{}
	return c
}

// Stores persist these numbers.
func TestOmissionNumbersAreStable(t *testing.T) {
	t.Parallel()
	for want, got := range []Omission{NotOmitted, TooLarge, Shredded, BatchBudget, StoreFull, Unreadable} {
		if int(got) != want {
			t.Errorf("omission %d has become %d", want, got)
		}
	}
}

// Readers share completions, so Without must not change the original.
func TestWithoutOmitsTheBodyFromACopy(t *testing.T) {
	t.Parallel()
	c := result("sold")
	o := c.Without(TooLarge)
	if o.Body != nil || o.Omitted != TooLarge || o.Sum != c.Sum {
		t.Errorf("Without = %+v, want no body, TooLarge and the same sum", o)
	}
	if string(c.Body) != "sold" || c.Omitted != NotOmitted {
		t.Errorf("Without changed the original: %+v", c)
	}
}

func TestTimeTruncatesToMicrosecondsAndSaturates(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	for _, row := range []struct {
		rule      string
		got, want Time
	}{
		{"Add", t0.Add(time.Second), t0 + 1_000_000},
		{"Add/Negative", t0.Add(-time.Second), t0 - 1_000_000},
		{"Add/BelowPrecision", t0.Add(999 * time.Nanosecond), t0},
		{"Add/BelowPrecision/Negative", t0.Add(-999 * time.Nanosecond), t0},
		{"Add/JustReachesNever", (Never - 1).Add(tick), Never},
		{"Add/HeldAtNever", (Never - 1).Add(2 * tick), Never},
		{"Add/NeverStaysNever", Never.Add(year), Never},
		{"Add/LargestDuration", Never.Add(math.MaxInt64), Never},
		{"FromTime", FromTime(time.Unix(1, 2_999)), 1_000_002},
		{"FromTime/BeforeEpoch", FromTime(time.Unix(-1, 999_999_999)), -1},
		{"FromTime/Std", FromTime(t0.Std()), t0},
	} {
		if row.got != row.want {
			t.Errorf("%s: %d, want %d", row.rule, row.got, row.want)
		}
	}
	if got := leaseEnd.Sub(t0); got != lease {
		t.Errorf("Sub = %v, want %v", got, lease)
	}
	if at := t0.Std(); at.Location() != time.UTC || at.UnixMicro() != int64(t0) {
		t.Errorf("Std = %v, want t0 in UTC", at)
	}
}

func TestEnumsPrintTheirContractNames(t *testing.T) {
	t.Parallel()
	for got, want := range map[string]string{
		Absent.String(): "ABSENT", InProgress.String(): "IN_PROGRESS", Released.String(): "RELEASED",
		InDoubt.String(): "IN_DOUBT", Completed.String(): "COMPLETED", Forgotten.String(): "FORGOTTEN",
		State(99).String(): "UNKNOWN", Granted.String(): "GRANTED", Duplicate.String(): "DUPLICATE",
		HeldByOther.String(): "IN_PROGRESS", Mismatch.String(): "MISMATCH", Doubtful.String(): "IN_DOUBT",
		TooOld.String(): "TOO_OLD", Unprotected.String(): "UNPROTECTED", AttemptEnded.String(): "ATTEMPT_ENDED",
		OK.String(): "OK", Stale.String(): "STALE", ResultConflict.String(): "RESULT_CONFLICT",
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if !(AttemptID{}).IsZero() || ownAttempt.IsZero() {
		t.Error("IsZero must be true for only the nil UUID")
	}
}
