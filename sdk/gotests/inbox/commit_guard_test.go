package inbox_test

import (
	"context"
	"errors"
	"testing"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Unread rows block every other statement in the transaction. The inbox must
// still prevent the commit, whichever context the query used.
func TestFailedHandlerWithOpenRowsCannotBeCommitted(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		for _, handlerContext := range []bool{true, false} {
			if !handlerContext && s.Backend == "sqlite" {
				continue // SQLite can run statements while rows are open
			}
			tx, failed := s.beginTx(t), errors.New("failed")
			_, err := s.newInbox(t, nil).Apply(t.Context(), tx.Tx, event("E1", -3), func(ctx context.Context) (warifu.Completion, error) {
				if _, err := s.changeStock(ctx, tx.Tx, "item", -3); err != nil {
					return warifu.Completion{}, err
				}
				if !handlerContext {
					ctx = t.Context()
				}
				rows, err := tx.Query(ctx, "WITH RECURSIVE n (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n WHERE n < 100000) SELECT n FROM n")
				if err != nil || !rows.Next() {
					t.Error("the query returned no rows:", err)
				}
				return warifu.Completion{}, failed
			})
			if !errors.Is(err, failed) {
				t.Errorf("Apply = %v, want the handler's error", err)
			}
			_ = tx.commit(t.Context())
			s.wantStockAndRecords(t, "item", 100, 0) // the initial stock of 100, and no inbox record
		}
	})
}

func TestApplyRequiresAnOpenTransactionAndAHandler(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in, mustNotRun := s.newInbox(t, nil), func(context.Context) (warifu.Completion, error) { panic("ran") }
		outside, rolledBack := s.connection(t), s.beginTx(t)
		if err := rolledBack.rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		for name, c := range map[string]struct {
			tx      sqltx.Tx
			handler inbox.Handler
			want    error // any when nil
		}{
			"a pool":                             {s.pool, mustNotRun, inbox.ErrNoTransaction},
			"a connection outside a transaction": {outside, mustNotRun, inbox.ErrNoTransaction},
			"nothing":                            {sqltx.Tx{}, mustNotRun, inbox.ErrNoDatabase},
			"no handler":                         {s.beginTx(t).Tx, nil, warifu.ErrInvalid},
			"a transaction that is over":         {rolledBack.Tx, mustNotRun, nil},
		} {
			if _, err := in.Apply(t.Context(), c.tx, event("E1", 1), c.handler); err == nil || !errors.Is(err, c.want) && c.want != nil {
				t.Errorf("%s: Apply = %v, want an error matching %v", name, err, c.want)
			}
		}
		if _, err := s.run(t.Context(), in, event("E1", 1), nil); !errors.Is(err, warifu.ErrInvalid) {
			t.Errorf("Run without a handler = %v, want ErrInvalid", err)
		}
		s.wantStockAndRecords(t, "item", 100, 0)
	})
}

func TestApplyAcceptsAConnectionAfterAManualBegin(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		conn, in := s.connection(t), s.newInbox(t, nil)
		for _, end := range []struct {
			statement string
			quantity  int64 // the stock starts at 100, and the event takes 3
			records   int64
		}{{"ROLLBACK", 100, 0}, {"COMMIT", 97, 1}} {
			if _, err := conn.Exec(t.Context(), "BEGIN"); err != nil {
				t.Fatal(err)
			}
			r, err := in.Apply(t.Context(), conn, event("E1", -3), func(ctx context.Context) (warifu.Completion, error) {
				return s.changeStock(ctx, conn, "item", -3)
			})
			if err != nil || !r.Applied {
				t.Errorf("result = %+v, %v, want applied", r, err)
			}
			if _, err := conn.Exec(t.Context(), end.statement); err != nil {
				t.Fatal(err)
			}
			s.wantStockAndRecords(t, "item", end.quantity, end.records)
		}
	})
}
