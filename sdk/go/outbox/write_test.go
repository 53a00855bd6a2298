package outbox

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// What is committed is published, as it was written; what is rolled back is not.
func TestCommittedOnly(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		full := Event{
			ID: "e-1", Key: "k", Topic: "orders", Body: []byte{0, 1, 255}, ContentType: "application/x",
			Headers: map[string]string{"a": "ü", "b": "\x00"}, Time: time.UnixMicro(1_700_000_000_123_456).UTC(),
		}
		tx, _, rollback := w.begin(t)
		_, err := w.box.Write(t.Context(), tx, Event{ID: "never", Key: "k"}, full)
		mustNil(t, err)
		rollback()
		tx, commit, _ := w.begin(t)
		ids, err := w.box.Write(t.Context(), tx, full, Event{})
		mustNil(t, err)
		commit()
		var s sink
		r := w.relay(t, &s)
		drain(t, r)
		if len(s.mu.got) != 2 || ids[0] != "e-1" || len(ids[1]) != 36 {
			t.Fatalf("%v, %q", s.mu.got, ids)
		}
		for _, m := range s.mu.got {
			want := Event{ID: ids[1], Time: time.UnixMicro(1_000_000).UTC()}
			if m.Key != "" {
				want = full
			}
			if !reflect.DeepEqual(m.Event, want) || m.Attempt != 1 || m.Position < 1_000_000 {
				t.Errorf("%+v, want %+v", m, want)
			}
		}
		if got := r.Stats(); got != (Stats{Sent: 2}) {
			t.Errorf("%+v", got)
		}
	})
}

// A second event with an ID is refused, and the transaction can go on.
func TestExists(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		w.write(t, Event{ID: "a", Body: []byte("first")})
		tx, commit, _ := w.begin(t)
		if _, err := w.box.Write(t.Context(), tx, Event{ID: "a", Key: "k"}); !errors.Is(err, ErrExists) {
			t.Fatal(err)
		}
		_, err := w.box.Write(t.Context(), tx, Event{ID: "b"})
		mustNil(t, err)
		commit()
		var s sink
		drain(t, w.relay(t, &s))
		if got := s.ids(); len(got) != 2 || string(s.mu.got[0].Body)+string(s.mu.got[1].Body) != "first" {
			t.Error(got)
		}
	})
}

func TestNeedsTransaction(t *testing.T) {
	t.Parallel()
	for _, w := range []*world{openSQLite(t), openPostgres(t)} {
		conn, err := w.db.Conn(t.Context())
		mustNil(t, err)
		for _, tx := range []sqltx.Tx{w.pool, w.over(conn)} {
			if _, err := w.box.Write(t.Context(), tx, Event{}); !errors.Is(err, ErrNoTransaction) {
				t.Error(err)
			}
		}
		_, err = conn.ExecContext(t.Context(), "BEGIN")
		mustNil(t, err)
		_, err = w.box.Write(t.Context(), w.over(conn), Event{})
		mustNil(t, err)
		_, err = conn.ExecContext(t.Context(), "ROLLBACK")
		mustNil(t, err)
		mustNil(t, conn.Close())
		if _, err := w.box.Write(t.Context(), sqltx.Tx{}, Event{}); !errors.Is(err, sqltx.ErrNoDatabase) {
			t.Error(err)
		}
		tx, _, rollback := w.begin(t)
		if _, err := NewRelay(RelayConfig{Outbox: w.box, DB: tx, Publisher: &sink{}}); err == nil {
			t.Error("a relay in a transaction")
		}
		rollback()
	}
}

func TestEventBounds(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		event Event
		fault string
	}{
		{name: "empty"},
		{name: "largest", event: Event{
			ID: strings.Repeat("i", 512), Key: strings.Repeat("k", 512), Topic: strings.Repeat("t", 255),
			ContentType: strings.Repeat("c", 255), Body: make([]byte, 1<<20),
		}},
		{name: "ID", event: Event{ID: strings.Repeat("i", 513)}, fault: "ID"},
		{name: "ID not UTF-8", event: Event{ID: "\xff"}, fault: "ID"},
		{name: "key with NUL", event: Event{Key: "a\x00"}, fault: "Key"},
		{name: "topic", event: Event{Topic: strings.Repeat("t", 256)}, fault: "Topic"},
		{name: "content type", event: Event{ContentType: strings.Repeat("t", 256)}, fault: "ContentType"},
		{name: "body", event: Event{Body: make([]byte, 1<<20+1)}, fault: "1048577 bytes"},
		{name: "headers", event: Event{Headers: map[string]string{"": strings.Repeat("h", 8<<10)}}, fault: "headers"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			_, err := c.event.prepare()
			if (err != nil) != (c.fault != "") || err != nil && (!errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.fault)) {
				t.Error(err)
			}
		})
	}
}

// The largest event fits every column and index.
func TestLargest(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		var long strings.Builder
		for i := 0; long.Len() < 512; i++ { // not to be compressed
			long.WriteRune(rune('!' + i*i%90))
		}
		name := long.String()[:512]
		w.write(t, Event{ID: name, Key: name, Topic: name[:255], Body: make([]byte, 1<<20)})
		var s sink
		drain(t, w.relay(t, &s))
		s.want(t, name)
	})
}

// An event whose transaction commits after later ones were published is not
// skipped; and one of the same key cannot overtake it.
func TestLateCommit(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(testing.TB) *world{"pgx": openPgx, "postgres": openPostgres} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := open(t)
			early, commitEarly, _ := w.begin(t)
			_, err := w.box.Write(t.Context(), early, Event{ID: "early", Key: "a"}, Event{ID: "keyless"})
			mustNil(t, err)
			w.advance(t, time.Second)
			w.write(t, Event{ID: "late", Key: "b"})
			var s sink
			r := w.relay(t, &s)
			drain(t, r)
			s.want(t, "late")

			same, _, rollback := w.begin(t)
			_, err = same.Exec(t.Context(), "SET LOCAL lock_timeout = '20ms'")
			mustNil(t, err)
			_, err = w.box.Write(t.Context(), same, Event{ID: "same", Key: "a"})
			var locked interface{ SQLState() string }
			if !errors.As(err, &locked) || locked.SQLState() != "55P03" {
				t.Errorf("a later transaction of the key got a position: %v", err)
			}
			rollback()
			commitEarly()
			w.write(t, Event{ID: "same", Key: "a"})
			drain(t, r)
			if got := s.ids(); len(got) != 4 || indexOf(got, "early") > indexOf(got, "same") || indexOf(got, "keyless") < 0 {
				t.Error(got)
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

// Positions grow, also when the clock goes back, and after the key was forgotten.
func TestPositions(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		var s sink
		r := w.relay(t, &s)
		w.write(t, Event{ID: "a", Key: "k"}, Event{ID: "b", Key: "k"})
		w.advance(t, -time.Hour/2)
		w.write(t, Event{ID: "c", Key: "k"})
		w.advance(t, time.Hour)
		drain(t, r)
		w.advance(t, time.Hour)
		if n, err := w.box.Sweep(t.Context(), w.pool, time.Minute, 10); err != nil || n != 4 {
			t.Fatalf("%d swept, %v", n, err)
		}
		w.write(t, Event{ID: "d", Key: "k"})
		drain(t, r)
		s.want(t, "a", "b", "c", "d")
		for i := 1; i < len(s.mu.got); i++ {
			if s.mu.got[i].Position <= s.mu.got[i-1].Position {
				t.Errorf("%d after %d", s.mu.got[i].Position, s.mu.got[i-1].Position)
			}
		}
	})
}

func TestFor(t *testing.T) {
	t.Parallel()
	at := time.UnixMicro(5).UTC()
	m := Message{Event: Event{ID: "e", Topic: "ab", Body: []byte("c"), Time: at}}
	e := m.For("billing")
	again := m
	again.Attempt, again.Position = 9, 9
	if e.Consumer != "billing" || e.ID != "e" || !e.Time.Equal(at) || !reflect.DeepEqual(again.For("billing"), e) {
		t.Errorf("%+v", e)
	}
	for _, other := range []Event{{Topic: "a", Body: []byte("bc")}, {Topic: "ab", Body: []byte("d")}, {Topic: "ab:", Body: []byte("c")}} {
		if o := (&Message{Event: other}).For("billing"); reflect.DeepEqual(o.Digests, e.Digests) {
			t.Errorf("%+v has the same digest", other)
		}
	}
}

// The real clocks of the databases agree with this machine's, roughly.
func TestRealClock(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		box, err := New(Config{Table: "box"})
		mustNil(t, err)
		w.box = box
		before := time.Now()
		w.write(t, Event{ID: "a"})
		var s sink
		drain(t, w.relay(t, &s))
		s.want(t, "a")
		if d := s.mu.got[0].Time.Sub(before); d < -time.Minute || d > time.Minute {
			t.Errorf("%v away", d)
		}
	})
}

func TestDDLAndConfig(t *testing.T) {
	t.Parallel()
	for _, table := range []string{"1a", "A", "a.b.c", `a"`, "a;b", strings.Repeat("a", 56)} {
		_, noDDL := DDL("sqlite", table)
		_, noBox := New(Config{Table: table})
		if noDDL == nil || noBox == nil {
			t.Errorf("table %q is accepted", table)
		}
	}
	if _, err := DDL("oracle", ""); err == nil {
		t.Error("no dialect")
	}
	_, err := NewRelay(RelayConfig{Batch: 1001, PublishTimeout: time.Hour, Poll: time.Hour, DelayMin: time.Hour, Parking: 2, AttemptsMax: -1, Retention: -1, SweepEvery: -1})
	for _, fault := range []string{"Outbox", "DB", "Publisher", "Batch", "Lease", "Poll", "DelayMin", "Parking", "AttemptsMax", "Retention", "SweepEvery"} {
		if err == nil || !strings.Contains(err.Error(), fault+" ") {
			t.Errorf("nothing about %s: %v", fault, err)
		}
	}
	if _, err := DDL("sqlite", "app.box"); err == nil {
		t.Error("a schema on SQLite")
	}
	for _, dialect := range Dialects {
		text, err := DDL(dialect, "mine")
		if want := map[string]int{"cockroach": 2}[dialect]; strings.Count(text, "USING HASH") != want {
			t.Errorf("not %d hashed indexes:\n%s", want, text)
		}
		statements := map[string]int{"postgres": 10, "sqlite": 10, "cockroach": 4}[dialect]
		if err != nil || strings.Contains(text, DefaultTable) || strings.Contains(text, nowInFiles) || strings.Count(text, ";\n") != statements {
			t.Errorf("%v\n%s", err, text)
		}
	}
}

// The clock of the database jumps ahead, and back again: what is written then, or
// was being worked on, is published all the same.
func TestClockJumps(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		var s sink
		r := w.relay(t, &s)
		w.advance(t, 24*time.Hour)
		w.write(t, Event{ID: "a", Key: "k"})
		drain(t, r)
		w.write(t, Event{ID: "b", Key: "k"})
		w.advance(t, -24*time.Hour)
		w.write(t, Event{ID: "c", Key: "k"})
		drain(t, r)
		s.want(t, "a", "b", "c")
	})
}

// A table in a schema of its own works as one without.
func TestOtherSchema(t *testing.T) {
	t.Parallel()
	w := openPgx(t)
	const table = "outbox_other_schema.box"
	w.exec(t, "CREATE SCHEMA outbox_other_schema")
	ddl, err := DDL("postgres", table)
	mustNil(t, err)
	w.exec(t, ddl)
	w.exec(t, ddl)
	w.exec(t, "DROP TABLE box, box_keys, box_leases")
	w.box, err = New(Config{Table: table})
	mustNil(t, err)
	w.write(t, Event{ID: "a", Key: "k"}, Event{ID: "b", Key: "k"})
	var s sink
	r := w.relay(t, &s)
	drain(t, r)
	s.want(t, "a", "b")
	mustNil(t, r.sweepOnce(t.Context()))
	if b, err := w.box.Backlog(t.Context(), w.pool); err != nil || b != (Backlog{}) {
		t.Errorf("%+v, %v", b, err)
	}
}
