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

// fakeSweepDB is a database with a number of expired records. It counts the sweep's batches.
type fakeSweepDB struct {
	sync.Mutex
	expired   int64
	clockJump time.Duration
	batches   int
	failed    bool
}

type rowsAffected int64

func (d rowsAffected) RowsAffected() int64 { return int64(d) }

type clockRow struct{ now time.Time }

func (r clockRow) Scan(dest ...any) error {
	return dest[0].(interface{ Scan(src any) error }).Scan(r.now)
}

func (f *fakeSweepDB) QueryRow(context.Context, string, ...any) clockRow {
	f.Lock()
	defer f.Unlock()
	return clockRow{time.Now().Add(f.clockJump)}
}

// keyRows is a result with this many rows left.
type keyRows int64

func (k *keyRows) Next() bool      { *k--; return *k >= 0 }
func (*keyRows) Scan(...any) error { return nil }
func (*keyRows) Err() error        { return nil }
func (*keyRows) Close()            {}

func (f *fakeSweepDB) Query(_ context.Context, _ string, args ...any) (sqltx.Rows, error) {
	f.Lock()
	defer f.Unlock()
	f.batches++
	if f.failed {
		return nil, errors.New("failed")
	}
	found := keyRows(min(f.expired, args[1].(int64)))
	return &found, nil
}

func (f *fakeSweepDB) Exec(_ context.Context, _ string, args ...any) (rowsAffected, error) {
	f.Lock()
	defer f.Unlock()
	n := int64(strings.Count(args[1].(string), ",") + 1)
	f.expired -= n
	return rowsAffected(n), nil
}

func TestSweeperRetriesFailuresAndPausesAfterAClockJump(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour, SweepBatch: 10, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		db := &fakeSweepDB{expired: 35}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- in.RunSweeper(ctx, sqltx.Postgres(db)) }()
		// after waits for d, and checks the total number of batches and the new log output.
		after := func(d time.Duration, wantBatches int, wantLog string) {
			t.Helper()
			time.Sleep(d) // in the bubble's time
			synctest.Wait()
			db.Lock()
			defer db.Unlock()
			if db.batches != wantBatches || !strings.Contains(log.String(), wantLog) {
				t.Errorf("%d batches, want %d; log = %q, want it to contain %q", db.batches, wantBatches, log.String(), wantLog)
			}
			log.Reset()
		}
		// 35 records take four batches of ten. Later rounds are a minute apart, and a round
		// with nothing to delete counts as one batch.
		after(time.Second, 4, "")
		set := func(n int64, failed bool, jump time.Duration) {
			db.Lock()
			defer db.Unlock()
			db.expired, db.failed, db.clockJump = n, failed, jump
		}
		set(995, false, 0) // 100 more batches
		after(time.Minute+5*time.Second, 104, "")
		// The database fails.
		set(0, true, 0)
		after(time.Minute, 105, "failed")
		// Its clock jumps two hours ahead. Sweeping resumes about ten minutes later.
		set(0, false, 2*time.Hour)
		after(time.Minute, 105, "jumped ahead")
		after(8*time.Minute, 105, "jumped ahead")
		after(2*time.Minute, 106, "earlier one") // it sweeps by the earlier of the two clocks
		set(0, false, 0)                         // the clock returns
		after(time.Minute, 107, "")
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestRunSweeperRequiresADatabase(t *testing.T) {
	t.Parallel()
	in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if err := in.RunSweeper(t.Context(), sqltx.Tx{}); !errors.Is(err, inbox.ErrNoDatabase) {
		t.Errorf("RunSweeper = %v, want ErrNoDatabase", err)
	}
}
