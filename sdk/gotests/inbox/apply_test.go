package inbox_test

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Every test starts with 100 of "item" in stock, and most events take 3.
// wantStockAndRecords checks the committed stock and the number of inbox records.

func TestConcurrentDeliveriesApplyOnce(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in := s.newInbox(t, nil)
		var applied, replayed atomic.Int64
		var wg sync.WaitGroup
		for range 64 {
			wg.Go(func() {
				r, err := s.deliver(t.Context(), in, "E42", "item", -3)
				if err != nil || !r.Accepted || string(r.Body) != "changed by -3" {
					t.Errorf("result = %+v, %v, want accepted with the stored body", r, err)
				}
				if r.Applied {
					applied.Add(1)
				}
				if r.Replayed {
					replayed.Add(1)
				}
			})
		}
		wg.Wait()
		if applied.Load() != 1 || replayed.Load() != 63 {
			t.Errorf("%d applied and %d replayed, want 1 and 63", applied.Load(), replayed.Load())
		}
		s.wantStockAndRecords(t, "item", 97, 1)
	})
}

// nestedMismatch names the row whose handler returns another event's ErrMismatch.
const nestedMismatch = "another event's mismatch"

// A caller that forgets to roll back commits neither the effect nor the record, so
// the redelivery runs.
func TestCommitAfterAFailedHandlerPersistsNothing(t *testing.T) {
	t.Parallel()
	broken := errors.New("broken")
	failures := map[string]func() (warifu.Completion, error){
		"error":                     func() (warifu.Completion, error) { return warifu.Completion{}, broken },
		"retryable":                 func() (warifu.Completion, error) { return warifu.Completion{}, warifu.Retryable(broken) },
		"panic":                     func() (warifu.Completion, error) { panic(broken) },
		"another event's rejection": func() (warifu.Completion, error) { return warifu.Completion{}, &warifu.RejectedError{} },
		nestedMismatch:              func() (warifu.Completion, error) { return warifu.Completion{}, warifu.ErrMismatch },
		"too much metadata": func() (warifu.Completion, error) {
			return warifu.Completion{Metadata: map[string]string{"a": strings.Repeat("x", 4096)}}, nil
		},
		"no such outcome": func() (warifu.Completion, error) { return warifu.Completion{Outcome: 7}, nil },
	}
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in := s.newInbox(t, nil)
		for name, end := range failures {
			err := s.commitAnyway(t, in, name, end)
			if err == nil {
				t.Errorf("%s: Apply succeeded, want an error", name)
			}
			// A mismatch that the handler got for another event must not dead-letter this one.
			if a := inbox.Disposition(warifu.Result{}, err); name == nestedMismatch && a.Kind != warifu.ActionNack {
				t.Errorf("%s: action = %s, want nack", name, a.Kind)
			}
			s.wantStockAndRecords(t, "item", 100, 0)
		}
		for name := range failures {
			if r, err := s.deliver(t.Context(), s.newInbox(t, nil), name, "item", -3); err != nil || !r.Applied {
				t.Errorf("%s: redelivery = %+v, %v, want applied", name, r, err)
			}
		}
		s.wantStockAndRecords(t, "item", 100-3*int64(len(failures)), int64(len(failures)))
	})
}

// commitAnyway applies an event whose handler changes the stock and then calls end.
// It commits whatever Apply returns.
func (s *stockDB) commitAnyway(t *testing.T, in *inbox.Inbox, id string, end func() (warifu.Completion, error)) error {
	t.Helper()
	tx := s.beginTx(t)
	err := recovered(func() error {
		_, err := in.Apply(t.Context(), tx.Tx, event(id, -3), func(ctx context.Context) (warifu.Completion, error) {
			if _, err := s.changeStock(ctx, tx.Tx, "item", -3); err != nil {
				return warifu.Completion{}, err
			}
			return end()
		})
		return err
	})
	if tx.commit(t.Context()) != nil {
		_ = tx.rollback(t.Context())
	}
	return err
}

// recovered converts a panic to an error.
func recovered(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = errors.New("panic")
		}
	}()
	return f()
}

// beginTx starts a transaction that is rolled back when the test ends.
func (s *stockDB) beginTx(t *testing.T) testTx {
	t.Helper()
	tx, err := s.begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tx.rollback(context.Background()) })
	return tx
}

// On PostgreSQL a failed statement aborts the transaction, even if the handler
// ignores the error.
func TestIgnoredStatementErrorLeavesNoRecordOnPostgreSQL(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		r, err := s.run(t.Context(), s.newInbox(t, nil), event("E1", -3), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
			if _, err := tx.Exec(ctx, "UPDATE nothing SET quantity = 0"); err == nil {
				t.Error("an update of a missing table succeeded")
			}
			return warifu.Completion{}, nil
		})
		if s.Backend == "sqlite" { // the transaction survives a failed statement
			if err != nil || !r.Applied {
				t.Errorf("result = %+v, %v, want applied", r, err)
			}
			return
		}
		if err == nil || r.Accepted {
			t.Errorf("result = %+v, %v, want an error and not accepted", r, err)
		}
		s.wantStockAndRecords(t, "item", 100, 0)
	})
}

// The effect is committed with a record that has no outcome. A redelivery gets
// ErrInDoubt instead of running again, and the sweep never deletes the record.
func TestHandlerThatCommitsLeavesTheEventInDoubt(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in, tx := s.newInbox(t, nil), s.beginTx(t)
		_, err := in.Apply(t.Context(), tx.Tx, event("E1", -3), func(ctx context.Context) (warifu.Completion, error) {
			if _, err := s.changeStock(ctx, tx.Tx, "item", -3); err != nil {
				return warifu.Completion{}, err
			}
			return warifu.Completion{}, tx.commit(ctx)
		})
		if err == nil {
			t.Error("Apply succeeded although the handler committed")
		}
		s.wantStockAndRecords(t, "item", 97, 1)
		r, err := s.deliver(t.Context(), in, "E1", "item", -3)
		if !errors.Is(err, inbox.ErrUnfinished) || !errors.Is(err, warifu.ErrInDoubt) || r.Accepted {
			t.Errorf("redelivery = %+v, %v, want ErrUnfinished and ErrInDoubt, not accepted", r, err)
		}
		s.ageRecordsByADay(t)
		if n, err := in.Sweep(t.Context(), s.pool, 10); err != nil || n != 0 {
			t.Errorf("swept %d, %v, want 0", n, err)
		}
		s.wantStockAndRecords(t, "item", 97, 1)
	})
}

// The events include a duplicate, and one that is nested in another's handler.
func TestOneTransactionCanApplySeveralEvents(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in, tx := s.newInbox(t, nil), s.beginTx(t)
		apply := func(id string, h func(ctx context.Context) (warifu.Completion, error)) (warifu.Result, error) {
			return in.Apply(t.Context(), tx.Tx, event(id, -3), h)
		}
		take := func(ctx context.Context) (warifu.Completion, error) { return s.changeStock(ctx, tx.Tx, "item", -3) }
		for id, applied := range map[string]bool{"E1": true, "E2": true} {
			if r, err := apply(id, take); err != nil || r.Applied != applied {
				t.Errorf("%s = %+v, %v, want applied", id, r, err)
			}
		}
		if r, err := apply("E1", take); err != nil || !r.Replayed {
			t.Errorf("E1 again = %+v, %v, want replayed", r, err)
		}
		if r, err := apply("E3", func(context.Context) (warifu.Completion, error) {
			if r, err := apply("E4", take); err != nil || !r.Applied {
				t.Errorf("nested E4 = %+v, %v, want applied", r, err)
			}
			return warifu.Completion{Outcome: warifu.Rejected}, nil
		}); err != nil || r.Outcome != warifu.Rejected {
			t.Errorf("E3 = %+v, %v, want rejected", r, err)
		}
		if err := tx.commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.wantStockAndRecords(t, "item", 94, 3) // E1 and E2 took 3 each; E3 has a record, and its rejection undid E4
	})
}

// A body above MaxBody is omitted.
func TestStoredCompletionIsReplayedUnchanged(t *testing.T) {
	t.Parallel()
	large := warifu.Completion{Body: make([]byte, 11), ContentType: "x/y", Metadata: map[string]string{"k": "v\n\"ü"}}
	small := warifu.Completion{Body: []byte{0, 255, 10}, ContentType: "x/y", Metadata: map[string]string{"k": "v\n\"ü"}}
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in := s.newInbox(t, func(c *inbox.Config) { c.MaxBody = 10 })
		for id, c := range map[string]struct {
			given warifu.Completion
			want  warifu.Stored
		}{
			"empty": {warifu.Completion{}, warifu.Stored{Outcome: warifu.Succeeded}},
			"small": {small, warifu.Stored{Outcome: warifu.Succeeded, Body: small.Body, ContentType: "x/y", Metadata: small.Metadata}},
			"large": {large, warifu.Stored{Outcome: warifu.Succeeded, Omitted: warifu.TooLarge, ContentType: "x/y", Metadata: large.Metadata}},
		} {
			for _, applied := range []bool{true, false} {
				r, err := s.run(t.Context(), in, event(id, 0), func(context.Context, sqltx.Tx) (warifu.Completion, error) { return c.given, nil })
				if age := time.Since(r.CompletedAt); age < -time.Minute || age > time.Minute {
					t.Errorf("%s: completed at %s, want about now", id, r.CompletedAt)
				}
				r.CompletedAt = time.Time{}
				if len(r.Body) == 0 {
					r.Body = nil
				}
				if err != nil || r.Applied != applied || !reflect.DeepEqual(r.Stored, c.want) {
					t.Errorf("%s: result = %+v, %v, want %+v with Applied = %t", id, r, err, c.want, applied)
				}
			}
		}
	})
}

// Each key is a tenant, a consumer and an ID. The keys differ only in where the
// parts are split, in case, in spacing or in Unicode normalization.
func TestEventsAreDistinctByTenantConsumerAndID(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 128)
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in := s.newInbox(t, nil)
		n := int64(0)
		for _, key := range [][3]string{
			{"", "a", "bc"}, {"", "ab", "c"}, {"a", "b", "c"}, {"", "a", "BC"}, {"", "a", "bc "}, {"", "a", "b\u00e9"}, {"", "a", "be\u0301"},
			{long, long, strings.Repeat("ü", 256)},
		} {
			tenant := in
			if key[0] != "" {
				var err error
				if tenant, err = in.ForTenant(key[0]); err != nil {
					t.Fatal(err)
				}
			}
			n++
			for _, applied := range []bool{true, false} {
				e := warifu.Event{Consumer: key[1], ID: key[2]}
				r, err := s.run(t.Context(), tenant, e, func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
					return s.changeStock(ctx, tx, "item", -1)
				})
				if err != nil || r.Applied != applied {
					t.Errorf("%q: result = %+v, %v, want Applied = %t", key, r, err, applied)
				}
			}
		}
		s.wantStockAndRecords(t, "item", 100-n, n)
	})
}

// The record of an old event may have been swept. An event that still has a record
// is a duplicate at any age.
func TestUnknownEventOlderThanRetentionIsRefused(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in := s.newInbox(t, nil)
		deliver := func(id string, age time.Duration) error {
			e := event(id, -3)
			e.Time = time.Now().Add(-age)
			_, err := s.run(t.Context(), in, e, func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
				return s.changeStock(ctx, tx, "item", -3)
			})
			return err
		}
		if err := deliver("E1", 3*time.Hour); !errors.Is(err, warifu.ErrTooOld) {
			t.Errorf("3-hour-old event = %v, want ErrTooOld", err)
		}
		if err := deliver("E1", -time.Hour); !errors.Is(err, warifu.ErrInvalid) {
			t.Errorf("event from the future = %v, want ErrInvalid", err)
		}
		s.wantStockAndRecords(t, "item", 100, 0)
		// The limit is 2h55m: two hours of retention, plus the hour before the sweep may
		// delete a record, minus five minutes for clock error. The second delivery is older
		// than that, but the first has created a record.
		for _, age := range []time.Duration{2*time.Hour + 54*time.Minute, 4 * time.Hour} {
			if err := deliver("E1", age); err != nil {
				t.Errorf("event of age %s = %v, want nil", age, err)
			}
		}
		s.wantStockAndRecords(t, "item", 97, 1)
	})
}
