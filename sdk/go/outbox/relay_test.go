package outbox

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

var errBroken = errors.New("broken")

// A message that is refused is tried again later, and its key waits; others go on.
func TestRefused(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		w.write(t, Event{ID: "a1", Key: "a"}, Event{ID: "a2", Key: "a"}, Event{ID: "b1", Key: "b"})
		var s sink
		s.fail("a1", errBroken)
		r := w.relay(t, &s)
		drain(t, r)
		s.want(t, "b1")
		s.fail("a1", nil)
		w.advance(t, 499*time.Millisecond)
		drain(t, r)
		s.want(t, "b1")
		w.advance(t, 501*time.Millisecond)
		drain(t, r)
		s.want(t, "b1", "a1", "a2")
		if s.mu.got[1].Attempt != 2 || s.mu.got[2].Attempt != 1 {
			t.Error(s.mu.got)
		}
		if got := r.Stats(); got != (Stats{Sent: 3, Refused: 1}) {
			t.Errorf("%+v", got)
		}
	})
}

// What is parked is listed, and requeued or skipped; its key waits or goes on.
func TestParked(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		parking Parking
		free    func(*Outbox, *world) error
		before  []string
		after   []string
	}{
		{"waits, requeued", KeyWaits, requeue, nil, []string{"p", "q"}},
		{"waits, skipped", KeyWaits, skip, nil, []string{"q"}},
		{"goes on, requeued", KeyGoesOn, requeue, []string{"q"}, []string{"q", "p"}},
		{"goes on, skipped", KeyGoesOn, skip, []string{"q"}, []string{"q"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			backends(t, func(t *testing.T, w *world) {
				t.Helper()
				parkAndFree(t, w, c.parking, c.free, c.before, c.after)
			})
		})
	}
}

func requeue(o *Outbox, w *world) error { return o.Requeue(context.Background(), w.pool, "p") }
func skip(o *Outbox, w *world) error    { return o.Skip(context.Background(), w.pool, "p") }

func parkAndFree(t *testing.T, w *world, parking Parking, free func(*Outbox, *world) error, before, after []string) {
	t.Helper()
	w.write(t, Event{ID: "p", Key: "k", Topic: "to"}, Event{ID: "q", Key: "k"})
	var s sink
	s.fail("p", errBroken)
	r := w.relay(t, &s, func(c *RelayConfig) { c.AttemptsMax, c.Parking = 3, parking })
	for range 4 {
		drain(t, r)
		w.advance(t, time.Minute)
	}
	s.want(t, before...)
	if got := r.Stats(); got.Refused != 2 || got.Parked != 1 {
		t.Errorf("%+v", got)
	}
	list, err := w.box.Parked(t.Context(), w.pool, "", 10)
	want := ParkedEvent{ID: "p", Key: "k", Topic: "to", Attempts: 3, Error: "broken", Time: fromMicros(1_000_000), ParkedAt: fromMicros(121_000_000)}
	if err != nil || len(list) != 1 || list[0] != want {
		t.Errorf("%+v, %v", list, err)
	}
	if more, err := w.box.Parked(t.Context(), w.pool, "p", 10); err != nil || len(more) != 0 {
		t.Errorf("%+v, %v", more, err)
	}
	backlog, err := w.box.Backlog(t.Context(), w.pool)
	if wantN := int64(1 - len(before)); err != nil || backlog.Parked != 1 || backlog.Waiting != wantN || backlog.ParkedFor != 4*time.Minute {
		t.Errorf("%+v, %v", backlog, err)
	}
	s.fail("p", nil)
	mustNil(t, free(w.box, w))
	if err := free(w.box, w); !errors.Is(err, ErrNotParked) {
		t.Error(err)
	}
	drain(t, r)
	s.want(t, after...)
}

// While the broker is away nothing counts as an attempt.
func TestUnavailable(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		w.write(t, Event{ID: "a", Key: "k"}, Event{ID: "b", Key: "k"})
		var s sink
		s.fail("a", fmt.Errorf("dial: %w", ErrUnavailable))
		r := w.relay(t, &s, func(c *RelayConfig) { c.AttemptsMax = 1 })
		for range 3 {
			if _, err := r.round(t.Context()); !errors.Is(err, ErrUnavailable) {
				t.Fatal(err)
			}
			clear(r.topics.mu.failed)
		}
		s.fail("a", nil)
		drain(t, r)
		s.want(t, "a", "b")
		if s.mu.got[0].Attempt != 1 || r.Stats() != (Stats{Sent: 2}) {
			t.Errorf("%+v, %+v", s.mu.got, r.Stats())
		}
	})
}

// Poison is parked at its first attempt.
func TestPoison(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		w.write(t, Event{ID: "a"}, Event{ID: "b"})
		var s sink
		s.fail("a", ErrPoison)
		drain(t, w.relay(t, &s))
		if list, err := w.box.Parked(t.Context(), w.pool, "", 10); err != nil || len(list) != 1 || list[0].Attempts != 1 {
			t.Errorf("%+v, %v", list, err)
		}
		s.want(t, "b")
	})
}

// While one relay works on a slot, no other gets it; and when its lease lapses,
// it can no longer say what became of the events.
func TestLease(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		w.write(t, Event{ID: "a", Key: "k"})
		other := w.relay(t, &sink{})
		token := uuid.NewString()
		paused := w.relay(t, PublisherFunc(func(ctx context.Context, _ []Message) []error {
			if leased, err := other.lease(ctx, token); err != nil || len(leased) != 0 {
				t.Errorf("leased %v as well, %v", leased, err)
			}
			w.advance(t, time.Minute)
			if leased, err := other.lease(ctx, token); err != nil || len(leased) != 1 {
				t.Errorf("leased %v after the lease, %v", leased, err)
			}
			return nil
		}))
		_, err := paused.round(t.Context())
		mustNil(t, err)
		if got := paused.Stats(); got != (Stats{Lost: 1}) {
			t.Errorf("%+v", got)
		}
		if b, err := w.box.Backlog(t.Context(), w.pool); err != nil || b.Waiting != 1 {
			t.Errorf("%+v, %v", b, err)
		}
		mustNil(t, other.recordResults(t.Context(), token, nil, []publishResult{{ID: "a", State: stateSent}}))
		if got := other.Stats(); got != (Stats{Sent: 1}) {
			t.Errorf("%+v", got)
		}
	})
}

// A lease that nobody else took is over all the same.
func TestLapsed(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		w.write(t, Event{ID: "a"})
		r := w.relay(t, PublisherFunc(func(context.Context, []Message) []error {
			w.advance(t, time.Minute)
			return nil
		}))
		_, err := r.round(t.Context())
		mustNil(t, err)
		if got := r.Stats(); got != (Stats{Lost: 1}) {
			t.Errorf("%+v", got)
		}
	})
}

// A publisher gets one message of a key at a time, and none beyond what the
// lease covers.
func TestWavesWithinLease(t *testing.T) {
	t.Parallel()
	w := openSQLite(t)
	w.write(t, Event{ID: "a", Key: "k"}, Event{ID: "b", Key: "k"}, Event{ID: "c", Key: "k"})
	calls := 0
	r := w.relay(t, PublisherFunc(func(_ context.Context, got []Message) []error {
		if calls++; len(got) != 1 {
			t.Error(got)
		}
		return nil
	}))
	batch, err := r.readSlot(t.Context(), (&Event{Key: "k"}).slot(), 10, batchBytesMax)
	mustNil(t, err)
	for _, c := range []struct {
		left  time.Duration
		calls int
	}{{0, 0}, {r.cfg.PublishTimeout - time.Second, 0}, {time.Hour, 3}} {
		calls = 0
		marks, err := r.publishBatch(t.Context(), batch, time.Now().Add(c.left))
		if err != nil || calls != c.calls || len(marks) != c.calls {
			t.Errorf("%v left: %d calls, %v, %v", c.left, calls, marks, err)
		}
	}
}

// A batch is bounded by its events and by their bytes, and every slot gets a share.
func TestBounds(t *testing.T) {
	t.Parallel()
	w := openSQLite(t)
	var many []Event
	for i := range 40 {
		many = append(many, Event{ID: fmt.Sprint(i), Key: "full"})
	}
	w.write(t, many...)
	w.write(t, Event{ID: "alone", Key: "another"})
	var s sink
	r := w.relay(t, &s, func(c *RelayConfig) { c.Batch = 10 })
	_, err := r.round(t.Context())
	mustNil(t, err)
	if got := s.ids(); len(got) != 6 || indexOf(got, "alone") < 0 {
		t.Error(got)
	}
	batch := func() int {
		all, err := r.readSlot(t.Context(), (&Event{Key: "big"}).slot(), 10, 5)
		mustNil(t, err)
		return len(all)
	}
	for range 4 {
		w.write(t, Event{Key: "big", Body: []byte("123")})
	}
	if got := batch(); got != 2 {
		t.Error(got)
	}
}

// Sent and skipped events stay for the retention, others for ever; one relay sweeps.
func TestSweep(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		w.write(t, Event{ID: "sent", Key: "s"}, Event{ID: "parked", Key: "p"}, Event{ID: "skipped", Key: "k"}, Event{ID: "keyless"})
		var s sink
		s.fail("parked", ErrPoison)
		s.fail("skipped", ErrPoison)
		r := w.relay(t, &s)
		drain(t, r)
		mustNil(t, w.box.Skip(t.Context(), w.pool, "skipped"))
		w.advance(t, 24*time.Hour-time.Second)
		mustNil(t, r.sweepOnce(t.Context()))
		if got := r.Stats().Swept; got != 0 {
			t.Errorf("%d swept early", got)
		}
		w.advance(t, time.Second)
		mustNil(t, r.sweepOnce(t.Context()))
		if got := r.Stats().Swept; got != 0 {
			t.Errorf("%d swept twice within the interval", got)
		}
		w.advance(t, time.Minute)
		mustNil(t, r.sweepOnce(t.Context()))
		if got := r.Stats().Swept; got != 3+2 {
			t.Errorf("%d swept, want 3 events and 2 keys", got)
		}
		var keys int
		mustNil(t, w.pool.QueryRow(t.Context(), "SELECT count(*) FROM box_keys").Scan(&keys))
		if list, err := w.box.Parked(t.Context(), w.pool, "", 10); err != nil || len(list) != 1 || keys != 1 {
			t.Errorf("%v, %d keys, %v", list, keys, err)
		}
	})
}

// A key that a writer holds is left alone, and the sweep does not wait for it.
func TestSweepBesideWriter(t *testing.T) {
	t.Parallel()
	w := openPgx(t)
	var s sink
	r := w.relay(t, &s)
	w.write(t, Event{ID: "old", Key: "k"})
	drain(t, r)
	w.advance(t, 48*time.Hour)
	tx, commit, _ := w.begin(t)
	_, err := w.box.Write(t.Context(), tx, Event{ID: "new", Key: "k"})
	mustNil(t, err)
	if n, err := w.box.Sweep(t.Context(), w.pool, time.Hour, 10); err != nil || n != 1 {
		t.Errorf("%d, %v", n, err)
	}
	commit()
	drain(t, r)
	s.want(t, "old", "new")
}

// Run publishes when woken, and notes what was under way when it ends.
func TestRun(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		published, finish := make(chan Message), make(chan bool)
		r := w.relay(t, PublisherFunc(func(_ context.Context, got []Message) []error {
			published <- got[0]
			<-finish
			return nil
		}), func(c *RelayConfig) { c.Poll = 30 * time.Second })
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- r.Run(ctx) }()
		w.write(t, Event{ID: "a"})
		r.Wake()
		if m := <-published; m.ID != "a" {
			t.Error(m)
		}
		cancel()
		finish <- true
		mustNil(t, <-done)
		if got := r.Stats(); got != (Stats{Sent: 1}) {
			t.Errorf("%+v", got)
		}
	})
}

// A message that was given up because the relay ends has not been tried.
func TestRunEnds(t *testing.T) {
	t.Parallel()
	w := openSQLite(t)
	w.write(t, Event{ID: "a"})
	ctx, cancel := context.WithCancel(t.Context())
	r := w.relay(t, PublisherFunc(func(ctx context.Context, _ []Message) []error {
		cancel()
		<-ctx.Done()
		return []error{ctx.Err()}
	}))
	mustNil(t, r.Run(ctx))
	if got := r.Stats(); got != (Stats{}) {
		t.Errorf("%+v", got)
	}
	if leased, err := r.lease(t.Context(), "next"); err != nil || len(leased) != 1 {
		t.Errorf("the slot was not given back: %v, %v", leased, err)
	}
}

// A database that fails ends a batch, not the relay.
func TestRunFails(t *testing.T) {
	t.Parallel()
	w := openSQLite(t)
	w.write(t, Event{ID: "a"})
	ctx, cancel := context.WithCancel(t.Context())
	db := &shaky{DB: w.db, before: []bool{true, true}}
	r := w.relay(t, PublisherFunc(func(context.Context, []Message) []error { cancel(); return nil }), func(c *RelayConfig) {
		c.DB, c.Poll = sqltx.SQLite(db), time.Millisecond
	})
	mustNil(t, r.Run(ctx))
	if got := r.Stats(); got != (Stats{Sent: 1, Failures: 2}) {
		t.Errorf("%+v", got)
	}
}
