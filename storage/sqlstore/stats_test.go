package sqlstore_test

import (
	"testing"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestPoolStatsReportSizesAndAcquisitions(t *testing.T) {
	t.Parallel()
	s := openStore(t, dedicatedSchema(t), storagetest.NewClock(storagetest.Start), claim.SweepGrace, func(c *sqlstore.Config) { c.Conns, c.SweepConns = 3, 2 })
	const calls = 5
	for range calls {
		if _, err := s.Get(t.Context(), []claim.Key{{Tenant: 1, Consumer: "c", EventID: "e"}}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.Activity().Get(t.Context(), 1, []string{"k"}); err != nil {
		t.Fatal(err)
	}
	stats := s.PoolStats()
	if len(stats) != 3 || stats[0].Name != "traffic" || stats[0].Max != 3 || stats[1].Name != "sweeps" || stats[1].Max != 2 {
		t.Fatalf("pools = %+v, want three, starting with traffic (3) and sweeps (2)", stats)
	}
	// Made counts opened connections, Making those being opened, and Left the calls that gave up waiting.
	if p := stats[0]; p.Acquired < calls || p.Made < 1 || p.Used != 0 || p.Idle+p.Making < 1 || p.Left != 0 {
		t.Errorf("traffic pool after %d calls = %+v, want each call counted, a connection open or opening, none in use, and no call that gave up", calls, p)
	}
	if p := stats[2]; p.Name != "activity" || p.Acquired < 1 {
		t.Errorf("third pool = %+v, want activity with an acquisition", p)
	}
}
