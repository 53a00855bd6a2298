package claim

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A Run is an execution of a handler while the service was unavailable (failing open), which the
// client reports later. Reconcile compares it with the stored record and returns a Settlement:
//
//   - RunCompleted, RunRecorded: the run completes its own grant, or is stored as a new record.
//   - RunUnchanged: the record already reflects the run.
//   - RanTwice, MayRunTwice: another attempt also ran the handler, or may do so.
//   - RunConflict: the record has different content.
//   - CannotTell: there is no record, but one may have expired (the run is at the horizon).
//   - RunUnknown: there is no record, and the run may not have happened.

// certainRun is a run that certainly happened, one second after t0, with the record's content.
func certainRun(who AttemptID, changes ...func(*Request)) Run {
	changes = append([]func(*Request){withResult(resultSold.RanAlone(t0 + 1_000_000))}, changes...)
	return Run{Claim: claimBy(who, changes...), Evidence: Ran}
}

// possibleRun is a run that may or may not have happened.
func possibleRun(who AttemptID, changes ...func(*Request)) Run {
	return Run{Claim: claimBy(who, changes...)}
}

// reconcileAndApply reconciles a run and applies the resulting write. via names the write, or is empty.
func reconcileAndApply(t *testing.T, rec *Record, run *Run, now Time) (via string, after Record, s Settlement) {
	t.Helper()
	step := run.Reconcile(rec, now)
	ok := true
	switch {
	case step.Insert:
		via, after = "insert", Fresh(&run.Claim, now, 0)
	case step.Swap.Kind != NoSwap:
		via = swapNames[step.Swap.Kind]
		after, ok = step.Swap.Apply(rec, now, 0)
	case step.Complete != nil:
		via = "complete"
		after, ok, _ = step.Complete.Apply(rec, now)
	default:
		return "", *rec, step.Settlement
	}
	if !ok {
		t.Fatalf("Apply rejected the write that Reconcile returned: %s", via)
	}
	if !run.Applied(&after) {
		t.Errorf("after %s the run does not show as its own record: %+v", via, after)
	}
	return via, after, step.Settlement
}

// In row names, "Ran" is a certain run and "May" a possible one. "Own" is a run of the record's last
// attempt, and "Lapsed" is an expired lease. Under the "Hold" policy, that puts the event in doubt.
func TestReconcileSettlesARunByRecordStateAndEvidence(t *testing.T) {
	t.Parallel()
	const at = t0 + 5
	completedRec, releasedRec, inDoubtRec, tombstone := with(liveRecord(), completed), with(liveRecord(), released), with(liveRecord(), inDoubt), with(liveRecord(), forgotten)
	otherContent, otherScheme := withDigests(changedDigests), withDigests(otherSchemeDigests)
	for _, row := range []struct {
		rule string
		rec  Record
		run  Run
		now  Time
		via  string
		want Settlement
	}{
		{"Ran/Absent", Record{}, certainRun(otherAttempt), at, "insert", RunRecorded},
		{"Ran/Absent/JustInsideTheHorizon", Record{}, certainRun(otherAttempt, tooOldFrom(at+1)), at, "insert", RunRecorded},
		{"Ran/Absent/AtTheHorizon", Record{}, certainRun(otherAttempt, tooOldFrom(at)), at, "", CannotTell},
		{"Ran/Forgotten/Other", tombstone, certainRun(otherAttempt), at, "begin anew", RunRecorded},
		{"Ran/Forgotten/Other/AtTheHorizon", tombstone, certainRun(otherAttempt, tooOldFrom(at)), at, "", CannotTell},
		{"Ran/Forgotten/Own", tombstone, certainRun(ownAttempt), at, "", RunUnchanged},
		{"Ran/Forgotten/Own/Expired", tombstone, certainRun(ownAttempt), expiry, "", RunUnchanged},
		{"Ran/Completed/Own", completedRec, certainRun(ownAttempt), at, "", RunUnchanged},
		{"Ran/Completed/Own/AnotherResult", completedRec, certainRun(ownAttempt, withResult(resultSoldOut)), at, "", RunUnchanged},
		{"Ran/Completed/Own/Expired", completedRec, certainRun(ownAttempt), expiry, "", RunUnchanged},
		{"Ran/Completed/Own/OtherContent", completedRec, certainRun(ownAttempt, otherContent), at, "", RunConflict},
		{"Ran/Completed/Other", completedRec, certainRun(otherAttempt), at, "", RanTwice},
		{"Ran/Completed/Other/JustBeforeExpiry", completedRec, certainRun(otherAttempt), expiry - 1, "", RanTwice},
		{"Ran/Completed/Other/Expired", completedRec, certainRun(otherAttempt), expiry, "begin anew", RunRecorded},
		{"Ran/Completed/Other/Expired/AtTheHorizon", completedRec, certainRun(otherAttempt, tooOldFrom(expiry)), expiry, "", CannotTell},
		{"Ran/Completed/Other/OtherContent", completedRec, certainRun(otherAttempt, otherContent), at, "", RunConflict},
		{"Ran/Completed/Other/NoCommonScheme", completedRec, certainRun(otherAttempt, otherScheme), at, "", RunConflict},
		{"Ran/Completed/Other/NoCommonScheme/Accepted", completedRec, certainRun(otherAttempt, otherScheme, acceptNoCommonScheme), at, "", RanTwice},
		{"Ran/Live/Own", liveRecord(), certainRun(ownAttempt), at, "complete", RunCompleted},
		{"Ran/Live/Own/OtherContent", liveRecord(), certainRun(ownAttempt, otherContent), at, "", RunConflict},
		{"Ran/Live/Other", liveRecord(), certainRun(otherAttempt), at, "", MayRunTwice},
		{"Ran/Live/Other/OtherContent", liveRecord(), certainRun(otherAttempt, otherContent), at, "", MayRunTwice},
		{"Ran/Lapsed/Own", liveRecord(), certainRun(ownAttempt), leaseEnd, "complete", RunCompleted},
		{"Ran/Lapsed/Other", liveRecord(), certainRun(otherAttempt), leaseEnd, "", MayRunTwice},
		{"Ran/Lapsed/Other/Expired", liveRecord(), certainRun(otherAttempt), expiry, "begin anew", RunRecorded},
		{"Ran/LapsedHold/Own", with(liveRecord(), holdPolicy), certainRun(ownAttempt), leaseEnd, "complete", RunCompleted},
		{"Ran/LapsedHold/Other/NeverExpires", with(liveRecord(), holdPolicy), certainRun(otherAttempt), expiry, "", MayRunTwice},
		{"Ran/InDoubt/Own", inDoubtRec, certainRun(ownAttempt), leaseEnd, "complete", RunCompleted},
		{"Ran/InDoubt/Other", inDoubtRec, certainRun(otherAttempt), leaseEnd, "", MayRunTwice},
		{"Ran/InDoubt/Other/NeverExpires", inDoubtRec, certainRun(otherAttempt), expiry, "", MayRunTwice},
		{"Ran/Released/Own", releasedRec, certainRun(ownAttempt), at, "complete", RunCompleted},
		{"Ran/Released/Own/Expired", releasedRec, certainRun(ownAttempt), expiry, "complete", RunCompleted},
		{"Ran/Released/Other", releasedRec, certainRun(otherAttempt), at, "", MayRunTwice},
		{"Ran/Released/Other/Expired", releasedRec, certainRun(otherAttempt), expiry, "begin anew", RunRecorded},
		{"Ran/UnknownState/Own", with(liveRecord(), func(r *Record) { r.State = 77 }), certainRun(ownAttempt), at, "", MayRunTwice},
		{"Ran/UnknownState/Other", with(liveRecord(), func(r *Record) { r.State = 77 }), certainRun(otherAttempt), at, "", MayRunTwice},

		{"May/Absent", Record{}, possibleRun(otherAttempt), at, "", RunUnknown},
		{"May/Absent/AtTheHorizon", Record{}, possibleRun(otherAttempt, tooOldFrom(at)), at, "", RunUnknown},
		{"May/Forgotten/Other", tombstone, possibleRun(otherAttempt), at, "", RunUnknown},
		{"May/Forgotten/Own", tombstone, possibleRun(ownAttempt), at, "", RunUnchanged},
		{"May/Completed/Own", completedRec, possibleRun(ownAttempt), at, "", RunUnchanged},
		{"May/Completed/Other", completedRec, possibleRun(otherAttempt), at, "", MayRunTwice},
		{"May/Completed/Other/OtherContent", completedRec, possibleRun(otherAttempt, otherContent), at, "", RunConflict},
		{"May/Completed/Other/Expired", completedRec, possibleRun(otherAttempt), expiry, "", RunUnknown},
		{"May/Live/Own", liveRecord(), possibleRun(ownAttempt), at, "", RunUnchanged},
		{"May/Live/Own/OtherContent", liveRecord(), possibleRun(ownAttempt, otherContent), at, "", RunConflict},
		{"May/Live/Other", liveRecord(), possibleRun(otherAttempt), at, "", MayRunTwice},
		{"May/Released/Own", releasedRec, possibleRun(ownAttempt), at, "", RunUnchanged},
		{"May/Released/Other", releasedRec, possibleRun(otherAttempt), at, "", MayRunTwice},
		{"May/InDoubt/Own", inDoubtRec, possibleRun(ownAttempt), leaseEnd, "", RunUnchanged},
		{"May/InDoubt/Other", inDoubtRec, possibleRun(otherAttempt), leaseEnd, "", MayRunTwice},
	} {
		t.Run(row.rule, func(t *testing.T) {
			t.Parallel()
			via, after, got := reconcileAndApply(t, &row.rec, &row.run, row.now)
			if got != row.want || via != row.via {
				t.Errorf("%v by %q, want %v by %q", got, via, row.want, row.via)
			}
			if d := cmp.Diff(row.rec, after); via == "" && d != "" {
				t.Errorf("changed without a write:\n%s", d)
			}
		})
	}
}

// For all states, ages, owners, contents and evidence, this also checks that a non-owner
// changes no existing record, fencing tokens grow, a completed record stays completed,
// and a possible run writes nothing.
func TestReconcileIsIdempotentAndSafeInEveryState(t *testing.T) {
	t.Parallel()
	records := map[string]Record{
		"absent": {}, "live": liveRecord(), "hold": with(liveRecord(), holdPolicy), "capped": with(liveRecord(), atCap), "released": with(liveRecord(), released),
		"in doubt": with(liveRecord(), inDoubt), "completed": with(liveRecord(), completed), "forgotten": with(liveRecord(), forgotten),
	}
	seen := map[Settlement]int{}
	for name, rec := range records {
		for _, now := range []Time{t0 + 5, leaseEnd - 1, leaseEnd, expiry - 1, expiry, expiry + 1} {
			for _, who := range []AttemptID{ownAttempt, otherAttempt} {
				for n, content := range [][]Digest{sameDigests, changedDigests, otherSchemeDigests, nil} {
					for _, old := range []Time{Never, now, now + 1} {
						for _, run := range []Run{certainRun(who, withDigests(content), tooOldFrom(old)), possibleRun(who, withDigests(content), tooOldFrom(old))} {
							what := fmt.Sprintf("%s at %d, own %v, content %d, too old from %d, evidence %d", name, now-t0, who == ownAttempt, n, old-t0, run.Evidence)
							seen[checkReconcile(t, what, rec, run, now)]++
						}
					}
				}
			}
		}
	}
	for s := RunCompleted; s < Settlements; s++ {
		if seen[s] == 0 {
			t.Errorf("no case ends as %v", s)
		}
	}
}

func checkReconcile(t *testing.T, what string, rec Record, run Run, now Time) Settlement {
	t.Helper()
	via, after, s := reconcileAndApply(t, &rec, &run, now)
	absent := rec.State == Absent || rec.Expired(now) || rec.State == Forgotten
	switch {
	case s == Unsettled:
		t.Errorf("%s: not settled", what)
	case via != "" && run.Evidence != Ran:
		t.Errorf("%s: write %q for a run that is not certain", what, via)
	case via != "" && rec.AttemptID != run.Claim.Attempt && !absent:
		t.Errorf("%s: write %q by a non-owner", what, via)
	case via != "" && rec.State == Completed && !rec.Expired(now):
		t.Errorf("%s: write %q to a completed record", what, via)
	case via == "" && (s == RunCompleted || s == RunRecorded):
		t.Errorf("%s: %v without a write", what, s)
	case via != "" && s.Doubtful():
		t.Errorf("%s: doubtful settlement %v came with the write %q", what, s, via)
	}
	if via == "" {
		if _, _, again := reconcileAndApply(t, &rec, &run, now); again != s {
			t.Errorf("%s: settled as %v, but as %v when repeated", what, s, again)
		}
		return s
	}
	if (via != "complete" && after.Fence <= rec.Fence) || after.ExpiresAt < now.Add(window) || after.ExpiresAt < rec.ExpiresAt && !absent {
		t.Errorf("%s: fence %d after %d, expiry %d after %d; want a higher fence and at least one more window", what, after.Fence, rec.Fence, after.ExpiresAt, rec.ExpiresAt)
	}
	if again, rest, settled := reconcileAndApply(t, &after, &run, now); again != "" || settled != RunUnchanged || !cmp.Equal(after, rest) {
		t.Errorf("%s: repeat = %v by %q, want RunUnchanged and no write", what, settled, again)
	}
	dup := Decide(&after, new(claimBy(AttemptID{15: 9}, withDigests(after.Digests))), now)
	if dup.Answer.Decision != Duplicate || dup.Answer.Completion != run.Claim.Record {
		t.Errorf("%s: the next claim gets %v, want Duplicate with the run's result", what, dup.Answer.Decision)
	}
	return s
}

func TestPossibleRunDoesNotBlockALaterCertainReport(t *testing.T) {
	t.Parallel()
	rec, suspected, certain := Record{}, possibleRun(ownAttempt), certainRun(ownAttempt)
	if _, after, s := reconcileAndApply(t, &rec, &suspected, t0); s != RunUnknown || after.State != Absent {
		t.Fatalf("possible run = %v, want RunUnknown and no record", s)
	}
	_, after, s := reconcileAndApply(t, &rec, &certain, t0+1)
	if s != RunRecorded {
		t.Fatalf("certain run = %v, want RunRecorded", s)
	}
	if _, _, s := reconcileAndApply(t, &after, &suspected, t0+2); s != RunUnchanged {
		t.Errorf("possible run again = %v, want RunUnchanged", s)
	}
}

// RanAlone marks the completion of an unprotected run. It replaces an existing
// UnprotectedSince entry in place.
func TestRanAloneStampsTheRunTimeOnACopy(t *testing.T) {
	t.Parallel()
	at := FromTime(time.Date(2026, 3, 4, 5, 6, 7, 8000, time.UTC))
	given := Completion{Outcome: Succeeded, Metadata: []Pair{{"order", "1"}, {UnprotectedSince, "somebody's"}, {"x", "y"}}, Body: []byte("sold")}.Summed()
	want := given
	want.Metadata = []Pair{{"order", "1"}, {UnprotectedSince, "2026-03-04T05:06:07Z"}, {"x", "y"}}
	if d := cmp.Diff(&want, given.RanAlone(at)); d != "" {
		t.Errorf("(-want +got):\n%s", d)
	}
	if given.Metadata[1].Value != "somebody's" {
		t.Error("RanAlone changed the original completion")
	}
	if got := Settlement(200).String(); got != "UNKNOWN" || RunUnknown.String() != "UNKNOWN_RUN" {
		t.Errorf("settlement names = %s, %s; want UNKNOWN, UNKNOWN_RUN", got, RunUnknown)
	}
}
