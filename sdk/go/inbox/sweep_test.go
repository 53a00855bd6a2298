package inbox_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// age makes every record a day older.
func (s *shop) age(t *testing.T) {
	t.Helper()
	if s.Backend == "sqlite" {
		s.script(t, "UPDATE warifu_inbox SET expires_at = expires_at - 86400000")
		return
	}
	s.script(t, "UPDATE warifu_inbox SET expires_at = expires_at - INTERVAL '1 day'")
}

// TestSweep: within retention and the hour after it nothing goes, later at most
// the limit does, and what went is new again.
func TestSweep(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, s *shop) {
		t.Helper()
		in := s.inbox(t, func(c *inbox.Config) { c.RedeliveryWindow, c.Retention = time.Hour, 23*time.Hour-time.Minute })
		kept := s.inbox(t, func(c *inbox.Config) { c.RedeliveryWindow, c.Retention = time.Hour, 23*time.Hour+time.Minute })
		deliver := func(in *inbox.Inbox, id string, applied bool) {
			t.Helper()
			if r, err := s.deliver(t.Context(), in, id, "item", -1); err != nil || r.Applied != applied {
				t.Errorf("%s: %+v, %v", id, r, err)
			}
		}
		sweep := func(limit int, want int64) {
			t.Helper()
			if n, err := in.Sweep(t.Context(), s.read, limit); err != nil || n != want {
				t.Errorf("swept %d, %v, wanted %d", n, err, want)
			}
		}
		for _, id := range []string{"E1", "E2", "E3"} {
			deliver(in, id, true)
		}
		deliver(kept, "E4", true)
		sweep(10, 0)
		s.age(t) // E1-E3 have been expired for 61 minutes, E4 for 59
		deliver(in, "E1", false)
		sweep(2, 2)
		sweep(2, 1)
		sweep(2, 0)
		deliver(kept, "E4", false)
		deliver(in, "E1", true)
		s.want(t, "item", 95, 2)
		for _, limit := range []int{0, -1, 10_001} {
			if _, err := in.Sweep(t.Context(), s.read, limit); err == nil {
				t.Errorf("limit %d", limit)
			}
		}
	})
}

// full is a database that always has n records to sweep, and counts.
type full struct {
	sync.Mutex
	n      int64
	jump   time.Duration
	swept  int
	failed bool
}

type done int64

func (d done) RowsAffected() int64 { return int64(d) }

type clockRow struct{ now time.Time }

func (r clockRow) Scan(dest ...any) error {
	return dest[0].(interface{ Scan(src any) error }).Scan(r.now)
}

func (f *full) QueryRow(context.Context, string, ...any) clockRow {
	f.Lock()
	defer f.Unlock()
	return clockRow{time.Now().Add(f.jump)}
}

// keys is a result with this many rows left.
type keys int64

func (k *keys) Next() bool      { *k--; return *k >= 0 }
func (*keys) Scan(...any) error { return nil }
func (*keys) Err() error        { return nil }
func (*keys) Close()            {}

func (f *full) Query(_ context.Context, _ string, args ...any) (sqltx.Rows, error) {
	f.Lock()
	defer f.Unlock()
	f.swept++
	if f.failed {
		return nil, errors.New("failed")
	}
	found := keys(min(f.n, args[1].(int64)))
	return &found, nil
}

func (f *full) Exec(_ context.Context, _ string, args ...any) (done, error) {
	f.Lock()
	defer f.Unlock()
	n := int64(strings.Count(args[1].(string), ",") + 1)
	f.n -= n
	return done(n), nil
}

// TestRunSweeper: batches of bounded size, pauses between rounds,
// failures that are logged and tried again, and a clock that jumps.
func TestRunSweeper(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour, SweepBatch: 10, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		f := &full{n: 35}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- in.RunSweeper(ctx, sqltx.Postgres(f)) }()
		after := func(d time.Duration, swept int, says string) {
			t.Helper()
			time.Sleep(d) // in the bubble's time
			synctest.Wait()
			f.Lock()
			defer f.Unlock()
			if f.swept != swept || !strings.Contains(log.String(), says) {
				t.Errorf("%d batches, wanted %d; the log says %q, wanted %q", f.swept, swept, log.String(), says)
			}
			log.Reset()
		}
		after(time.Second, 4, "")
		set := func(n int64, failed bool, jump time.Duration) {
			f.Lock()
			defer f.Unlock()
			f.n, f.failed, f.jump = n, failed, jump
		}
		set(995, false, 0)
		after(time.Minute+5*time.Second, 104, "")
		set(0, true, 0)
		after(time.Minute, 105, "failed")
		set(0, false, 2*time.Hour)
		after(time.Minute, 105, "jumped ahead")
		after(8*time.Minute, 105, "jumped ahead")
		after(2*time.Minute, 106, "earlier one")
		set(0, false, 0) // back again
		after(time.Minute, 107, "")
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestRunSweeperWithoutDatabase(t *testing.T) {
	t.Parallel()
	in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if err := in.RunSweeper(t.Context(), sqltx.Tx{}); !errors.Is(err, inbox.ErrNoDatabase) {
		t.Error(err)
	}
}
