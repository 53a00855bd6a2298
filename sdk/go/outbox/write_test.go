package outbox

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

func TestOnlyCommittedEventsArePublishedUnchanged(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		full := Event{
			ID: "e-1", Key: "k", Topic: "orders", Body: []byte{0, 1, 255}, ContentType: "application/x",
			Headers: map[string]string{"a": "ü", "b": "\x00"}, Time: time.UnixMicro(1_700_000_000_123_456).UTC(),
		}
		tx, _, rollback := w.begin(t)
		_, err := w.box.Write(t.Context(), tx, Event{ID: "never", Key: "k"}, full)
		mustSucceed(t, err)
		rollback()
		tx, commit, _ := w.begin(t)
		ids, err := w.box.Write(t.Context(), tx, full, Event{})
		mustSucceed(t, err)
		commit()
		var s fakeBroker
		r := w.newRelay(t, &s)
		drain(t, r)
		if len(s.mu.got) != 2 || ids[0] != "e-1" || len(ids[1]) != 36 {
			t.Fatalf("published %v with IDs %q, want 2 events: e-1 and a generated UUID", s.mu.got, ids)
		}
		for _, m := range s.mu.got {
			want := Event{ID: ids[1], Time: time.UnixMicro(1_000_000).UTC()} // the test clock starts at 1 s
			if m.Key != "" {
				want = full
			}
			if !reflect.DeepEqual(m.Event, want) || m.Attempt != 1 || m.Position < 1_000_000 {
				t.Errorf("published %+v, want %+v on attempt 1, with a position no lower than the clock", m, want)
			}
		}
		if got := r.Stats(); got != (Stats{Sent: 2}) {
			t.Errorf("stats = %+v, want 2 sent", got)
		}
	})
}

func TestDuplicateIDIsRejectedWithoutAbortingTheTransaction(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.write(t, Event{ID: "a", Body: []byte("first")})
		tx, commit, _ := w.begin(t)
		if _, err := w.box.Write(t.Context(), tx, Event{ID: "a", Key: "k"}); !errors.Is(err, ErrExists) {
			t.Fatalf("Write = %v, want ErrExists", err)
		}
		_, err := w.box.Write(t.Context(), tx, Event{ID: "b"})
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
			if _, err := w.box.Write(t.Context(), tx, Event{}); !errors.Is(err, ErrNoTransaction) {
				t.Errorf("Write outside a transaction = %v, want ErrNoTransaction", err)
			}
		}
		_, err = conn.ExecContext(t.Context(), "BEGIN")
		mustSucceed(t, err)
		_, err = w.box.Write(t.Context(), w.wrap(conn), Event{})
		mustSucceed(t, err)
		_, err = conn.ExecContext(t.Context(), "ROLLBACK")
		mustSucceed(t, err)
		mustSucceed(t, conn.Close())
		if _, err := w.box.Write(t.Context(), sqltx.Tx{}, Event{}); !errors.Is(err, sqltx.ErrNoDatabase) {
			t.Errorf("Write with a zero Tx = %v, want ErrNoDatabase", err)
		}
		tx, _, rollback := w.begin(t)
		if _, err := NewRelay(RelayConfig{Outbox: w.box, DB: tx, Publisher: &fakeBroker{}}); err == nil {
			t.Error("NewRelay accepted a transaction as its database")
		}
		rollback()
	}
}

func TestEventFieldsAreValidatedAtTheirLimits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		event   Event
		wantErr string
	}{
		{name: "empty"},
		{name: "largest", event: Event{
			ID: strings.Repeat("i", 512), Key: strings.Repeat("k", 512), Topic: strings.Repeat("t", 255),
			ContentType: strings.Repeat("c", 255), Body: make([]byte, 1<<20),
		}},
		{name: "ID", event: Event{ID: strings.Repeat("i", 513)}, wantErr: "ID"},
		{name: "ID not UTF-8", event: Event{ID: "\xff"}, wantErr: "ID"},
		{name: "key with NUL", event: Event{Key: "a\x00"}, wantErr: "Key"},
		{name: "topic", event: Event{Topic: strings.Repeat("t", 256)}, wantErr: "Topic"},
		{name: "content type", event: Event{ContentType: strings.Repeat("t", 256)}, wantErr: "ContentType"},
		{name: "body", event: Event{Body: make([]byte, 1<<20+1)}, wantErr: "1048577 bytes"},
		{name: "headers", event: Event{Headers: map[string]string{"": strings.Repeat("h", 8<<10)}}, wantErr: "headers"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			_, err := c.event.prepare()
			if (err != nil) != (c.wantErr != "") || err != nil && (!errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.wantErr)) {
				t.Errorf("prepare() = %v, want error %q", err, c.wantErr)
			}
		})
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
		w.write(t, Event{ID: name, Key: name, Topic: name[:255], Body: make([]byte, 1<<20)})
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
			_, err := w.box.Write(t.Context(), early, Event{ID: "early", Key: "a"}, Event{ID: "keyless"})
			mustSucceed(t, err)
			w.advance(t, time.Second)
			w.write(t, Event{ID: "late", Key: "b"})
			var s fakeBroker
			r := w.newRelay(t, &s)
			drain(t, r)
			s.wantPublished(t, "late")

			same, _, rollback := w.begin(t)
			_, err = same.Exec(t.Context(), "SET LOCAL lock_timeout = '20ms'")
			mustSucceed(t, err)
			_, err = w.box.Write(t.Context(), same, Event{ID: "same", Key: "a"})
			var locked interface{ SQLState() string }
			if !errors.As(err, &locked) || locked.SQLState() != "55P03" {
				t.Errorf("second write of the locked key = %v, want a lock timeout", err)
			}
			rollback()
			commitEarly()
			w.write(t, Event{ID: "same", Key: "a"})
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
		w.write(t, Event{ID: "a", Key: "k"}, Event{ID: "b", Key: "k"})
		w.advance(t, -time.Hour/2)
		w.write(t, Event{ID: "c", Key: "k"})
		w.advance(t, time.Hour)
		drain(t, r)
		w.advance(t, time.Hour)
		if n, err := w.box.Sweep(t.Context(), w.pool, time.Minute, 10); err != nil || n != 4 {
			t.Fatalf("swept %d, %v, want 3 events and their key", n, err)
		}
		w.write(t, Event{ID: "d", Key: "k"})
		drain(t, r)
		s.wantPublished(t, "a", "b", "c", "d")
		for i := 1; i < len(s.mu.got); i++ {
			if s.mu.got[i].Position <= s.mu.got[i-1].Position {
				t.Errorf("position %d follows %d, want it higher", s.mu.got[i].Position, s.mu.got[i-1].Position)
			}
		}
	})
}

// The digest covers topic and body, and ignores attempt and position.
func TestMessageForGivesAStableEventWithAContentDigest(t *testing.T) {
	t.Parallel()
	at := time.UnixMicro(5).UTC()
	m := Message{Event: Event{ID: "e", Topic: "ab", Body: []byte("c"), Time: at}}
	e := m.For("billing")
	again := m
	again.Attempt, again.Position = 9, 9
	if e.Consumer != "billing" || e.ID != "e" || !e.Time.Equal(at) || !reflect.DeepEqual(again.For("billing"), e) {
		t.Errorf("For() = %+v, want the consumer, ID and time, equal on every attempt", e)
	}
	for _, other := range []Event{{Topic: "a", Body: []byte("bc")}, {Topic: "ab", Body: []byte("d")}, {Topic: "ab:", Body: []byte("c")}} {
		if o := (&Message{Event: other}).For("billing"); reflect.DeepEqual(o.Digests, e.Digests) {
			t.Errorf("%+v has the same digest", other)
		}
	}
}

func TestEventTimeComesFromTheDatabaseClock(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		box, err := New(Config{Table: "box"})
		mustSucceed(t, err)
		w.box = box
		before := time.Now()
		w.write(t, Event{ID: "a"})
		var s fakeBroker
		drain(t, w.newRelay(t, &s))
		s.wantPublished(t, "a")
		if d := s.mu.got[0].Time.Sub(before); d < -time.Minute || d > time.Minute {
			t.Errorf("the event's time is off by %v, want at most 1m", d)
		}
	})
}

func TestInvalidConfigIsRejectedAndDDLFitsEachDialect(t *testing.T) {
	t.Parallel()
	for _, table := range []string{"1a", "A", "a.b.c", `a"`, "a;b", strings.Repeat("a", 56)} {
		_, noDDL := DDL("sqlite", table)
		_, noBox := New(Config{Table: table})
		if noDDL == nil || noBox == nil {
			t.Errorf("table %q is accepted", table)
		}
	}
	if _, err := DDL("oracle", ""); err == nil {
		t.Error("DDL accepted an unknown dialect")
	}
	_, err := NewRelay(RelayConfig{Batch: 1001, PublishTimeout: time.Hour, Poll: time.Hour, DelayMin: time.Hour, Parking: 2, AttemptsMax: -1, Retention: -1, SweepEvery: -1})
	for _, field := range []string{"Outbox", "DB", "Publisher", "Batch", "Lease", "Poll", "DelayMin", "Parking", "AttemptsMax", "Retention", "SweepEvery"} {
		if err == nil || !strings.Contains(err.Error(), field+" ") {
			t.Errorf("NewRelay's error does not mention %s: %v", field, err)
		}
	}
	if _, err := DDL("sqlite", "app.box"); err == nil {
		t.Error("DDL accepted a schema name on SQLite")
	}
	for _, dialect := range Dialects {
		text, err := DDL(dialect, "mine")
		if want := map[string]int{"cockroach": 2}[dialect]; strings.Count(text, "USING HASH") != want {
			t.Errorf("want %d hashed indexes in:\n%s", want, text)
		}
		statements := map[string]int{"postgres": 10, "sqlite": 10, "cockroach": 4}[dialect]
		if err != nil || strings.Contains(text, DefaultTable) || strings.Contains(text, nowInFiles) || strings.Count(text, ";\n") != statements {
			t.Errorf("DDL: %v, want %d statements without placeholders in:\n%s", err, statements, text)
		}
	}
}

func TestEventsArePublishedInOrderAfterTheClockJumpsBack(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		var s fakeBroker
		r := w.newRelay(t, &s)
		w.advance(t, 24*time.Hour)
		w.write(t, Event{ID: "a", Key: "k"})
		drain(t, r)
		w.write(t, Event{ID: "b", Key: "k"})
		w.advance(t, -24*time.Hour)
		w.write(t, Event{ID: "c", Key: "k"})
		drain(t, r)
		s.wantPublished(t, "a", "b", "c")
	})
}

func TestTableInAnotherSchemaWorks(t *testing.T) {
	t.Parallel()
	w := openPgx(t)
	const table = "outbox_other_schema.box"
	w.exec(t, "CREATE SCHEMA outbox_other_schema")
	ddl, err := DDL("postgres", table)
	mustSucceed(t, err)
	w.exec(t, ddl)
	w.exec(t, ddl)
	w.exec(t, "DROP TABLE box, box_keys, box_leases")
	w.box, err = New(Config{Table: table})
	mustSucceed(t, err)
	w.write(t, Event{ID: "a", Key: "k"}, Event{ID: "b", Key: "k"})
	var s fakeBroker
	r := w.newRelay(t, &s)
	drain(t, r)
	s.wantPublished(t, "a", "b")
	mustSucceed(t, r.sweepOnce(t.Context()))
	if b, err := w.box.Backlog(t.Context(), w.pool); err != nil || b != (Backlog{}) {
		t.Errorf("backlog = %+v, %v, want empty", b, err)
	}
}
