package conformance

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/gorm"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/sdk/go/sqltx/conformance/internal/stockdb"
)

// checkBatch orders one snack more than there are, and delivers the first order twice. Only the last order violates the constraint.
func checkBatch(t *testing.T, pool *pgxpool.Pool, deliver func([]warifu.Event) []warifu.BatchResult) {
	t.Helper()
	orders := []warifu.Event{{Consumer: "inventory", ID: "0"}}
	for n := range 101 {
		orders = append(orders, warifu.Event{Consumer: "inventory", ID: fmt.Sprint(n)})
	}
	for i, r := range deliver(orders) {
		if r.Accepted != (i < 101) || r.Replayed != (i == 1) {
			t.Errorf("result %d = %+v", i, r)
		}
	}
	var left, records int
	if err := pool.QueryRow(t.Context(), "SELECT quantity, (SELECT count(*) FROM warifu_inbox) FROM stocks").Scan(&left, &records); err != nil || left != 0 || records != 100 {
		t.Errorf("%d snacks and %d records, %v; want 0 and 100", left, records, err)
	}
}

func TestBatchWithSQLC(t *testing.T) {
	pool := newStockDB(t)
	checkBatch(t, pool, func(orders []warifu.Event) []warifu.BatchResult {
		return inbox.RunBatch(t.Context(), in, sqltx.PostgresDB(pool), orders, func(ctx context.Context, items []warifu.Item, tx pgx.Tx) error {
			for _, item := range items {
				if err := stockdb.New(pool).WithTx(tx).Reserve(ctx, "snack"); err != nil {
					return err
				}
				item.Complete(warifu.Completion{})
			}
			return nil
		})
	})
}

func TestBatchWithGORM(t *testing.T) {
	pool := newStockDB(t)
	db := openGORM(t, pool, true)
	checkBatch(t, pool, func(orders []warifu.Event) []warifu.BatchResult {
		return inbox.RunBatch(t.Context(), in, sqltx.PostgresSQLDB(must(db.DB()), nil), orders, func(ctx context.Context, items []warifu.Item, sqlTx *sql.Tx) error {
			tx := db.WithContext(ctx)
			tx.Statement.ConnPool = sqlTx
			if err := tx.Model(&stock{Item: "snack"}).Update("quantity", gorm.Expr("quantity - ?", len(items))).Error; err != nil {
				return err
			}
			for _, item := range items {
				item.Complete(warifu.Completion{})
			}
			return nil
		})
	})
}
