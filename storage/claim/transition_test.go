package claim

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func complete(c *Completion) Transition {
	return Transition{Kind: Complete, Key: key, Attempt: ownAttempt, Fence: Fence(t0), Completion: c}
}

func extend(d time.Duration) Transition {
	return Transition{Kind: Extend, Key: key, Attempt: ownAttempt, Fence: Fence(t0), Lease: d}
}

func release() Transition {
	return Transition{Kind: Release, Key: key, Attempt: ownAttempt, Fence: Fence(t0)}
}

// ownerRow is one rule for Complete, Extend or Release. becomes is the change to the
// record besides its version, and nil means no change. In row names, "Lapsed" is an expired lease.
// The policy "Regrant" then allows a takeover, and "Hold" puts the event in doubt.
// liveRecord was granted at t0. Its lease ends at leaseEnd, and can be extended until holdEnd.
type ownerRow struct {
	rule    string
	rec     Record
	do      Transition
	now     Time
	becomes func(*Record)
	want    Reply
}

func runTransitionRows(t *testing.T, rows []ownerRow) {
	t.Helper()
	for _, row := range rows {
		t.Run(row.rule, func(t *testing.T) {
			t.Parallel()
			before := row.rec
			next, changed, reply := row.do.Apply(&row.rec, row.now)
			if d := cmp.Diff(row.want, reply); d != "" {
				t.Errorf("reply (-want +got):\n%s", d)
			}
			if d := cmp.Diff(before, row.rec); d != "" {
				t.Errorf("Apply changed the record it was given:\n%s", d)
			}
			want := Record{}
			if row.becomes != nil {
				want = with(before, row.becomes, func(r *Record) { r.Version++ })
			}
			if d := cmp.Diff(want, next); d != "" || changed != (row.becomes != nil) {
				t.Errorf("changed = %v, record (-want +got):\n%s", changed, d)
			}
			explained, again := row.do.Explain(&row.rec, row.now)
			if explained != reply || again != changed {
				t.Errorf("Explain = %+v, %v; Apply = %+v, %v", explained, again, reply, changed)
			}
		})
	}
}

func okReply(s State) Reply    { return Reply{Status: OK, State: s, ExpiresAt: expiry} }
func staleReply(s State) Reply { return Reply{Status: Stale, State: s, ExpiresAt: expiry} }

func okExtend(left time.Duration) Reply {
	return Reply{Status: OK, State: InProgress, Lease: left, ExpiresAt: expiry}
}

func completedAt(at Time) func(*Record) {
	return func(r *Record) { r.State, r.Completion, r.EndedAt = Completed, resultSold, at }
}

func releasedAt(at Time) func(*Record) {
	return func(r *Record) { r.State, r.EndedAt = Released, at }
}

func leaseUntil(at Time) func(*Record) {
	return func(r *Record) { r.LeaseUntil = at }
}

func TestOwnerCallResultForEveryState(t *testing.T) {
	t.Parallel()
	const at, lapsed = t0 + 5, leaseEnd
	// Lost reports a completion whose record is gone, so that the server can alert an operator.
	lost := Reply{Status: Stale, State: Absent, Lost: true}
	runTransitionRows(t, []ownerRow{
		{"Absent/Extend", Record{}, extend(lease), at, nil, Reply{Status: Stale}},
		{"Absent/Complete/ReportedAsLost", Record{}, complete(resultSold), at, nil, lost},
		{"Absent/Release", Record{}, release(), at, nil, Reply{Status: Stale}},

		{"Forgotten/Extend", with(liveRecord(), forgotten), extend(lease), at, nil, staleReply(Forgotten)},
		{"Forgotten/Complete/NotReportedAsLost", with(liveRecord(), forgotten), complete(resultSold), at, nil, staleReply(Forgotten)},
		{"Forgotten/Release", with(liveRecord(), forgotten), release(), at, nil, staleReply(Forgotten)},

		{"InProgressLive/Extend", liveRecord(), extend(lease), at, leaseUntil(at.Add(lease)), okExtend(lease)},
		{"InProgressLive/Complete", liveRecord(), complete(resultSold), at, completedAt(at), okReply(Completed)},
		{"InProgressLive/Release", liveRecord(), release(), at, releasedAt(at), okReply(Released)},

		{"LapsedRegrant/Extend", liveRecord(), extend(lease), lapsed, nil, staleReply(InProgress)},
		{"LapsedRegrant/Complete/LateOwnerIsAccepted", liveRecord(), complete(resultSold), lapsed, completedAt(lapsed), okReply(Completed)},
		{"LapsedRegrant/Release", liveRecord(), release(), lapsed, releasedAt(lapsed), okReply(Released)},
		{"LapsedRegrantAtCap/Extend", with(liveRecord(), atCap), extend(lease), lapsed, nil, staleReply(InProgress)},
		{"LapsedRegrantAtCap/Complete", with(liveRecord(), atCap), complete(resultSold), lapsed, completedAt(lapsed), okReply(Completed)},
		{"LapsedRegrantAtCap/Release", with(liveRecord(), atCap), release(), lapsed, releasedAt(lapsed), okReply(Released)},

		{"LapsedHold/Extend", with(liveRecord(), holdPolicy), extend(lease), lapsed, nil, staleReply(InDoubt)},
		{"LapsedHold/Complete/LateOwnerIsAccepted", with(liveRecord(), holdPolicy), complete(resultSold), lapsed, completedAt(lapsed), okReply(Completed)},
		{"LapsedHold/Release", with(liveRecord(), holdPolicy), release(), lapsed, releasedAt(lapsed), okReply(Released)},
		{"InDoubt/Extend", with(liveRecord(), inDoubt), extend(lease), lapsed, nil, staleReply(InDoubt)},
		{"InDoubt/Complete/LateOwnerIsAccepted", with(liveRecord(), inDoubt), complete(resultSold), lapsed, completedAt(lapsed), okReply(Completed)},
		{"InDoubt/Release", with(liveRecord(), inDoubt), release(), lapsed, releasedAt(lapsed), okReply(Released)},

		{"Released/Extend", with(liveRecord(), released), extend(lease), at, nil, staleReply(Released)},
		{"Released/Complete/LateOwnerIsAccepted", with(liveRecord(), released), complete(resultSold), at, completedAt(at), okReply(Completed)},
		{"Released/Release/Again", with(liveRecord(), released), release(), at, nil, okReply(Released)},

		{"Completed/Extend", with(liveRecord(), completed), extend(lease), at, nil, staleReply(Completed)},
		{"Completed/Complete/SameResult", with(liveRecord(), completed), complete(result("sold")), at, nil, okReply(Completed)},
		{"Completed/Complete/AnotherResult", with(liveRecord(), completed), complete(resultSoldOut), at, nil, Reply{
			Status: ResultConflict, State: Completed, ExpiresAt: expiry,
		}},
		{"Completed/Release", with(liveRecord(), completed), release(), at, nil, staleReply(Completed)},

		{"UnknownKind", liveRecord(), Transition{Key: key, Attempt: ownAttempt, Fence: Fence(t0)}, at, nil, staleReply(InProgress)},
	})
}

// Extend never shortens a lease. Complete still succeeds after the record's expiry.
func TestExtendNeedsALiveLeaseAndStopsAtTheMaximumHold(t *testing.T) {
	t.Parallel()
	nearHold := with(liveRecord(), leaseUntil(holdEnd-2))
	runTransitionRows(t, []ownerRow{
		{"Extend/JustBeforeLeaseEnd", liveRecord(), extend(lease), leaseEnd - 1, leaseUntil((leaseEnd - 1).Add(lease)), okExtend(lease)},
		{"Extend/ExactlyAtLeaseEnd", liveRecord(), extend(lease), leaseEnd, nil, staleReply(InProgress)},
		{"Extend/JustAfterLeaseEnd", liveRecord(), extend(lease), leaseEnd + 1, nil, staleReply(InProgress)},
		{"Extend/NeverShortens", liveRecord(), extend(time.Second), t0 + 5, leaseUntil(leaseEnd), okExtend(lease - 5*tick)},
		{"Extend/JustBelowMaximumHold", liveRecord(), extend(holdMax - tick), t0, leaseUntil(holdEnd - 1), okExtend(holdMax - tick)},
		{"Extend/ExactlyMaximumHold", liveRecord(), extend(holdMax), t0, leaseUntil(holdEnd), okExtend(holdMax)},
		{"Extend/BeyondMaximumHold", liveRecord(), extend(holdMax + tick), t0, leaseUntil(holdEnd), okExtend(holdMax)},
		{"Extend/MaximumHoldReached", with(liveRecord(), leaseUntil(holdEnd)), extend(lease), holdEnd - 1, leaseUntil(holdEnd), okExtend(tick)},
		{"Extend/LastStepToMaximumHold", nearHold, extend(lease), holdEnd - 3, leaseUntil(holdEnd), okExtend(3 * tick)},

		{"Complete/AfterExpiry", liveRecord(), complete(resultSold), expiry, func(r *Record) {
			completedAt(expiry)(r)
			r.ExpiresAt = expiry.Add(window)
		}, Reply{Status: OK, State: Completed, ExpiresAt: expiry.Add(window)}},
		{"Complete/ReleasedAndExpired", with(liveRecord(), released), complete(resultSold), expiry + 1, func(r *Record) {
			completedAt(expiry + 1)(r)
			r.ExpiresAt = (expiry + 1).Add(window)
		}, Reply{Status: OK, State: Completed, ExpiresAt: (expiry + 1).Add(window)}},
		{"Complete/CompletedAndExpired/SameResult", with(liveRecord(), completed), complete(resultSold), expiry, nil, okReply(Completed)},
	})
}

// Invariant I4. A non-owner is another attempt, or the same attempt with another fencing token.
func TestNonOwnerGetsStaleAndChangesNothing(t *testing.T) {
	t.Parallel()
	records := map[string]Record{
		"Absent": {}, "Forgotten": with(liveRecord(), forgotten), "Live": liveRecord(), "LapsedHold": with(liveRecord(), holdPolicy),
		"InDoubt": with(liveRecord(), inDoubt), "Released": with(liveRecord(), released), "Completed": with(liveRecord(), completed),
	}
	nonOwners := map[string]func(*Transition){
		"OtherAttempt": func(tr *Transition) { tr.Attempt = otherAttempt },
		"OlderFence":   func(tr *Transition) { tr.Fence-- },
		"NewerFence":   func(tr *Transition) { tr.Fence++ },
		"NoFence":      func(tr *Transition) { tr.Fence = 0 },
		"NoAttempt":    func(tr *Transition) { tr.Attempt = AttemptID{} },
		"BothDiffer":   func(tr *Transition) { tr.Attempt, tr.Fence = otherAttempt, tr.Fence+1 },
		"BothZero":     func(tr *Transition) { tr.Attempt, tr.Fence = AttemptID{}, 0 },
	}
	var rows []ownerRow
	for state, rec := range records {
		for who, change := range nonOwners {
			for _, do := range []Transition{complete(resultSold), extend(lease), release()} {
				change(&do)
				want := Reply{Status: Stale, State: rec.Effective(leaseEnd), ExpiresAt: rec.ExpiresAt}
				want.Lost = do.Kind == Complete && rec.State == Absent
				name := state + "/" + who + "/" + [...]string{"", "Complete", "Extend", "Release"}[do.Kind]
				rows = append(rows, ownerRow{name, rec, do, leaseEnd, nil, want})
			}
		}
	}
	runTransitionRows(t, rows)
}

// A driver that performs the write itself builds its reply with Applied.
func TestAppliedReturnsTheSameReplyAsApply(t *testing.T) {
	t.Parallel()
	for _, do := range []Transition{complete(resultSold), extend(lease), release()} {
		after, changed, want := do.Apply(new(liveRecord()), t0+5)
		if got := do.Applied(&after, t0+5); got != want || !changed {
			t.Errorf("kind %d: Applied = %+v, Apply = %+v (changed %v)", do.Kind, got, want, changed)
		}
	}
}
