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

// shifted commits a transaction in which PostgreSQL's now() is off by an interval.
func (s *shop) shifted(t *testing.T, interval string, do func(tx begun)) {
	t.Helper()
	s.script(t, "CREATE OR REPLACE FUNCTION now() RETURNS TIMESTAMPTZ LANGUAGE sql RETURN pg_catalog.now() + INTERVAL '"+interval+"'")
	tx := s.tx(t)
	if _, err := tx.Exec(t.Context(), "SELECT set_config('search_path', current_schema() || ',pg_catalog', true)"); err != nil {
		t.Fatal(err)
	}
	do(tx)
	_ = tx.commit(t.Context()) // fails after a refusal
}

func succeed(context.Context) (warifu.Completion, error) { return warifu.Completion{}, nil }

func TestWrongDatabaseClockKeepsLiveRecords(t *testing.T) {
	t.Parallel()
	s := newShop(t, "pgx")
	in := s.inbox(t, nil)
	for _, c := range []struct{ written, swept string }{{"0", "1 day"}, {"-1 day", "0"}, {"0", "400 years"}} {
		s.script(t, "DELETE FROM warifu_inbox")
		s.shifted(t, c.written, func(tx begun) { _, _ = in.Apply(t.Context(), tx.Tx, event("E1", 0), succeed) })
		s.shifted(t, c.swept, func(tx begun) {
			if n, err := in.Sweep(t.Context(), tx.Tx, 10); n != 0 || err != nil {
				t.Errorf("%+v: swept %d, %v", c, n, err)
			}
		})
		s.want(t, "item", 100, 1)
	}
	s.age(t)
	s.shifted(t, "1 day", func(tx begun) { _, _ = in.Sweep(t.Context(), tx.Tx, 10) })
	s.want(t, "item", 100, 0)
}

func TestEventTimeWithWrongDatabaseClock(t *testing.T) {
	t.Parallel()
	s := newShop(t, "pgx")
	for _, c := range []struct {
		clock  string
		event  time.Duration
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
		s.want(t, "item", 100, 0)
		s.shifted(t, c.clock, func(tx begun) {
			e := event("E1", 0)
			e.Time = time.Now().Add(c.event)
			r, err := s.inbox(t, nil).Apply(t.Context(), tx.Tx, e, succeed)
			if !errors.Is(err, c.err) || inbox.Disposition(r, err).Kind != c.action {
				t.Errorf("%+v: %v", c, err)
			}
		})
	}
}
