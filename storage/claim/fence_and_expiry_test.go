package claim

import (
	"testing"
	"time"
)

// A grant's fencing token is max(previous + 1, store time, floor), where the store supplies the
// floor. TakeOver and BeginAnew (which replaces an expired or forgotten record) are grants. No other
// write moves the token.
func TestEveryGrantRaisesTheFencingToken(t *testing.T) {
	t.Parallel()
	const at, far = leaseEnd, Fence(leaseEnd) + 1000
	for _, row := range []struct {
		rule     string
		previous Fence
		floor    Fence
		want     Fence
	}{
		{"StoreTimeIsLargest", Fence(t0), 0, Fence(at)},
		{"PreviousJustBelowStoreTime", Fence(at) - 1, 0, Fence(at)},
		{"PreviousIsStoreTime", Fence(at), 0, Fence(at) + 1},
		{"PreviousIsAhead", far, 0, far + 1},
		{"FloorIsLargest", Fence(at), far, far},
		{"FloorIsPrevious", far, far, far + 1},
	} {
		for kind, rec := range map[SwapKind]Record{TakeOver: liveRecord(), BeginAnew: with(liveRecord(), forgotten)} {
			t.Run(row.rule+"/"+swapNames[kind], func(t *testing.T) {
				t.Parallel()
				s := swapOf(kind)
				s.Fence, rec.Fence = row.previous, row.previous
				if got, applied := s.Apply(&rec, at, row.floor); got.Fence != row.want || !applied {
					t.Errorf("fence = %d (applied %v), want %d", got.Fence, applied, row.want)
				}
			})
		}
	}
	for kind, rec := range map[SwapKind]Record{Renew: liveRecord(), RecordOwn: liveRecord(), Forget: liveRecord(), ResolveRetry: liveRecord()} {
		s := swapOf(kind, withResult(resultSold))
		if got, applied := s.Apply(&rec, at, far); got.Fence != Fence(t0) || !applied {
			t.Errorf("%s: fence = %d (applied %v), want it unmoved", swapNames[kind], got.Fence, applied)
		}
	}
}

// The redelivery window counts from now or from the end of the lease, whichever is later. No write
// moves the expiry earlier.
func TestEveryWriteKeepsTheRecordForAtLeastOneWindow(t *testing.T) {
	t.Parallel()
	const edge = expiry - Time(window/time.Microsecond) // the last instant at which a write leaves the expiry unchanged
	releasedRec, inDoubtRec := with(liveRecord(), released), with(liveRecord(), inDoubt)
	swapped := func(s Swap) func(*Record, Time) (Record, bool) {
		return func(r *Record, now Time) (Record, bool) { return s.Apply(r, now, 0) }
	}
	owner := func(tr Transition) func(*Record, Time) (Record, bool) {
		return func(r *Record, now Time) (Record, bool) {
			rec, changed, _ := tr.Apply(r, now)
			return rec, changed
		}
	}
	for _, row := range []struct {
		write string
		rec   Record
		do    func(*Record, Time) (Record, bool)
		lease time.Duration // the new lease that the write starts, if any
	}{
		{"Complete", liveRecord(), owner(complete(resultSold)), 0},
		{"CompleteInDoubt", inDoubtRec, owner(complete(resultSold)), 0},
		{"CompleteReleased", releasedRec, owner(complete(resultSold)), 0},
		{"Release", liveRecord(), owner(release()), 0},
		{"TakeOver", liveRecord(), swapped(swapOf(TakeOver)), lease},
		{"TakeOverReleased", releasedRec, swapped(swapOf(TakeOver)), lease},
		{"TakeOverOneShot", liveRecord(), swapped(swapOf(TakeOver, withResult(resultSold))), lease},
		{"Renew", liveRecord(), swapped(swapOf(Renew)), lease},
		{"PutInDoubt", with(liveRecord(), holdPolicy), swapped(swapOf(PutInDoubt)), 0},
		{"ResolveComplete", inDoubtRec, swapped(swapOf(ResolveComplete)), 0},
		{"ResolveRetry", inDoubtRec, swapped(swapOf(ResolveRetry)), 0},
		{"Forget", with(liveRecord(), completed), swapped(swapOf(Forget)), 0},
	} {
		edge := edge.Add(-row.lease)
		for when, at := range map[string]struct{ now, want Time }{
			"CommonCase":     {leaseEnd + 1, expiry},
			"JustBeforeEdge": {edge - 1, expiry},
			"ExactlyAtEdge":  {edge, expiry},
			"JustAfterEdge":  {edge + 1, expiry + 1},
			"AfterExpiry":    {expiry + 1, (expiry + 1).Add(row.lease + window)},
		} {
			t.Run(row.write+"/"+when, func(t *testing.T) {
				t.Parallel()
				if got, applied := row.do(&row.rec, at.now); got.ExpiresAt != at.want || !applied {
					t.Errorf("expires at %+d from the old expiry (applied %v), want %+d", got.ExpiresAt-expiry, applied, at.want-expiry)
				}
			})
		}
	}
	for _, d := range []time.Duration{-tick, 0, tick} { // a lease of one window, plus the window, equals the retention
		rec := with(liveRecord(), func(r *Record) { r.HoldUntil = Never })
		got, changed, reply := new(extend(window+d)).Apply(&rec, t0)
		if want := expiry.Add(max(0, d)); got.ExpiresAt != want || reply.ExpiresAt != want || !changed {
			t.Errorf("Extend %v: expires at %d, reply says %d, want %d", window+d, got.ExpiresAt, reply.ExpiresAt, want)
		}
	}
}
