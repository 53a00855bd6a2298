package outbox_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"
	"uuid"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

var errBroken = errors.New("broken")

// The first retry is due after 500-1000 ms.
func TestRejectedMessageIsRetriedAndBlocksOnlyItsKey(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.write(t, outbox.Event{ID: "a1", Key: "a"}, outbox.Event{ID: "a2", Key: "a"}, outbox.Event{ID: "b1", Key: "b"})
		var s fakeBroker
		s.fail("a1", errBroken)
		r := w.newRelay(t, &s)
		drain(t, r)
		s.wantPublished(t, "b1")
		s.fail("a1", nil)
		w.advance(t, 499*time.Millisecond)
		drain(t, r)
		s.wantPublished(t, "b1")
		w.advance(t, 501*time.Millisecond)
		drain(t, r)
		s.wantPublished(t, "b1", "a1", "a2")
		if s.mu.got[1].Attempt != 2 || s.mu.got[2].Attempt != 1 {
			t.Errorf("published %+v, want a1 on attempt 2 and a2 on attempt 1", s.mu.got)
		}
		if got := r.Stats(); got != (outbox.Stats{Sent: 3, Refused: 1}) {
			t.Errorf("stats = %+v, want 3 sent and 1 refused", got)
		}
	})
}

// Event p is parked (set aside after its last failed attempt), and q follows it with the
// same key. Each row lists what is published before and after p is requeued or skipped.
func TestParkedEventCanBeListedRequeuedOrSkipped(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		parking outbox.Parking
		unpark  func(*outbox.Outbox, *testOutbox) error
		before  []string
		after   []string
	}{
		{"key waits, requeued", outbox.KeyWaits, requeue, nil, []string{"p", "q"}},
		{"key waits, skipped", outbox.KeyWaits, skip, nil, []string{"q"}},
		{"key continues, requeued", outbox.KeyGoesOn, requeue, []string{"q"}, []string{"q", "p"}},
		{"key continues, skipped", outbox.KeyGoesOn, skip, []string{"q"}, []string{"q"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			forEachBackend(t, func(t *testing.T, w *testOutbox) {
				t.Helper()
				parkAndUnpark(t, w, c.parking, c.unpark, c.before, c.after)
			})
		})
	}
}

func requeue(o *outbox.Outbox, w *testOutbox) error {
	return o.Requeue(context.Background(), w.pool, "p")
}
func skip(o *outbox.Outbox, w *testOutbox) error { return o.Skip(context.Background(), w.pool, "p") }

func parkAndUnpark(t *testing.T, w *testOutbox, parking outbox.Parking, unpark func(*outbox.Outbox, *testOutbox) error, before, after []string) {
	t.Helper()
	w.write(t, outbox.Event{ID: "p", Key: "k", Topic: "to"}, outbox.Event{ID: "q", Key: "k"})
	var s fakeBroker
	s.fail("p", errBroken)
	r := w.newRelay(t, &s, func(c *outbox.RelayConfig) { c.AttemptsMax, c.Parking = 3, parking })
	for range 4 {
		drain(t, r)
		w.advance(t, time.Minute)
	}
	s.wantPublished(t, before...)
	if got := r.Stats(); got.Refused != 2 || got.Parked != 1 {
		t.Errorf("stats = %+v, want 2 refused and 1 parked", got)
	}
	list, err := w.box.Parked(t.Context(), w.pool, "", 10)
	// The clock starts at 1 s, and the third attempt comes two minutes later.
	want := outbox.ParkedEvent{ID: "p", Key: "k", Topic: "to", Attempts: 3, Error: "broken", Time: time.UnixMicro(1_000_000).UTC(), ParkedAt: time.UnixMicro(121_000_000).UTC()}
	if err != nil || len(list) != 1 || list[0] != want {
		t.Errorf("Parked() = %+v, %v, want %+v", list, err, want)
	}
	if more, err := w.box.Parked(t.Context(), w.pool, "p", 10); err != nil || len(more) != 0 {
		t.Errorf("page after p = %+v, %v, want empty", more, err)
	}
	backlog, err := w.box.Backlog(t.Context(), w.pool)
	if wantN := int64(1 - len(before)); err != nil || backlog.Parked != 1 || backlog.Waiting != wantN || backlog.ParkedFor != 4*time.Minute {
		t.Errorf("backlog = %+v, %v, want 1 parked for 4m and %d waiting", backlog, err, wantN)
	}
	s.fail("p", nil)
	mustSucceed(t, unpark(w.box, w))
	if err := unpark(w.box, w); !errors.Is(err, outbox.ErrNotParked) {
		t.Errorf("unparking twice = %v, want ErrNotParked", err)
	}
	drain(t, r)
	s.wantPublished(t, after...)
}

func TestUnavailableBrokerUsesNoAttempt(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.write(t, outbox.Event{ID: "a", Key: "k"}, outbox.Event{ID: "b", Key: "k"})
		var s fakeBroker
		s.fail("a", fmt.Errorf("dial: %w", outbox.ErrUnavailable))
		r := w.newRelay(t, &s, func(c *outbox.RelayConfig) { c.AttemptsMax = 1 })
		for range 3 {
			if _, err := outbox.Round(r, t.Context()); !errors.Is(err, outbox.ErrUnavailable) {
				t.Fatalf("round = %v, want ErrUnavailable", err)
			}
			outbox.ResumeTopics(r)
		}
		s.fail("a", nil)
		drain(t, r)
		s.wantPublished(t, "a", "b")
		if s.mu.got[0].Attempt != 1 || r.Stats() != (outbox.Stats{Sent: 2}) {
			t.Errorf("published %+v with stats %+v, want 2 sent on their first attempt", s.mu.got, r.Stats())
		}
	})
}

func TestPoisonMessageIsParkedOnItsFirstAttempt(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.write(t, outbox.Event{ID: "a"}, outbox.Event{ID: "b"})
		var s fakeBroker
		s.fail("a", outbox.ErrPoison)
		drain(t, w.newRelay(t, &s))
		if list, err := w.box.Parked(t.Context(), w.pool, "", 10); err != nil || len(list) != 1 || list[0].Attempts != 1 {
			t.Errorf("Parked() = %+v, %v, want one event with 1 attempt", list, err)
		}
		s.wantPublished(t, "b")
	})
}

// Keys are hashed to slots, and a relay leases a slot to publish its events. After the
// lease expires, only the new owner can record results; the old one counts them as Lost.
func TestSlotLeaseIsExclusiveUntilItExpires(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.write(t, outbox.Event{ID: "a", Key: "k"})
		other := w.newRelay(t, &fakeBroker{})
		token := uuid.New().String()
		paused := w.newRelay(t, outbox.PublisherFunc(func(ctx context.Context, _ []outbox.Message) []error {
			if leased, err := outbox.Lease(other, ctx, token); err != nil || len(leased) != 0 {
				t.Errorf("another relay leased %v, %v during the lease, want nothing", leased, err)
			}
			w.advance(t, time.Minute)
			if leased, err := outbox.Lease(other, ctx, token); err != nil || len(leased) != 1 {
				t.Errorf("another relay leased %v, %v after the expiry, want one slot", leased, err)
			}
			return nil
		}))
		_, err := outbox.Round(paused, t.Context())
		mustSucceed(t, err)
		if got := paused.Stats(); got != (outbox.Stats{Lost: 1}) {
			t.Errorf("first relay's stats = %+v, want 1 lost", got)
		}
		if b, err := w.box.Backlog(t.Context(), w.pool); err != nil || b.Waiting != 1 {
			t.Errorf("backlog = %+v, %v, want 1 waiting", b, err)
		}
		mustSucceed(t, outbox.RecordResults(other, t.Context(), token, nil, []outbox.PublishResult{{ID: "a", State: stateSent}}))
		if got := other.Stats(); got != (outbox.Stats{Sent: 1}) {
			t.Errorf("second relay's stats = %+v, want 1 sent", got)
		}
	})
}

func TestExpiredLeaseLosesItsResultsWithoutATakeover(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.write(t, outbox.Event{ID: "a"})
		r := w.newRelay(t, outbox.PublisherFunc(func(context.Context, []outbox.Message) []error {
			w.advance(t, time.Minute)
			return nil
		}))
		_, err := outbox.Round(r, t.Context())
		mustSucceed(t, err)
		if got := r.Stats(); got != (outbox.Stats{Lost: 1}) {
			t.Errorf("stats = %+v, want 1 lost", got)
		}
	})
}

// A wave is one call of the publisher, which gets one message of a key at a time.
func TestWaveStartsOnlyIfTheLeaseCoversItsTimeout(t *testing.T) {
	t.Parallel()
	w := openSQLite(t)
	w.write(t, outbox.Event{ID: "a", Key: "k"}, outbox.Event{ID: "b", Key: "k"}, outbox.Event{ID: "c", Key: "k"})
	const publishTimeout = 10 * time.Second // the default
	calls := 0
	r := w.newRelay(t, outbox.PublisherFunc(func(_ context.Context, got []outbox.Message) []error {
		if calls++; len(got) != 1 {
			t.Errorf("publisher got %v, want one message", got)
		}
		return nil
	}))
	batch, err := outbox.ReadSlot(r, t.Context(), outbox.Slot(&outbox.Event{Key: "k"}), 10, 8<<20)
	mustSucceed(t, err)
	for _, c := range []struct {
		left  time.Duration
		calls int
	}{{0, 0}, {publishTimeout - time.Second, 0}, {time.Hour, 3}} {
		calls = 0
		marks, err := outbox.PublishBatch(r, t.Context(), batch, time.Now().Add(c.left))
		if err != nil || calls != c.calls || len(marks) != c.calls {
			t.Errorf("%v of lease left: %d calls, results %v, %v; want %d of each", c.left, calls, marks, err, c.calls)
		}
	}
}

// The leased slots share a batch equally, so each of the two keys gets 5 of 10.
func TestBatchIsLimitedByCountAndBytes(t *testing.T) {
	t.Parallel()
	w := openSQLite(t)
	var many []outbox.Event
	for i := range 40 {
		many = append(many, outbox.Event{ID: fmt.Sprint(i), Key: "full"})
	}
	w.write(t, many...)
	w.write(t, outbox.Event{ID: "alone", Key: "another"})
	var s fakeBroker
	r := w.newRelay(t, &s, func(c *outbox.RelayConfig) { c.Batch = 10 })
	_, err := outbox.Round(r, t.Context())
	mustSucceed(t, err)
	if got := s.ids(); len(got) != 6 || indexOf(got, "alone") < 0 {
		t.Errorf("published %v, want 5 of the full key and alone", got)
	}
	batch := func() int {
		all, err := outbox.ReadSlot(r, t.Context(), outbox.Slot(&outbox.Event{Key: "big"}), 10, 5) // at most 10 events and 5 bytes; the last event may exceed the bytes
		mustSucceed(t, err)
		return len(all)
	}
	for range 4 {
		w.write(t, outbox.Event{Key: "big", Body: []byte("123")})
	}
	if got := batch(); got != 2 {
		t.Errorf("read %d events of 3 bytes with a limit of 5, want 2", got)
	}
}

// Parked events stay. The sweep runs at most once per interval.
func TestSweepDeletesSentAndSkippedEventsAfterRetention(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.write(t, outbox.Event{ID: "sent", Key: "s"}, outbox.Event{ID: "parked", Key: "p"}, outbox.Event{ID: "skipped", Key: "k"}, outbox.Event{ID: "keyless"})
		var s fakeBroker
		s.fail("parked", outbox.ErrPoison)
		s.fail("skipped", outbox.ErrPoison)
		r := w.newRelay(t, &s)
		drain(t, r)
		mustSucceed(t, w.box.Skip(t.Context(), w.pool, "skipped"))
		w.advance(t, 24*time.Hour-time.Second)
		mustSucceed(t, outbox.SweepOnce(r, t.Context()))
		if got := r.Stats().Swept; got != 0 {
			t.Errorf("%d swept before the retention ended, want 0", got)
		}
		w.advance(t, time.Second)
		mustSucceed(t, outbox.SweepOnce(r, t.Context()))
		if got := r.Stats().Swept; got != 0 {
			t.Errorf("%d swept by a second sweep within the interval, want 0", got)
		}
		w.advance(t, time.Minute)
		mustSucceed(t, outbox.SweepOnce(r, t.Context()))
		if got := r.Stats().Swept; got != 3+2 {
			t.Errorf("%d swept, want 3 events and 2 keys", got)
		}
		var keys int
		mustSucceed(t, w.pool.QueryRow(t.Context(), "SELECT count(*) FROM box_keys").Scan(&keys))
		if list, err := w.box.Parked(t.Context(), w.pool, "", 10); err != nil || len(list) != 1 || keys != 1 {
			t.Errorf("parked = %v, %d keys, %v, want the parked event and its key", list, keys, err)
		}
	})
}

func TestSweepSkipsAKeyThatAWriterHasLocked(t *testing.T) {
	t.Parallel()
	w := openPgx(t)
	var s fakeBroker
	r := w.newRelay(t, &s)
	w.write(t, outbox.Event{ID: "old", Key: "k"})
	drain(t, r)
	w.advance(t, 48*time.Hour)
	tx, commit, _ := w.begin(t)
	_, err := w.box.Write(t.Context(), tx, outbox.Event{ID: "new", Key: "k"})
	mustSucceed(t, err)
	if n, err := w.box.Sweep(t.Context(), w.pool, time.Hour, 10); err != nil || n != 1 {
		t.Errorf("swept %d, %v, want only the old event", n, err)
	}
	commit()
	drain(t, r)
	s.wantPublished(t, "old", "new")
}

func TestRunPublishesOnWakeAndRecordsResultsAtShutdown(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		published, finish := make(chan outbox.Message), make(chan bool)
		r := w.newRelay(t, outbox.PublisherFunc(func(_ context.Context, got []outbox.Message) []error {
			published <- got[0]
			<-finish
			return nil
		}), func(c *outbox.RelayConfig) { c.Poll = 30 * time.Second })
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- r.Run(ctx) }()
		w.write(t, outbox.Event{ID: "a"})
		r.Wake()
		if m := <-published; m.ID != "a" {
			t.Errorf("published %+v, want a", m)
		}
		cancel()
		finish <- true
		mustSucceed(t, <-done)
		if got := r.Stats(); got != (outbox.Stats{Sent: 1}) {
			t.Errorf("stats = %+v, want 1 sent", got)
		}
	})
}

func TestPublishCanceledByShutdownUsesNoAttempt(t *testing.T) {
	t.Parallel()
	w := openSQLite(t)
	w.write(t, outbox.Event{ID: "a"})
	ctx, cancel := context.WithCancel(t.Context())
	r := w.newRelay(t, outbox.PublisherFunc(func(ctx context.Context, _ []outbox.Message) []error {
		cancel()
		<-ctx.Done()
		return []error{ctx.Err()}
	}))
	mustSucceed(t, r.Run(ctx))
	if got := r.Stats(); got != (outbox.Stats{}) {
		t.Errorf("stats = %+v, want all zero", got)
	}
	if leased, err := outbox.Lease(r, t.Context(), "next"); err != nil || len(leased) != 1 {
		t.Errorf("lease after shutdown = %v, %v, want the released slot", leased, err)
	}
}

func TestRunContinuesAfterDatabaseErrors(t *testing.T) {
	t.Parallel()
	w := openSQLite(t)
	w.write(t, outbox.Event{ID: "a"})
	ctx, cancel := context.WithCancel(t.Context())
	db := &flakyDB{DB: w.db, scripted: []bool{true, true}} // the first two statements fail
	r := w.newRelay(t, outbox.PublisherFunc(func(context.Context, []outbox.Message) []error { cancel(); return nil }), func(c *outbox.RelayConfig) {
		c.DB, c.Poll = sqltx.SQLite(db), time.Millisecond
	})
	mustSucceed(t, r.Run(ctx))
	if got := r.Stats(); got != (outbox.Stats{Sent: 1, Failures: 2}) {
		t.Errorf("stats = %+v, want 1 sent and 2 failures", got)
	}
}
