package outbox_test

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

func TestOnlyCommittedEventsArePublishedUnchanged(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		full := outbox.Event{
			ID: "e-1", Key: "k", Topic: "orders", Body: []byte{0, 1, 255}, ContentType: "application/x",
			Headers: map[string]string{"a": "ü", "b": "\x00"}, Time: time.UnixMicro(1_700_000_000_123_456).UTC(),
		}
		tx, _, rollback := w.begin(t)
		_, err := w.box.Write(t.Context(), tx, outbox.Event{ID: "never", Key: "k"}, full)
		mustSucceed(t, err)
		rollback()
		tx, commit, _ := w.begin(t)
		ids, err := w.box.Write(t.Context(), tx, full, outbox.Event{})
		mustSucceed(t, err)
		commit()
		var s fakeBroker
		r := w.newRelay(t, &s)
		drain(t, r)
		if len(s.mu.got) != 2 || ids[0] != "e-1" || len(ids[1]) != 36 {
			t.Fatalf("published %v with IDs %q, want 2 events: e-1 and a generated UUID", s.mu.got, ids)
		}
		for _, m := range s.mu.got {
			want := outbox.Event{ID: ids[1], Time: time.UnixMicro(1_000_000).UTC()} // the test clock starts at 1 s
			if m.Key != "" {
				want = full
			}
			if !reflect.DeepEqual(m.Event, want) || m.Attempt != 1 || m.Position < 1_000_000 {
				t.Errorf("published %+v, want %+v on attempt 1, with a position no lower than the clock", m, want)
			}
		}
		if got := r.Stats(); got != (outbox.Stats{Sent: 2}) {
			t.Errorf("stats = %+v, want 2 sent", got)
		}
	})
}

func TestDuplicateIDIsRejectedWithoutAbortingTheTransaction(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.write(t, outbox.Event{ID: "a", Body: []byte("first")})
		tx, commit, _ := w.begin(t)
		if _, err := w.box.Write(t.Context(), tx, outbox.Event{ID: "a", Key: "k"}); !errors.Is(err, outbox.ErrExists) {
			t.Fatalf("Write = %v, want ErrExists", err)
		}
		_, err := w.box.Write(t.Context(), tx, outbox.Event{ID: "b"})
		mustSucceed(t, err)
		commit()
		var s fakeBroker
		drain(t, w.newRelay(t, &s))
		if got := s.ids(); len(got) != 2 || string(s.mu.got[0].Body)+string(s.mu.got[1].Body) != "first" {
			t.Errorf("published %v, want the first a and b", got)
		}
	})
}

func TestWriteRequiresATransactionAndRelayRejectsOne(t *testing.T) {
	t.Parallel()
	for _, w := range []*testOutbox{openSQLite(t), openPostgres(t)} {
		conn, err := w.db.Conn(t.Context())
		mustSucceed(t, err)
		for _, tx := range []sqltx.Tx{w.pool, w.wrap(conn)} {
			if _, err := w.box.Write(t.Context(), tx, outbox.Event{}); !errors.Is(err, outbox.ErrNoTransaction) {
				t.Errorf("Write outside a transaction = %v, want ErrNoTransaction", err)
			}
		}
		_, err = conn.ExecContext(t.Context(), "BEGIN")
		mustSucceed(t, err)
		_, err = w.box.Write(t.Context(), w.wrap(conn), outbox.Event{})
		mustSucceed(t, err)
		_, err = conn.ExecContext(t.Context(), "ROLLBACK")
		mustSucceed(t, err)
		mustSucceed(t, conn.Close())
		if _, err := w.box.Write(t.Context(), sqltx.Tx{}, outbox.Event{}); !errors.Is(err, sqltx.ErrNoDatabase) {
			t.Errorf("Write with a zero Tx = %v, want ErrNoDatabase", err)
		}
		tx, _, rollback := w.begin(t)
		if _, err := outbox.NewRelay(outbox.RelayConfig{Outbox: w.box, DB: tx, Publisher: &fakeBroker{}}); err == nil {
			t.Error("NewRelay accepted a transaction as its database")
		}
		rollback()
	}
}

func TestLargestEventFitsEveryColumnAndIndex(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		var long strings.Builder
		for i := 0; long.Len() < 512; i++ { // incompressible
			long.WriteRune(rune('!' + i*i%90))
		}
		name := long.String()[:512]
		w.write(t, outbox.Event{ID: name, Key: name, Topic: name[:255], Body: make([]byte, 1<<20)})
		var s fakeBroker
		drain(t, w.newRelay(t, &s))
		s.wantPublished(t, name)
	})
}

// A later event of the same key must wait for the open transaction.
func TestLateCommitIsNeitherSkippedNorOvertaken(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(testing.TB) *testOutbox{"pgx": openPgx, "postgres": openPostgres} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := open(t)
			early, commitEarly, _ := w.begin(t)
			_, err := w.box.Write(t.Context(), early, outbox.Event{ID: "early", Key: "a"}, outbox.Event{ID: "keyless"})
			mustSucceed(t, err)
			w.advance(t, time.Second)
			w.write(t, outbox.Event{ID: "late", Key: "b"})
			var s fakeBroker
			r := w.newRelay(t, &s)
			drain(t, r)
			s.wantPublished(t, "late")

			same, _, rollback := w.begin(t)
			_, err = same.Exec(t.Context(), "SET LOCAL lock_timeout = '20ms'")
			mustSucceed(t, err)
			_, err = w.box.Write(t.Context(), same, outbox.Event{ID: "same", Key: "a"})
			var locked interface{ SQLState() string }
			if !errors.As(err, &locked) || locked.SQLState() != "55P03" {
				t.Errorf("second write of the locked key = %v, want a lock timeout", err)
			}
			rollback()
			commitEarly()
			w.write(t, outbox.Event{ID: "same", Key: "a"})
			drain(t, r)
			if got := s.ids(); len(got) != 4 || indexOf(got, "early") > indexOf(got, "same") || indexOf(got, "keyless") < 0 {
				t.Errorf("published %v, want all 4 events, with early before same", got)
			}
		})
	}
}

func indexOf(all []string, one string) int {
	for i, s := range all {
		if s == one {
			return i
		}
	}
	return -1
}

func TestPositionsIncreaseAcrossClockJumpsAndSweeps(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		var s fakeBroker
		r := w.newRelay(t, &s)
		w.write(t, outbox.Event{ID: "a", Key: "k"}, outbox.Event{ID: "b", Key: "k"})
		w.advance(t, -time.Hour/2)
		w.write(t, outbox.Event{ID: "c", Key: "k"})
		w.advance(t, time.Hour)
		drain(t, r)
		w.advance(t, time.Hour)
		if n, err := w.box.Sweep(t.Context(), w.pool, time.Minute, 10); err != nil || n != 4 {
			t.Fatalf("swept %d, %v, want 3 events and their key", n, err)
		}
		w.write(t, outbox.Event{ID: "d", Key: "k"})
		drain(t, r)
		s.wantPublished(t, "a", "b", "c", "d")
		for i := 1; i < len(s.mu.got); i++ {
			if s.mu.got[i].Position <= s.mu.got[i-1].Position {
				t.Errorf("position %d follows %d, want it higher", s.mu.got[i].Position, s.mu.got[i-1].Position)
			}
		}
	})
}

func TestEventTimeComesFromTheDatabaseClock(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		box, err := outbox.New(outbox.Config{Table: "box"})
		mustSucceed(t, err)
		w.box = box
		before := time.Now()
		w.write(t, outbox.Event{ID: "a"})
		var s fakeBroker
		drain(t, w.newRelay(t, &s))
		s.wantPublished(t, "a")
		if d := s.mu.got[0].Time.Sub(before); d < -time.Minute || d > time.Minute {
			t.Errorf("the event's time is off by %v, want at most 1m", d)
		}
	})
}

func TestEventsArePublishedInOrderAfterTheClockJumpsBack(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		var s fakeBroker
		r := w.newRelay(t, &s)
		w.advance(t, 24*time.Hour)
		w.write(t, outbox.Event{ID: "a", Key: "k"})
		drain(t, r)
		w.write(t, outbox.Event{ID: "b", Key: "k"})
		w.advance(t, -24*time.Hour)
		w.write(t, outbox.Event{ID: "c", Key: "k"})
		drain(t, r)
		s.wantPublished(t, "a", "b", "c")
	})
}

func TestTableInAnotherSchemaWorks(t *testing.T) {
	t.Parallel()
	w := openPgx(t)
	const table = "outbox_other_schema.box"
	w.exec(t, "CREATE SCHEMA outbox_other_schema")
	ddl, err := outbox.DDL("postgres", table)
	mustSucceed(t, err)
	w.exec(t, ddl)
	w.exec(t, ddl)
	w.exec(t, "DROP TABLE box, box_keys, box_leases")
	w.box, err = outbox.New(outbox.Config{Table: table})
	mustSucceed(t, err)
	w.write(t, outbox.Event{ID: "a", Key: "k"}, outbox.Event{ID: "b", Key: "k"})
	var s fakeBroker
	r := w.newRelay(t, &s)
	drain(t, r)
	s.wantPublished(t, "a", "b")
	mustSucceed(t, outbox.SweepOnce(r, t.Context()))
	if b, err := w.box.Backlog(t.Context(), w.pool); err != nil || b != (outbox.Backlog{}) {
		t.Errorf("backlog = %+v, %v, want empty", b, err)
	}
}
