package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// scripted runs comma-separated steps, and ignores their errors as a careless handler would.
// "write" takes 1 from the stock of 100, and "Rollback()" calls the driver's method.
// Steps without a case, including "invalid", are sent as SQL.
func (s *stockDB) scripted(script string) handler {
	return func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
		for step := range strings.SplitSeq(script, ", ") {
			switch step {
			case "write":
				_, _ = s.changeStock(ctx, tx, "item", -1)
			case "Rollback()":
				_ = tx.Abort(ctx)
			case "fail":
				return warifu.Completion{}, errOutOfStock
			case "reject":
				return warifu.Completion{Outcome: warifu.Rejected}, nil
			case "panic":
				panic(errOutOfStock)
			default:
				_, _ = tx.Exec(ctx, step)
			}
		}
		return warifu.Completion{}, nil
	}
}

// deliverScript delivers an event through Run or Apply. A panic counts as ErrUnfinished.
func (s *stockDB) deliverScript(t *testing.T, entry, script string) (err error) {
	t.Helper()
	defer func() {
		if recover() != nil {
			err = inbox.ErrUnfinished
		}
	}()
	if entry == "Run" {
		_, err = s.run(t.Context(), s.newInbox(t, nil), event("E1", -3), s.scripted(script))
	} else {
		_, err = s.apply(t, s.newInbox(t, nil), "E1", s.scripted(script))
	}
	return err
}

// A handler that ends the inbox's transaction may commit its effect without an outcome.
// The event is then in doubt: every delivery gets ErrUnfinished and does not run again.
func TestTransactionControlInAHandlerDoesNotRepeatEffects(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		// Each script is delivered three times, and exactly one write must persist.
		for script, inDoubt := range map[string]bool{
			"BEGIN, invalid, ROLLBACK, write": true, "ROLLBACK, write, fail": true, "ROLLBACK, write, panic": true,
			"ROLLBACK, write, reject": true, "ROLLBACK, write, BEGIN, write": true, "ROLLBACK, BEGIN, write, COMMIT": true,
			"write, COMMIT, fail": true, "write, COMMIT, reject": true, "BEGIN, write, COMMIT": false, "invalid, COMMIT, write": false,
			"SAVEPOINT s, write, ROLLBACK TO SAVEPOINT s, write": false,
		} {
			for _, entry := range []string{"Run", "Apply"} {
				t.Run(script+"/"+entry, func(t *testing.T) {
					s.execScript(t, "DELETE FROM warifu_inbox; UPDATE stock SET quantity = 100")
					for range 3 {
						if err := s.deliverScript(t, entry, script); inDoubt && !errors.Is(err, inbox.ErrUnfinished) {
							t.Errorf("%s = %v, want ErrUnfinished", entry, err)
						}
					}
					s.wantStockAndRecords(t, "item", 99, 1) // one write and one inbox record
				})
			}
		}
	})
}

func TestWriteAfterARollbackInTheHandlerIsInDoubt(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		// The index is the number of writes that persist. The driver rejects writes after
		// its own Rollback, so that event can run again. It cannot see an SQL ROLLBACK.
		for effects, script := range []string{"Rollback(), write", "ROLLBACK, write"} {
			tx := s.beginTx(t)
			r, err := s.newInbox(t, nil).Apply(t.Context(), tx.Tx, event("E1", -1), func(ctx context.Context) (warifu.Completion, error) {
				return s.scripted(script)(ctx, tx.Tx)
			})
			if r.Accepted || errors.Is(err, inbox.ErrUnfinished) != (effects == 1) {
				t.Errorf("%s: result = %+v, %v, want not accepted, and ErrUnfinished only if the write persisted", script, r, err)
			}
			_ = tx.rollback(t.Context())
			s.wantStockAndRecords(t, "item", int64(100-effects), int64(effects))
		}
	})
}

// SQLite rolls the whole transaction back when the disk is full.
func TestAutomaticRollbackIsNotInDoubt(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "sqlite")
	_, err := s.run(t.Context(), s.newInbox(t, nil), event("E1", -1), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
		_, err := tx.Exec(ctx, "PRAGMA max_page_count = 20; INSERT INTO stock VALUES (zeroblob(1000000), 1)")
		return warifu.Completion{}, err
	})
	if err == nil {
		t.Error("Run succeeded on a full database")
	}
	s.wantStockAndRecords(t, "item", 100, 0) // no inbox record, so the event can run again
}

func TestHandlersErrNoRowsIsAnOrdinaryError(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		runs := 0
		in := s.newInbox(t, func(c *inbox.Config) { c.Attempts = 2 })
		_, err := s.run(t.Context(), in, event("E1", -1), func(context.Context, sqltx.Tx) (warifu.Completion, error) {
			runs++
			return warifu.Completion{}, sql.ErrNoRows
		})
		if !errors.Is(err, sql.ErrNoRows) || runs != 1 {
			t.Errorf("got %v after %d runs, want ErrNoRows after 1", err, runs)
		}
	})
}

func TestTransactionIsUnusableAfterRun(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		var earlier []sqltx.Tx
		for i, outcome := range []error{errOutOfStock, nil, nil} {
			_, _ = s.run(t.Context(), s.newInbox(t, nil), event(fmt.Sprint("E", i), 0), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
				for _, stale := range earlier {
					if _, err := s.changeStock(ctx, stale, "item", -1); err == nil {
						t.Error("a late write succeeded")
					}
					_ = stale.Abort(ctx)
				}
				earlier = append(earlier, tx)
				return warifu.Completion{}, outcome
			})
		}
		s.wantStockAndRecords(t, "item", 100, 2) // no late write, and records of the two successes
	})
}
