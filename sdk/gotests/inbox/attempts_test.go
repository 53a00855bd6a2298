package inbox_test

import (
	"sync"
	"testing"

	"github.com/warifu/warifu/sdk/go/inbox"
)

// The inbox table also holds a counter of delivery attempts for each event.
func TestAttemptCounterIsSeparateFromTheRecordAndIsSwept(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in := s.newInbox(t, nil)
		add := func(in *inbox.Inbox, id string, delta, want int) {
			t.Helper()
			if got, err := s.addAttempts(t.Context(), in, id, delta); got != want || err != nil {
				t.Fatalf("adding %d to %q: got %d, %v; want %d", delta, id, got, err, want)
			}
		}
		var wg sync.WaitGroup
		for range 12 {
			wg.Go(func() {
				if _, err := s.addAttempts(t.Context(), in, "e", 1); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if r, err := s.deliver(t.Context(), in, "e", "item", -1); !r.Applied {
			t.Fatalf("the counter hid the event: %+v, %v", r, err)
		}
		// Counters are per tenant, never go below zero, and are deleted at zero.
		other, _ := in.ForTenant("other")
		add(other, "e", -1, 0)
		add(in, "e", -1, 11) // the goroutines added 12
		add(in, "e", -11, 0)
		s.wantStockAndRecords(t, "item", 99, 1) // the event took 1 of 100, and only its record is left

		// The sweep deletes an expired counter as well. Its ID may be any bytes.
		add(in, "\x00\xff", 1, 1)
		past := "'2000-01-01'"
		if s.Backend == "sqlite" {
			past = "0"
		}
		s.execScript(t, "UPDATE warifu_inbox SET expires_at = "+past)
		if n, err := in.Sweep(t.Context(), s.pool, 10); n != 2 {
			t.Errorf("swept %d rows, %v; want the record and the counter", n, err)
		}
	})
}
