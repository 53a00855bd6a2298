package inbox_test

import (
	"context"
	"errors"
	"testing"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// TestCommitAfterOpenRows: a handler fails and leaves rows unread, so that no other
// statement can run in the transaction. Nothing of it can be committed all the same,
// and nobody waits for the rows where they have the handler's context.
func TestCommitAfterOpenRows(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, s *shop) {
		t.Helper()
		for _, own := range []bool{true, false} {
			if !own && s.Backend == "sqlite" {
				continue // it runs statements beside open rows
			}
			tx, failed := s.tx(t), errors.New("failed")
			_, err := s.inbox(t, nil).Apply(t.Context(), tx.Tx, event("E1", -3), func(ctx context.Context) (warifu.Completion, error) {
				if _, err := s.change(ctx, tx.Tx, "item", -3); err != nil {
					return warifu.Completion{}, err
				}
				if !own {
					ctx = t.Context()
				}
				rows, err := tx.Query(ctx, "WITH RECURSIVE n (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n WHERE n < 100000) SELECT n FROM n")
				if err != nil || !rows.Next() {
					t.Error("no rows", err)
				}
				return warifu.Completion{}, failed
			})
			if !errors.Is(err, failed) {
				t.Error(err)
			}
			_ = tx.commit(t.Context())
			s.want(t, "item", 100, 0)
		}
	})
}

// TestMisuse: what is no transaction, or no handler, is told before anything is
// written. (A pool by embedding is what some libraries have.)
func TestMisuse(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, s *shop) {
		t.Helper()
		in, ran := s.inbox(t, nil), func(context.Context) (warifu.Completion, error) { panic("ran") }
		outside, rolledBack := s.connection(t), s.tx(t)
		if err := rolledBack.rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		for name, c := range map[string]struct {
			tx      sqltx.Tx
			handler inbox.Handler
			want    error // any when nil
		}{
			"a pool":                             {s.read, ran, inbox.ErrNoTransaction},
			"a connection outside a transaction": {outside, ran, inbox.ErrNoTransaction},
			"nothing":                            {sqltx.Tx{}, ran, inbox.ErrNoDatabase},
			"no handler":                         {s.tx(t).Tx, nil, warifu.ErrInvalid},
			"a transaction that is over":         {rolledBack.Tx, ran, nil},
		} {
			if _, err := in.Apply(t.Context(), c.tx, event("E1", 1), c.handler); err == nil || !errors.Is(err, c.want) && c.want != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if _, err := s.run(t.Context(), in, event("E1", 1), nil); !errors.Is(err, warifu.ErrInvalid) {
			t.Errorf("Run without a handler: %v", err)
		}
		s.want(t, "item", 100, 0)
	})
}

// TestConnection: a connection whose user has said BEGIN is a transaction.
func TestConnection(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, s *shop) {
		t.Helper()
		conn, in := s.connection(t), s.inbox(t, nil)
		for _, end := range []struct {
			statement string
			quantity  int64
			records   int64
		}{{"ROLLBACK", 100, 0}, {"COMMIT", 97, 1}} {
			if _, err := conn.Exec(t.Context(), "BEGIN"); err != nil {
				t.Fatal(err)
			}
			r, err := in.Apply(t.Context(), conn, event("E1", -3), func(ctx context.Context) (warifu.Completion, error) {
				return s.change(ctx, conn, "item", -3)
			})
			if err != nil || !r.Applied {
				t.Errorf("%+v, %v", r, err)
			}
			if _, err := conn.Exec(t.Context(), end.statement); err != nil {
				t.Fatal(err)
			}
			s.want(t, "item", end.quantity, end.records)
		}
	})
}
