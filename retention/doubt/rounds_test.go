package doubt_test

import (
	"context"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// The lease monitor polls an index of leases, and marks the expired ones as in doubt. Most polls
// resume the scan where the last one ended. A full round starts at the head of the index.

// headCounter counts the steps that start at the head of the index, and can fail them.
type headCounter struct {
	doubt.Store
	steps int
	err   error
}

func (h *headCounter) Lapsed(ctx context.Context, s storage.LapseStep) (storage.Lapses, error) {
	if s.After == 0 {
		if h.steps++; h.err != nil {
			return storage.Lapses{}, h.err
		}
	}
	return h.Store.Lapsed(ctx, s)
}

func (h *headCounter) use(c *doubt.Config) { h.Store, c.Store = c.Store, h }

// A new monitor takes over every hour. A full round is one step for each of 3 shards.
func TestFullScanRunsOncePerDayAcrossTakeovers(t *testing.T) {
	t.Parallel()
	w, h := newFixture(t), &headCounter{}
	for hour := range 25 {
		w.runMonitor(t, 2, h.use)
		if want := 3 * (1 + hour/24); h.steps != want {
			t.Fatalf("%d steps from the head after %d hours, want %d", h.steps, hour, want)
		}
		w.clock.Advance(time.Hour)
	}
}

// A step over many tombstones may time out. The monitor must not repeat it on every
// poll, or delay leases that expire meanwhile.
func TestFailingFullScanBacksOffAndDelaysNoNewLease(t *testing.T) {
	t.Parallel()
	w, h := newFixture(t), &headCounter{err: storage.ErrUnavailable}
	req := request("e", holdPolicy)
	var claimedAt time.Time
	w.runMonitor(t, 400, h.use, afterEachPoll(func(n int) {
		if n == 300 {
			w.claim(t, req)
			claimedAt = w.clock.Now()
		}
		if n > 300 && w.clock.Now().Sub(claimedAt) > lease+3*time.Second {
			w.wantState(t, req.Key, claim.InDoubt)
		}
	}))
	if h.steps < 6 || h.steps > 36 {
		t.Errorf("%d steps from the head in 400 polls of 3 shards, want 6 to 36", h.steps)
	}
}
