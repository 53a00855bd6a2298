package inbox_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
)

const day = 24 * time.Hour

// withClockOffset commits a transaction in which PostgreSQL's now() is off by an interval.
func (s *stockDB) withClockOffset(t *testing.T, interval string, do func(tx testTx)) {
	t.Helper()
	s.execScript(t, "CREATE OR REPLACE FUNCTION now() RETURNS TIMESTAMPTZ LANGUAGE sql RETURN pg_catalog.now() + INTERVAL '"+interval+"'")
	tx := s.beginTx(t)
	if _, err := tx.Exec(t.Context(), "SELECT set_config('search_path', current_schema() || ',pg_catalog', true)"); err != nil {
		t.Fatal(err)
	}
	do(tx)
	_ = tx.commit(t.Context()) // fails after a refusal
}

func succeed(context.Context) (warifu.Completion, error) { return warifu.Completion{}, nil }

// The sweep deletes a record only if the application's clock agrees that it has expired.
func TestWrongDatabaseClockKeepsLiveRecords(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "pgx")
	in := s.newInbox(t, nil)
	// Each row has the database clock's offset at the write and at the sweep.
	for _, c := range []struct{ written, swept string }{{"0", "1 day"}, {"-1 day", "0"}, {"0", "400 years"}} {
		s.execScript(t, "DELETE FROM warifu_inbox")
		s.withClockOffset(t, c.written, func(tx testTx) { _, _ = in.Apply(t.Context(), tx.Tx, event("E1", 0), succeed) })
		s.withClockOffset(t, c.swept, func(tx testTx) {
			if n, err := in.Sweep(t.Context(), tx.Tx, 10); n != 0 || err != nil {
				t.Errorf("offsets %+v: swept %d, %v, want 0", c, n, err)
			}
		})
		s.wantStockAndRecords(t, "item", 100, 1) // the one record is still there
	}
	// A record that has really expired is still deleted.
	s.ageRecordsByADay(t)
	s.withClockOffset(t, "1 day", func(tx testTx) { _, _ = in.Sweep(t.Context(), tx.Tx, 10) })
	s.wantStockAndRecords(t, "item", 100, 0) // no record is left
}

// If only the database's clock finds the event too old or in the future, the clock
// may be wrong, so the event is retried.
func TestEventIsDeadLetteredOnlyIfBothClocksRejectItsTime(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "pgx")
	for _, c := range []struct {
		clock  string        // offset of the database's clock from the application's
		event  time.Duration // offset of the event's time
		err    error
		action warifu.ActionKind
	}{
		{"1 day", 0, warifu.ErrUnavailable, warifu.ActionNack},
		{"-10 minutes", 0, warifu.ErrUnavailable, warifu.ActionNack},
		{"-1 day", -day, warifu.ErrUnavailable, warifu.ActionNack},
		{"1 day", -day, warifu.ErrTooOld, warifu.ActionDeadLetter},
		{"-1 day", day, warifu.ErrInvalid, warifu.ActionDeadLetter},
		{"1 day", day, nil, warifu.ActionAck},
	} {
		s.wantStockAndRecords(t, "item", 100, 0)
		s.withClockOffset(t, c.clock, func(tx testTx) {
			e := event("E1", 0)
			e.Time = time.Now().Add(c.event)
			r, err := s.newInbox(t, nil).Apply(t.Context(), tx.Tx, e, succeed)
			if !errors.Is(err, c.err) || inbox.Disposition(r, err).Kind != c.action {
				t.Errorf("got %v and action %s, want %+v", err, inbox.Disposition(r, err).Kind, c)
			}
		})
	}
}
