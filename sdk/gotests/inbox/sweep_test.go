package inbox_test

import (
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/inbox"
)

// ageRecordsByADay makes every record a day older.
func (s *stockDB) ageRecordsByADay(t *testing.T) {
	t.Helper()
	if s.Backend == "sqlite" {
		s.execScript(t, "UPDATE warifu_inbox SET expires_at = expires_at - 86400000")
		return
	}
	s.execScript(t, "UPDATE warifu_inbox SET expires_at = expires_at - INTERVAL '1 day'")
}

// A sweep deletes at most its limit. A swept event is new again.
func TestSweepDeletesOnlyRecordsExpiredForAnHour(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in := s.newInbox(t, func(c *inbox.Config) { c.RedeliveryWindow, c.Retention = time.Hour, 23*time.Hour-time.Minute })
		longerRetention := s.newInbox(t, func(c *inbox.Config) { c.RedeliveryWindow, c.Retention = time.Hour, 23*time.Hour+time.Minute })
		deliver := func(in *inbox.Inbox, id string, applied bool) {
			t.Helper()
			if r, err := s.deliver(t.Context(), in, id, "item", -1); err != nil || r.Applied != applied {
				t.Errorf("%s: result = %+v, %v, want Applied = %t", id, r, err, applied)
			}
		}
		sweep := func(limit int, want int64) {
			t.Helper()
			if n, err := in.Sweep(t.Context(), s.pool, limit); err != nil || n != want {
				t.Errorf("swept %d, %v, wanted %d", n, err, want)
			}
		}
		for _, id := range []string{"E1", "E2", "E3"} {
			deliver(in, id, true)
		}
		deliver(longerRetention, "E4", true)
		sweep(10, 0)
		s.ageRecordsByADay(t) // E1-E3 have been expired for 61 minutes, E4 for 59
		deliver(in, "E1", false)
		sweep(2, 2)
		sweep(2, 1)
		sweep(2, 0)
		deliver(longerRetention, "E4", false)
		deliver(in, "E1", true)
		s.wantStockAndRecords(t, "item", 95, 2) // five runs took 1 each from 100; E4 and the new E1 have records
		for _, limit := range []int{0, -1, 10_001} {
			if _, err := in.Sweep(t.Context(), s.pool, limit); err == nil {
				t.Errorf("Sweep accepted the limit %d", limit)
			}
		}
	})
}
