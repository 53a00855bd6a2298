package outbox_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/outbox"
)

// fill appends events with the IDs prefix1, prefix2 and so on, and prefix as their topic.
// key and slot are SQL expressions of n. A slot is one of the outbox's 64 partitions.
func (w *testOutbox) fill(t testing.TB, prefix string, count int, key, slot string, state int) {
	t.Helper()
	w.exec(t, fmt.Sprintf(`INSERT INTO box
		WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < %d)
		SELECT '%s' || n, %s, n + (SELECT count(*) FROM box), %s, '%[2]s', '%[5]s', '', '{}', 0, %d, 0, 0, 0, '' FROM numbers`,
		count, prefix, key, slot, strings.Repeat("x", 200), state))
}

// forEachSchema runs a test on each backend, with and without box_heads, the optional
// index that finds the first unpublished event of each key.
func forEachSchema(t *testing.T, test func(t *testing.T, w *testOutbox)) {
	t.Helper()
	t.Run("index", func(t *testing.T) { forEachBackend(t, test) })
	t.Run("no index", func(t *testing.T) {
		forEachBackend(t, func(t *testing.T, w *testOutbox) {
			t.Helper()
			w.exec(t, "DROP INDEX box_heads")
			test(t, w)
		})
	})
}

type logs struct{ bytes.Buffer }

func (l *logs) attach(c *outbox.RelayConfig) { c.Logger = slog.New(slog.NewJSONHandler(l, nil)) }

// values returns an attribute of each line at a level.
func (l *logs) values(t *testing.T, level, name string) (all []string) {
	t.Helper()
	for line := range strings.Lines(l.String()) {
		var record map[string]any
		mustSucceed(t, json.Unmarshal([]byte(line), &record))
		if value, ok := record[name].(string); ok && record["level"] == level {
			all = append(all, value)
		}
	}
	return all
}

// The first event of the key "big" fails, which blocks its other 20,000. The 50 events
// that each pass adds to the same slot must still be published.
func TestBlockedKeyDelaysNoOther(t *testing.T) {
	t.Parallel()
	forEachSchema(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.fill(t, "big", 20_001, "'big'", "63", stateWaiting)
		var s fakeBroker
		r := w.newRelay(t, &s)
		for i, failure := range []error{errBroken, outbox.ErrPoison} { // big1 is retried later, then parked (set aside)
			s.fail("big1", failure)
			w.fill(t, fmt.Sprint("keyed", i), 30, "CASE WHEN n % 2 = 0 THEN 'a' ELSE 'z' END", "63", stateWaiting)
			w.fill(t, fmt.Sprint("keyless", i), 20, "''", "63", stateWaiting)
			drain(t, r)
			if got := r.Stats(); got != (outbox.Stats{Sent: uint64(50 * (i + 1)), Refused: 1, Parked: uint64(i)}) {
				t.Fatalf("stats = %+v, want %d sent, 1 refused and %d parked", got, 50*(i+1), i)
			}
			w.advance(t, time.Minute)
		}
		mustSucceed(t, w.box.Skip(t.Context(), w.pool, "big1"))
		outbox.ResetBlockedSlots(r)
		_, err := outbox.Round(r, t.Context())
		if mustSucceed(t, err); !slices.Equal(s.ids()[100:102], []string{"big2", "big3"}) {
			t.Errorf("published %v, want big2 and big3 after the first 100", s.ids())
		}
	})
}

// All keys share a slot. Each batch size skips the blocked keys by a different query.
func TestOrderHoldsPastBlockedKeys(t *testing.T) {
	t.Parallel()
	forEachSchema(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		for _, batch := range []int{1, 3, 16} {
			w.exec(t, "DELETE FROM box")
			w.fill(t, "parked", 10, "n || 'p'", "0", stateParked)
			w.fill(t, "follower", 20, "(n % 10 + 1) || 'p'", "0", stateWaiting)
			w.fill(t, "delayed", 20, "''", "0", stateWaiting)
			w.fill(t, "e", 30, "CASE WHEN n % 6 = 0 THEN '' ELSE (n % 6) || ' \"{,' END", "0", stateWaiting)
			w.exec(t, "UPDATE box SET due_at = 9000000 WHERE topic = 'delayed' OR id = 'e13'") // e13 blocks e19 and e25, so 27 of the 30 e events remain
			var s fakeBroker
			drain(t, w.newRelay(t, &s, func(c *outbox.RelayConfig) { c.Batch = batch }))
			last := map[string]int64{}
			for _, m := range s.mu.got {
				if m.Topic != "e" || m.Position <= last[m.Key] || m.ID == "e19" {
					t.Errorf("batch %d: published %s although it is blocked or out of order, in %v", batch, m.ID, s.ids())
				}
				last[m.Key] = m.Position
			}
			if len(s.ids()) != 27 {
				t.Errorf("batch %d: published %v, want the 27 unblocked events", batch, s.ids())
			}
		}
	})
}

func TestMissingIndexWarningGivesTheStatement(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		var log logs
		r := w.newRelay(t, &fakeBroker{}, log.attach)
		w.exec(t, "DROP INDEX box_heads")
		outbox.CheckIndex(r, t.Context())
		outbox.CheckIndex(r, t.Context())
		statements := log.values(t, "WARN", "statement")
		if len(statements) != 1 || outbox.Indexed(r).Load() {
			t.Fatalf("want one warning with a statement and the index unused, got:\n%s", log.String())
		}
		// A concurrent build would wait for the transactions of other tests.
		w.exec(t, strings.Replace(statements[0], " CONCURRENTLY", "", 1))
		if outbox.CheckIndex(r, t.Context()); !outbox.Indexed(r).Load() {
			t.Error("the relay does not use the new index")
		}
	})
}

// Each pass deletes lease rows: all (twice), the key's slot, and row 64, the sweep's lease.
func TestRelayCreatesItsSlotRows(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		var s fakeBroker
		r := w.newRelay(t, &s)
		for i, which := range []string{"true", "true", fmt.Sprint("slot = ", outbox.Slot(&outbox.Event{Key: "k"})), "slot = 64"} {
			w.exec(t, "DELETE FROM box_leases WHERE "+which)
			w.write(t, outbox.Event{ID: fmt.Sprint(i), Key: "k"})
			drain(t, r)
		}
		s.wantPublished(t, "0", "1", "2", "3")
		if leased, err := outbox.LeaseSweep(r, t.Context()); err != nil || !leased {
			t.Errorf("leaseSweep = %v, %v, want true", leased, err)
		}
	})
}

// The failing topic has more events than a batch, and they come first in each slot.
func TestFailingTopicDelaysNoOther(t *testing.T) {
	t.Parallel()
	forEachSchema(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		for _, failure := range []error{outbox.ErrUnavailable, outbox.ErrForbidden, outbox.ErrNoTopic} {
			w.exec(t, "DELETE FROM box")
			w.fill(t, "bad", 300, "CASE WHEN n % 3 = 0 THEN '' ELSE 'b' || n END", "n % 2", stateWaiting)
			w.fill(t, "follower", 1, "'b1'", "1", stateWaiting)
			w.fill(t, "good", 100, "CASE WHEN n % 3 = 0 THEN '' ELSE 'g' || n END", "n % 2", stateWaiting)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			sent := 0
			r := w.newRelay(t, outbox.PublisherFunc(func(_ context.Context, messages []outbox.Message) []error {
				errs := make([]error, len(messages))
				for i, m := range messages {
					switch m.Topic {
					case "bad":
						errs[i] = failure
					case "follower":
						t.Error("an event overtook its key's first")
					default:
						if sent++; sent == 100 {
							cancel()
						}
					}
				}
				return errs
			}))
			mustSucceed(t, r.Run(ctx))
			if cancel(); r.Stats().Sent != 100 || r.Stats().Parked != 0 {
				t.Errorf("%v: stats = %+v, want 100 sent and none parked", failure, r.Stats())
			}
		}
	})
}

func TestUnavailablePartitionUsesNoAttempt(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.write(t, outbox.Event{ID: "a1", Key: "a"}, outbox.Event{ID: "a2", Key: "a"}, outbox.Event{ID: "b1", Key: "b"}, outbox.Event{ID: "b2", Key: "b"})
		var s fakeBroker
		s.fail("a1", outbox.ErrUnavailable)
		r := w.newRelay(t, &s, func(c *outbox.RelayConfig) { c.AttemptsMax = 1 })
		if _, err := outbox.Round(r, t.Context()); !errors.Is(err, outbox.ErrUnavailable) {
			t.Fatalf("round = %v, want ErrUnavailable", err)
		}
		drain(t, r)
		s.wantPublished(t, "b1", "b2")
		s.fail("a1", nil)
		w.advance(t, time.Minute)
		drain(t, r)
		if s.wantPublished(t, "b1", "b2", "a1", "a2"); s.mu.got[2].Attempt != 1 {
			t.Errorf("published %+v, want attempt 1", s.mu.got[2])
		}
	})
}

// Losing all permissions must not park the whole outbox. Event a fails four times despite
// AttemptsMax 2, and is parked only once the broker has accepted b.
func TestForbiddenParksOnlyWhileOthersSucceed(t *testing.T) {
	t.Parallel()
	w := openSQLite(t)
	w.write(t, outbox.Event{ID: "a", Topic: "secret"})
	var s fakeBroker
	s.fail("a", outbox.ErrForbidden)
	r := w.newRelay(t, &s, func(c *outbox.RelayConfig) { c.AttemptsMax = 2 })
	for range 4 {
		drain(t, r)
		w.advance(t, time.Hour)
		outbox.ResumeTopics(r)
	}
	w.write(t, outbox.Event{ID: "b"})
	if drain(t, r); r.Stats() != (outbox.Stats{Sent: 1, Refused: 4, Parked: 1}) {
		t.Errorf("stats = %+v, want 1 sent, 4 refused and 1 parked", r.Stats())
	}
}

func TestParkedEventsAndStallsAreLogged(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		w.write(t, outbox.Event{ID: "p1", Key: "k"}, outbox.Event{ID: "follower", Key: "k"}, outbox.Event{ID: "p2"})
		var s fakeBroker
		var log logs
		s.fail("p1", outbox.ErrPoison)
		s.fail("p2", outbox.ErrPoison)
		r := w.newRelay(t, &s, log.attach)
		drain(t, r)
		mustSucceed(t, outbox.ReportStall(r, t.Context())) // too early
		w.advance(t, time.Minute)
		mustSucceed(t, outbox.ReportStall(r, t.Context()))
		mustSucceed(t, w.box.Skip(t.Context(), w.pool, "p1"))
		s.fail("follower", errBroken)
		drain(t, r)
		mustSucceed(t, outbox.ReportStall(r, t.Context()))
		parked := log.values(t, "ERROR", "event_id")
		slices.Sort(parked)
		// The lists are the parked events, the event that stalls its key, the error of the
		// follower's failed attempt, and that error again in the stall report.
		got := fmt.Sprint(parked, log.values(t, "WARN", "parked_event_id"), log.values(t, "WARN", "error"), log.values(t, "WARN", "last_error"))
		if got != "[p1 p2] [p1] [broken] [broken]" {
			t.Errorf("logged %s, want [p1 p2] [p1] [broken] [broken] in\n%s", got, log.String())
		}
	})
}
