package conformance

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/gorm"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestMain(m *testing.M) { os.Exit(testdb.Run(m)) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

var order = warifu.Event{Consumer: "inventory", ID: "order-1"}

func newStockDB(t *testing.T) *pgxpool.Pool {
	t.Helper()
	pool := must(pgxpool.New(t.Context(), testdb.Schema(t)))
	t.Cleanup(pool.Close)
	must(pool.Exec(t.Context(), must(inbox.DDL("postgres", ""))+must(outbox.DDL("postgres", ""))+
		string(must(os.ReadFile("schema.sql")))+"INSERT INTO stocks VALUES ('snack', 100)"))
	return pool
}

// checkRecipe delivers the order once with a handler that fails after its write, and then concurrently.
func checkRecipe(t *testing.T, pool *pgxpool.Pool, deliver func(reserved outbox.Event) (warifu.Result, error)) {
	t.Helper()
	wantRows := func(n int) {
		var got [3]int
		err := pool.QueryRow(t.Context(), "SELECT 100 - quantity, (SELECT count(*) FROM warifu_inbox), (SELECT count(*) FROM warifu_outbox) FROM stocks").
			Scan(&got[0], &got[1], &got[2])
		if err != nil || got != [3]int{n, n, n} {
			t.Fatalf("effects, inbox and outbox: %v, want %d of each; %v", got, n, err)
		}
	}
	if _, err := deliver(outbox.Event{Topic: "\x00"}); !errors.Is(err, outbox.ErrInvalid) {
		t.Fatalf("the failing delivery = %v, want ErrInvalid", err)
	}
	wantRows(0)

	var deliveries sync.WaitGroup
	var applied atomic.Int64
	for range 6 {
		deliveries.Go(func() {
			if result, err := deliver(outbox.Event{Topic: "reserved"}); err != nil || !result.Accepted {
				t.Errorf("delivery = %+v, %v, want accepted", result, err)
			} else if result.Applied {
				applied.Add(1)
			}
		})
	}
	deliveries.Wait()
	if wantRows(1); applied.Load() != 1 {
		t.Errorf("%d deliveries were applied, want 1", applied.Load())
	}
}

func TestSQLCRecipeAppliesAnEventOnceAndAtomically(t *testing.T) {
	pool := newStockDB(t)
	checkRecipe(t, pool, func(reserved outbox.Event) (warifu.Result, error) { return sqlcRun(t.Context(), pool, order, reserved) })
}

type stock struct {
	Item     string `gorm:"primaryKey"`
	Quantity int
}

// reserveNested commits one nested transaction and rolls back another, which violates a constraint.
func reserveNested(tx *gorm.DB, reserved outbox.Event) error {
	take := func(n int) error {
		return tx.Transaction(func(tx *gorm.DB) error {
			return tx.Model(&stock{Item: "snack"}).Update("quantity", gorm.Expr("quantity - ?", n)).Error
		})
	}
	if take(1000) == nil {
		return errors.New("the constraint did not apply")
	}
	return errors.Join(take(1), gormWrite(tx, reserved))
}

func TestGORMRecipesApplyAnEventOnceAndAtomically(t *testing.T) {
	for _, c := range []struct{ apply, prepare bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			pool, recipe := newStockDB(t), gormRun
			if c.apply {
				recipe = gormApply
			}
			db := openGORM(t, pool, c.prepare)
			checkRecipe(t, pool, func(reserved outbox.Event) (warifu.Result, error) {
				return recipe(t.Context(), db, order, func(tx *gorm.DB) error { return reserveNested(tx, reserved) })
			})
			if err := gormWrite(db, outbox.Event{Topic: "reserved"}); !errors.Is(err, outbox.ErrNoTransaction) {
				t.Errorf("write outside a transaction = %v, want ErrNoTransaction", err)
			}
		})
	}
}
