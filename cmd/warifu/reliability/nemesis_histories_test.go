package reliability_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// plantedHistory fills a ledger directly. Its times are seconds since the event was created.
type plantedHistory struct {
	*faultLedger
	event *eventHistory
}

func (h plantedHistory) at(second int) time.Time {
	return h.event.created.Add(time.Duration(second) * time.Second)
}

func (h plantedHistory) span(from, until int) period { return period{h.at(from), h.at(until)} }

// effect adds a handler run with an effect on server 0. Its fencing token is its start time, and
// takeover is why the previous attempt lost the event. The result is valid until the next call.
func (h plantedHistory) effect(second int, takeover warifu.Takeover) *grantedRun {
	h.ran(h.event, grantedRun{
		request: request{name: firstName, sent: h.at(second)}, started: h.at(second), effect: true,
		grant: warifu.Grant{Fence: int64(second), Takeover: takeover, LeaseUntil: h.at(second).Add(workerLease)},
	})
	return &h.event.runs[len(h.event.runs)-1]
}

// answer adds a final response. An empty result means TOO_OLD.
func (h plantedHistory) answer(second int, result string) {
	h.answered(h.event, finalAnswer{request: request{sent: h.at(second)}, received: h.at(second), result: result, tooOld: result == ""})
}

// loseCompletion runs the event at second 1 and completes it at 3. Replication has stopped at 2, so
// the failover at 4 loses the completion. At 6 a server sets a restore mark, which blocks earlier events.
func (h plantedHistory) loseCompletion() {
	h.answer(3, h.effect(1, warifu.NoTakeover).result())
	h.failedOver(&failover{period: h.span(4, 5), lagSince: h.at(2), markedAt: h.at(6)})
}

// acceptMark has an operator accept the loss. Only from then on may lost events get TOO_OLD.
func (h plantedHistory) acceptMark(second int) {
	h.marks = append(h.marks, acceptedMark{from: h.at(second), horizon: h.at(6)})
}

// probe records whether server 0 accepted an API key that was revoked at second 0.
func (h plantedHistory) probe(second int, accepted bool) {
	h.probed(keyProbe{revoked: h.at(0), sent: h.at(second), accepted: accepted})
}

// The nemesis test records faults and responses in a ledger, and a checker then classifies the
// violations. Each row plants a history, and names the one class that the checker must report.
// A lease lasts 3 s, and a server may accept a revoked key for 5 s after it can reach the database.
// The repeat classes are forbidden second effects, by their likely cause. A row without a class is legal.
func TestNemesisCheckerClassifiesPlantedHistories(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		plant func(h plantedHistory)
		want  violationClass // empty: none
	}{
		"a lease expires during a pause": {plant: func(h plantedHistory) {
			h.effect(1, warifu.NoTakeover)
			h.unreachable(0, h.span(2, 6))
			h.effect(5, warifu.LeaseLapsed)
		}},
		"a lease is taken early during a pause": {want: repeatOther, plant: func(h plantedHistory) {
			h.effect(1, warifu.NoTakeover)
			h.unreachable(0, h.span(2, 6))
			h.effect(3, warifu.LeaseLapsed)
		}},
		"a lease expires during a lock and the other server's pause": {want: repeatAfterLock, plant: func(h plantedHistory) {
			h.effect(1, warifu.NoTakeover)
			h.unreachable(1, h.span(2, 6))
			h.locked(heldLock{period: h.span(2, 6)})
			h.effect(7, warifu.LeaseLapsed)
		}},
		"a lost grant is repeated": {want: repeatOther, plant: func(h plantedHistory) {
			h.effect(3, warifu.NoTakeover)
			h.failedOver(&failover{period: h.span(4, 5), lagSince: h.at(2)})
			h.effect(9, warifu.NoTakeover)
		}},
		"a waiting claim is granted": {want: repeatByWaiter, plant: func(h plantedHistory) {
			h.loseCompletion()
			h.effect(9, warifu.LeaseLapsed).request = request{name: firstName, sent: h.at(2), wait: claimWait}
		}},
		"a resumed server grants": {want: repeatAfterPause, plant: func(h plantedHistory) {
			h.loseCompletion()
			h.unreachable(0, h.span(3, 8))
			h.effect(9, warifu.NoTakeover)
		}},
		"a late release makes a lost event claimable": {want: repeatAfterRelease, plant: func(h plantedHistory) {
			h.loseCompletion()
			h.effect(9, warifu.AttemptReleased)
		}},
		"an event runs again under a new consumer name": {want: repeatUnderAlias, plant: func(h plantedHistory) {
			h.answer(2, h.effect(1, warifu.NoTakeover).result())
			h.effect(3, warifu.NoTakeover).name = "alias"
		}},
		"a fencing token decreases": {want: fenceOrder, plant: func(h plantedHistory) {
			h.effect(2, warifu.NoTakeover).effect = false
			h.effect(3, warifu.AttemptReleased).grant.Fence = 1
		}},
		"a duplicate gets another result": {want: wrongResult, plant: func(h plantedHistory) {
			h.answer(2, h.effect(1, warifu.NoTakeover).result())
			h.answer(3, "another")
		}},
		"a lost event is too old after the acceptance": {plant: func(h plantedHistory) {
			h.loseCompletion()
			h.acceptMark(7)
			h.answer(8, "")
		}},
		"a lost event is too old before the acceptance": {want: wrongTooOld, plant: func(h plantedHistory) {
			h.loseCompletion()
			h.acceptMark(9)
			h.answer(8, "")
		}},
		"an event that was not lost is too old": {want: wrongTooOld, plant: func(h plantedHistory) {
			h.answer(1, h.effect(1, warifu.NoTakeover).result())
			h.failedOver(&failover{period: h.span(4, 5), lagSince: h.at(2)})
			h.acceptMark(7)
			h.answer(8, "")
		}},
		"a revoked key works just after a pause": {plant: func(h plantedHistory) {
			h.unreachable(0, h.span(1, 8))
			h.probe(12, true)
		}},
		"a revoked key works long after a pause": {want: revokedKeyAccepted, plant: func(h plantedHistory) {
			h.unreachable(0, h.span(1, 8))
			h.probe(14, true)
		}},
		"a paused server returns an unexpected error": {want: unexpectedError, plant: func(h plantedHistory) {
			h.unreachable(0, h.span(1, 8))
			h.failed(failedDelivery{period: h.span(2, 9), err: warifu.ErrMismatch})
		}},
		"a refused key works again": {want: revokedKeyAccepted, plant: func(h plantedHistory) {
			h.probe(1, false)
			h.probe(2, true)
		}},
	} {
		l := newFaultLedger()
		c.plant(plantedHistory{l, l.newEvent()})
		l.check()
		var want []violationClass
		if c.want != "" {
			want = append(want, c.want)
		}
		if got := slices.Sorted(maps.Keys(l.violations)); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, l.violations, want)
		}
	}
}
