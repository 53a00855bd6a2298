package claim

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A Swap is a compare-and-swap of a record. Its kinds are:
//
//   - BeginAnew: replace an expired or forgotten record with a first grant.
//   - TakeOver, Renew: after a lease ends, grant to another attempt, or to the same one again.
//   - RecordOwn: complete the claimant's own grant with the result in its claim (a one-shot claim).
//   - PutInDoubt: hold an expired lease for an operator, under the Hold policy or at the attempt cap.
//   - ResolveComplete, ResolveRetry, Forget: an operator's actions.
//   - Slide, Retain: extend the retention for a duplicate, or apply a new retention policy.

// swapOf builds a swap that expects the fencing token and version (7) of liveRecord. That record
// was granted at t0. Its lease ends at leaseEnd, and the record at expiry.
func swapOf(kind SwapKind, changes ...func(*Request)) Swap {
	s := Swap{Kind: kind, Key: key, Fence: Fence(t0), Version: 7, Request: new(claimBy(otherAttempt, changes...)), Result: resultSold}
	if kind == Renew || kind == RecordOwn {
		s.Request.Attempt = ownAttempt
	}
	s.Window, s.Retention = window/4, retention/4 // of Retain
	return s
}

// retainedPolicy gives a record the window and retention that swapOf(Retain) sets.
func retainedPolicy(r *Record) { r.Policy.Window, r.Policy.Retention = window/4, retention/4 }

func retainTo(w, kept time.Duration) Swap {
	s := swapOf(Retain)
	s.Window, s.Retention = w, kept
	return s
}

func TestFreshBuildsTheFirstGrantFromTheRequest(t *testing.T) {
	t.Parallel()
	base := liveRecord()
	base.Version = 1
	at := t0.Add
	for _, row := range []struct {
		rule    string
		req     Request
		floor   Fence
		becomes func(*Record)
	}{
		{"FirstGrant", claimBy(ownAttempt), 0, func(*Record) {}},
		{"FenceIsStoreTime/FloorJustBelow", claimBy(ownAttempt), Fence(t0) - 1, func(*Record) {}},
		{"FenceIsAtLeastFloor", claimBy(ownAttempt), Fence(t0) + 1, func(r *Record) { r.Fence++ }},
		{"EventTimeIsKept", claimBy(ownAttempt, func(r *Request) { r.EventTime = t0 - 9 }), 0, func(r *Record) { r.EventTime = t0 - 9 }},
		{"PolicyIsSnapshotted", claimBy(ownAttempt, func(r *Request) { r.Policy.Hold, r.Policy.AttemptsMax = true, 3 }), 0,
			func(r *Record) { r.Policy.Hold, r.Policy.AttemptsMax = true, 3 }},
		{"LeaseAboveMaximumHold", claimBy(ownAttempt, func(r *Request) { r.Lease = holdMax + tick }), 0, func(r *Record) {
			r.LeaseUntil, r.HoldUntil = at(holdMax+tick), at(holdMax+tick)
		}},
		{"LeasePlusWindowEqualsRetention", claimBy(ownAttempt, func(r *Request) { r.Lease = time.Hour }), 0, func(r *Record) {
			r.LeaseUntil, r.HoldUntil = at(time.Hour), at(time.Hour)
		}},
		{"LeasePlusWindowExceedsRetention", claimBy(ownAttempt, func(r *Request) { r.Lease = time.Hour + tick }), 0, func(r *Record) {
			r.LeaseUntil, r.HoldUntil, r.ExpiresAt = at(time.Hour+tick), at(time.Hour+tick), expiry+1
		}},
		{"OneShot", claimBy(ownAttempt, withResult(resultSold)), 0, completedAt(t0)},
	} {
		t.Run(row.rule, func(t *testing.T) {
			t.Parallel()
			if d := cmp.Diff(with(base, row.becomes), Fresh(&row.req, t0, row.floor)); d != "" {
				t.Errorf("record (-want +got):\n%s", d)
			}
		})
	}
}

// The guard is evaluated at the store time of the write, not of the preceding read.
// "Lapse" is lease expiry, and "Regrant" is the policy that allows a takeover after it.
func TestEachSwapKindAppliesOnlyInItsAllowedStates(t *testing.T) {
	t.Parallel()
	const at = t0 + 5
	tombstone, releasedRec, completedRec, inDoubtRec := with(liveRecord(), forgotten), with(liveRecord(), released), with(liveRecord(), completed), with(liveRecord(), inDoubt)
	for _, row := range []struct {
		rule        string
		swap        Swap
		rec         Record
		now         Time
		wantApplied bool
	}{
		{"BeginAnew/Forgotten", swapOf(BeginAnew), tombstone, at, true},
		{"BeginAnew/Forgotten/JustBeforeTooOld", swapOf(BeginAnew, tooOldFrom(at+1)), tombstone, at, true},
		{"BeginAnew/Forgotten/ExactlyTooOld", swapOf(BeginAnew, tooOldFrom(at)), tombstone, at, false},
		{"BeginAnew/Completed/JustBeforeExpiry", swapOf(BeginAnew), completedRec, expiry - 1, false},
		{"BeginAnew/Completed/ExactlyAtExpiry", swapOf(BeginAnew), completedRec, expiry, true},
		{"BeginAnew/Completed/ExpiredAndTooOld", swapOf(BeginAnew, tooOldFrom(expiry)), completedRec, expiry, false},
		{"BeginAnew/Released/ExactlyAtExpiry", swapOf(BeginAnew), releasedRec, expiry, true},
		{"BeginAnew/LapsedRegrant/ExactlyAtExpiry", swapOf(BeginAnew), liveRecord(), expiry, true},
		{"BeginAnew/LapsedHold/NeverExpires", swapOf(BeginAnew), with(liveRecord(), holdPolicy), expiry, false},
		{"BeginAnew/InDoubt/NeverExpires", swapOf(BeginAnew), inDoubtRec, expiry, false},

		{"TakeOver/JustBeforeLapse", swapOf(TakeOver), liveRecord(), leaseEnd - 1, false},
		{"TakeOver/ExactlyAtLapse", swapOf(TakeOver), liveRecord(), leaseEnd, true},
		{"TakeOver/Lapsed/BelowCap", swapOf(TakeOver), with(liveRecord(), belowCap), leaseEnd, true},
		{"TakeOver/Lapsed/AtCap", swapOf(TakeOver), with(liveRecord(), atCap), leaseEnd, false},
		{"TakeOver/LapsedHold", swapOf(TakeOver), with(liveRecord(), holdPolicy), leaseEnd, false},
		{"TakeOver/Released", swapOf(TakeOver), releasedRec, at, true},
		{"TakeOver/Released/AtCap", swapOf(TakeOver), with(releasedRec, atCap), at, true},
		{"TakeOver/Released/Hold", swapOf(TakeOver), with(releasedRec, holdPolicy), at, true},
		{"TakeOver/InDoubt", swapOf(TakeOver), inDoubtRec, leaseEnd, false},
		{"TakeOver/Completed", swapOf(TakeOver), completedRec, leaseEnd, false},
		{"TakeOver/Forgotten", swapOf(TakeOver), tombstone, leaseEnd, false},

		{"Renew/JustBeforeLapse", swapOf(Renew), liveRecord(), leaseEnd - 1, false},
		{"Renew/ExactlyAtLapse", swapOf(Renew), liveRecord(), leaseEnd, true},
		{"Renew/AtCap", swapOf(Renew), with(liveRecord(), atCap), leaseEnd, true},
		{"Renew/LapsedHold", swapOf(Renew), with(liveRecord(), holdPolicy), leaseEnd, false},
		{"Renew/NotOwn", swapOf(Renew, func(r *Request) { r.Attempt = otherAttempt }), with(liveRecord(), func(r *Record) { r.AttemptID = otherAttempt }), leaseEnd, false},
		{"Renew/Released", swapOf(Renew), releasedRec, leaseEnd, false},
		{"Renew/InDoubt", swapOf(Renew), inDoubtRec, leaseEnd, false},

		{"RecordOwn/Live", swapOf(RecordOwn), liveRecord(), at, true},
		{"RecordOwn/LapsedMeanwhile", swapOf(RecordOwn), liveRecord(), leaseEnd, true},
		{"RecordOwn/NotOwn", swapOf(RecordOwn), with(liveRecord(), func(r *Record) { r.AttemptID = otherAttempt }), at, false},
		{"RecordOwn/Released", swapOf(RecordOwn), releasedRec, at, false},
		{"RecordOwn/Completed", swapOf(RecordOwn), completedRec, at, false},
		{"RecordOwn/Forgotten", swapOf(RecordOwn), tombstone, at, false},

		{"PutInDoubt/Hold/JustBeforeLapse", swapOf(PutInDoubt), with(liveRecord(), holdPolicy), leaseEnd - 1, false},
		{"PutInDoubt/Hold/ExactlyAtLapse", swapOf(PutInDoubt), with(liveRecord(), holdPolicy), leaseEnd, true},
		{"PutInDoubt/AtCap/JustBeforeLapse", swapOf(PutInDoubt), with(liveRecord(), atCap), leaseEnd - 1, false},
		{"PutInDoubt/AtCap/ExactlyAtLapse", swapOf(PutInDoubt), with(liveRecord(), atCap), leaseEnd, true},
		{"PutInDoubt/LapsedRegrant", swapOf(PutInDoubt), liveRecord(), leaseEnd, false},
		{"PutInDoubt/LapsedRegrant/BelowCap", swapOf(PutInDoubt), with(liveRecord(), belowCap), leaseEnd, false},
		{"PutInDoubt/Completed", swapOf(PutInDoubt), with(completedRec, holdPolicy), leaseEnd, false},
		{"PutInDoubt/Released", swapOf(PutInDoubt), with(releasedRec, holdPolicy), leaseEnd, false},

		{"ResolveComplete/LapsedHold/JustBeforeLapse", swapOf(ResolveComplete), with(liveRecord(), holdPolicy), leaseEnd - 1, false},
		{"ResolveComplete/LapsedHold/ExactlyAtLapse", swapOf(ResolveComplete), with(liveRecord(), holdPolicy), leaseEnd, true},
		{"ResolveComplete/LapsedRegrant", swapOf(ResolveComplete), liveRecord(), leaseEnd, false},
		{"ResolveComplete/Released", swapOf(ResolveComplete), releasedRec, at, false},
		{"ResolveRetry/Live", swapOf(ResolveRetry), liveRecord(), at, true},
		{"ResolveRetry/Completed", swapOf(ResolveRetry), completedRec, at, false},
		{"ResolveRetry/Forgotten", swapOf(ResolveRetry), tombstone, at, false},
		{"Forget/JustBeforeLapse", swapOf(Forget), liveRecord(), leaseEnd - 1, false},
		{"Forget/ExactlyAtLapse", swapOf(Forget), liveRecord(), leaseEnd, true},
		{"Forget/Forgotten", swapOf(Forget), tombstone, at, false},

		{"Slide/Completed", swapOf(Slide), completedRec, at, true},
		{"Slide/JustBeforeExpiry", swapOf(Slide), completedRec, expiry - 1, true},
		{"Slide/ExactlyAtExpiry", swapOf(Slide), completedRec, expiry, false},
		{"Slide/Live", swapOf(Slide), liveRecord(), at, false},
		{"Slide/Released", swapOf(Slide), releasedRec, at, false},
		{"Slide/InDoubt", swapOf(Slide), inDoubtRec, at, false},
		{"Slide/Forgotten", swapOf(Slide), tombstone, at, false},

		{"Retain/Live", swapOf(Retain), liveRecord(), at, true},
		{"Retain/SamePolicy", swapOf(Retain), with(liveRecord(), retainedPolicy), at, false},
		{"Retain/OtherWindow", swapOf(Retain), with(liveRecord(), retainedPolicy, func(r *Record) { r.Policy.Window++ }), at, true},
		{"Retain/OtherRetention", swapOf(Retain), with(liveRecord(), retainedPolicy, func(r *Record) { r.Policy.Retention++ }), at, true},
		{"Retain/Completed/JustBeforeExpiry", swapOf(Retain), completedRec, expiry - 1, true},
		{"Retain/Completed/ExactlyAtExpiry", swapOf(Retain), completedRec, expiry, false},
		{"Retain/LapsedRegrant/ExactlyAtExpiry", swapOf(Retain), liveRecord(), expiry, false},
		{"Retain/LapsedHold/NeverExpires", swapOf(Retain), with(liveRecord(), holdPolicy), expiry, true},
		{"Retain/InDoubt/NeverExpires", swapOf(Retain), inDoubtRec, expiry, true},
		{"Retain/Forgotten/JustBeforeExpiry", swapOf(Retain), tombstone, expiry - 1, true},
		{"Retain/Forgotten/ExactlyAtExpiry", swapOf(Retain), tombstone, expiry, false},

		{"NoSwap", swapOf(NoSwap), liveRecord(), at, false},
		{"UnknownKind", swapOf(99), tombstone, expiry, false},
	} {
		t.Run(row.rule, func(t *testing.T) {
			t.Parallel()
			before := row.rec
			next, applied := row.swap.Apply(&row.rec, row.now, 0)
			if applied != row.wantApplied {
				t.Errorf("applied = %v, want %v", applied, row.wantApplied)
			}
			if d := cmp.Diff(before, row.rec); d != "" {
				t.Errorf("Apply changed the record it was given:\n%s", d)
			}
			if d := cmp.Diff(Record{}, next); !applied && d != "" {
				t.Errorf("a refused swap returned a record:\n%s", d)
			}
		})
	}
}

func TestSwapFailsIfTheFenceOrVersionChanged(t *testing.T) {
	t.Parallel()
	applicable := map[SwapKind]Record{
		BeginAnew: with(liveRecord(), forgotten), TakeOver: with(liveRecord(), released), Renew: liveRecord(), RecordOwn: liveRecord(),
		PutInDoubt: with(liveRecord(), holdPolicy), ResolveComplete: with(liveRecord(), inDoubt), ResolveRetry: liveRecord(),
		Forget: with(liveRecord(), completed), Slide: with(liveRecord(), completed),
		Retain: liveRecord(),
	}
	for kind, rec := range applicable {
		t.Run(swapNames[kind], func(t *testing.T) {
			t.Parallel()
			for change, edit := range map[string]func(*Record){
				"FenceMovedOn":   func(r *Record) { r.Fence++ },
				"FenceIsOlder":   func(r *Record) { r.Fence-- },
				"VersionMovedOn": func(r *Record) { r.Version++ },
				"VersionIsOlder": func(r *Record) { r.Version-- },
				"RecordIsGone":   func(r *Record) { r.State = Absent },
			} {
				s := swapOf(kind)
				if _, applied := s.Apply(new(with(rec, edit)), leaseEnd, 0); applied {
					t.Errorf("%s: the swap applied, want it rejected", change)
				}
			}
			s := swapOf(kind)
			if next, applied := s.Apply(&rec, leaseEnd, 0); !applied || next.Version != 8 {
				t.Errorf("unchanged record: applied %v, version %d, want true, 8", applied, next.Version)
			}
		})
	}
}

func TestEachSwapKindWritesTheExpectedRecord(t *testing.T) {
	t.Parallel()
	const at = leaseEnd
	both := append(append([]Digest{}, sameDigests...), otherSchemeDigests...)
	granted := func(attempt uint32, cause Takeover) func(*Record) {
		return func(r *Record) {
			r.State, r.Takeover, r.Attempt, r.AttemptID, r.EndedAt = InProgress, cause, attempt, otherAttempt, 0
			r.Fence, r.GrantedAt, r.LeaseUntil, r.HoldUntil = Fence(at), at, at.Add(lease), at.Add(holdMax)
		}
	}
	newGeneration := func(r *Record) {
		*r = Record{
			Key: key, Version: 7, State: InProgress, Attempt: 1, AttemptID: otherAttempt, Fence: Fence(at), Digests: changedDigests,
			EventTime: 9, ClaimedAt: at, GrantedAt: at, LeaseUntil: at.Add(lease), HoldUntil: at.Add(holdMax),
			ExpiresAt: at.Add(retention), Policy: with(liveRecord(), holdPolicy).Policy,
		}
	}
	stricter := func(r *Request) {
		r.Policy = Policy{Hold: true, AttemptsMax: 1, Window: 1, Retention: 2, HoldMax: 3}
	}
	newTerms := func(r *Request) {
		r.EventTime, r.Digests, r.Policy = 9, changedDigests, with(liveRecord(), holdPolicy).Policy
	}
	longLease := func(r *Request) { r.Lease = holdMax + tick }
	for _, row := range []struct {
		rule    string
		swap    Swap
		rec     Record
		becomes []func(*Record)
	}{
		{"BeginAnew/KeepsNothingOfTheOldRecord", swapOf(BeginAnew, newTerms), with(liveRecord(), forgotten, belowCap), []func(*Record){newGeneration}},
		{"BeginAnew/OneShot", swapOf(BeginAnew, newTerms, withResult(resultSold)), with(liveRecord(), forgotten), []func(*Record){newGeneration, completedAt(at)}},
		{"TakeOver/Lapsed", swapOf(TakeOver), liveRecord(), []func(*Record){granted(2, LeaseLapsed)}},
		{"TakeOver/Released", swapOf(TakeOver), with(liveRecord(), released), []func(*Record){granted(2, AttemptReleased)}},
		{"TakeOver/OneShot", swapOf(TakeOver, withResult(resultSold)), liveRecord(), []func(*Record){granted(2, LeaseLapsed), completedAt(at)}},
		{"TakeOver/FirstPolicyAndEventTimeStay", swapOf(TakeOver, stricter, func(r *Request) { r.EventTime = 9 }), liveRecord(),
			[]func(*Record){granted(2, LeaseLapsed)}},
		{"TakeOver/LeaseAboveMaximumHold", swapOf(TakeOver, longLease), liveRecord(), []func(*Record){granted(2, LeaseLapsed), func(r *Record) {
			r.LeaseUntil, r.HoldUntil = at.Add(holdMax+tick), at.Add(holdMax+tick)
		}}},
		{"TakeOver/SchemesAreJoined", swapOf(TakeOver, withDigests(both)), liveRecord(), []func(*Record){granted(2, LeaseLapsed), func(r *Record) {
			r.Digests = both
		}}},
		{"TakeOver/NoCommonSchemeIsNotJoined", swapOf(TakeOver, withDigests(otherSchemeDigests)), liveRecord(), []func(*Record){granted(2, LeaseLapsed)}},
		{"Renew/SameGrantNewLease", swapOf(Renew), liveRecord(), []func(*Record){func(r *Record) {
			r.LeaseUntil, r.HoldUntil = at.Add(lease), at.Add(holdMax)
		}}},
		{"Renew/LeaseAboveMaximumHold", swapOf(Renew, longLease), liveRecord(), []func(*Record){func(r *Record) {
			r.LeaseUntil, r.HoldUntil = at.Add(holdMax+tick), at.Add(holdMax+tick)
		}}},
		{"RecordOwn", swapOf(RecordOwn, withResult(resultSold)), liveRecord(), []func(*Record){completedAt(at)}},
		{"PutInDoubt", swapOf(PutInDoubt), with(liveRecord(), holdPolicy), []func(*Record){inDoubt}},
		{"ResolveComplete", swapOf(ResolveComplete), with(liveRecord(), inDoubt), []func(*Record){completedAt(at)}},
		{"ResolveRetry", swapOf(ResolveRetry), with(liveRecord(), inDoubt), []func(*Record){releasedAt(at), progressOf(Progress{Reported: 1})}},
		{"Forget/DropsContentAndResultButKeepsFenceAndAttempt", swapOf(Forget),
			with(liveRecord(), completed, func(r *Record) { r.EventTime = 9 }),
			[]func(*Record){forgotten, func(r *Record) { r.EndedAt, r.Completion, r.EventTime = at, nil, 0 }}},
		{"Slide/OneRetentionFromNow", swapOf(Slide), with(liveRecord(), completed), []func(*Record){func(r *Record) { r.ExpiresAt = at.Add(retention) }}},
		{"Retain/Shorter", swapOf(Retain), liveRecord(), []func(*Record){retainedPolicy, func(r *Record) { r.ExpiresAt = t0.Add(retention / 4) }}},
		{"Retain/ShorterThanAWindowFromNow", retainTo(window/2, window/2), liveRecord(), []func(*Record){
			func(r *Record) {
				r.Policy.Window, r.Policy.Retention, r.ExpiresAt = window/2, window/2, at.Add(window/2)
			}}},
		{"Retain/Longer", retainTo(2*window, 3*retention), liveRecord(), []func(*Record){
			func(r *Record) {
				r.Policy.Window, r.Policy.Retention, r.ExpiresAt = 2*window, 3*retention, t0.Add(3*retention)
			}}},
		{"Retain/EarlierExtensionIsKept", swapOf(Retain), with(liveRecord(), completed, func(r *Record) { r.ExpiresAt += 9 }), []func(*Record){
			retainedPolicy, func(r *Record) { r.ExpiresAt = t0.Add(retention/4) + 9 }}},
		{"Retain/ATombstoneNeverGoesEarlier", swapOf(Retain), with(liveRecord(), forgotten), []func(*Record){retainedPolicy}},
		{"Retain/ATombstoneMayStayLonger", retainTo(window, 2*retention), with(liveRecord(), forgotten), []func(*Record){
			func(r *Record) { r.Policy.Retention, r.ExpiresAt = 2*retention, t0.Add(2*retention) }}},
		{"Slide/NeverShortens", swapOf(Slide), with(liveRecord(), completed, func(r *Record) { r.ExpiresAt = at.Add(retention) + 1 }), []func(*Record){}},
	} {
		t.Run(row.rule, func(t *testing.T) {
			t.Parallel()
			s := NewSwap(row.swap.Kind, &row.rec, row.swap.Request)
			s.Result, s.Window, s.Retention = row.swap.Result, row.swap.Window, row.swap.Retention
			got, applied := s.Apply(&row.rec, at, 0)
			want := with(with(row.rec, row.becomes...), func(r *Record) { r.Version = 8 })
			if d := cmp.Diff(want, got); d != "" || !applied {
				t.Errorf("applied = %v, record (-want +got):\n%s", applied, d)
			}
		})
	}
}
