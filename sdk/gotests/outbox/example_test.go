package outbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// This example commits an order and its event in one transaction. A relay then publishes
// the event.
func Example() {
	ctx, cancel := context.WithCancel(context.Background())
	dir, err := os.MkdirTemp("", "outbox")
	check(err)
	defer func() { check(os.RemoveAll(dir)) }()
	db, err := sql.Open("sqlite", filepath.Join(dir, "shop.db")+"?_pragma=busy_timeout(5000)")
	check(err)
	defer func() { check(db.Close()) }()
	ddl, err := outbox.DDL("sqlite", "")
	check(err)
	_, err = db.ExecContext(ctx, ddl+"CREATE TABLE orders (id TEXT)")
	check(err)

	box, err := outbox.New(outbox.Config{})
	check(err)
	tx, err := sqltx.SQLiteDB(db).Begin(ctx)
	check(err)
	_, err = tx.Native.ExecContext(ctx, "INSERT INTO orders VALUES ('order-42')")
	check(err)
	_, err = box.Write(ctx, tx.Tx, outbox.Event{ID: "order-42", Key: "ada", Topic: "orders", Body: []byte("3 snacks")})
	check(err)
	check(tx.Commit(ctx))

	relay, err := outbox.NewRelay(outbox.RelayConfig{
		Outbox: box, DB: sqltx.SQLite(db),
		Publisher: outbox.PublisherFunc(func(_ context.Context, messages []outbox.Message) []error {
			for _, m := range messages {
				fmt.Printf("published %s to %s with key %s: %s\n", m.ID, m.Topic, m.Key, m.Body)
			}
			cancel()   // stops the example; a real relay keeps running
			return nil // confirms every message
		}),
	})
	check(err)
	check(relay.Run(ctx))
	// Output: published order-42 to orders with key ada: 3 snacks
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
