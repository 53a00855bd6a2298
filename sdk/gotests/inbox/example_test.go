package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	_ "modernc.org/sqlite"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// This example starts with 100 items in stock. The same order is delivered twice, and
// then its ID is reused for different content.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "inbox")
	check(err)
	defer func() { check(os.RemoveAll(dir)) }()
	db, err := sql.Open("sqlite", filepath.Join(dir, "shop.db"))
	check(err)
	defer func() { check(db.Close()) }()
	ddl, err := inbox.DDL("sqlite", "")
	check(err)
	_, err = db.ExecContext(ctx, ddl+"CREATE TABLE stock (quantity INTEGER); INSERT INTO stock VALUES (100)")
	check(err)

	in, err := inbox.New(inbox.Config{RedeliveryWindow: 4 * time.Hour})
	check(err)
	order := func(id, pieces string) {
		e := warifu.Event{Consumer: "stock", ID: id, Digests: []warifu.Digest{{Scheme: "plain/pieces.v1", Value: []byte(pieces)}}}
		result, err := inbox.Run(ctx, in, sqltx.SQLiteDB(db), e, func(ctx context.Context, tx *sql.Conn) (warifu.Completion, error) {
			_, err := tx.ExecContext(ctx, "UPDATE stock SET quantity = quantity - ?", pieces)
			return warifu.Completion{Body: []byte("took " + pieces)}, err
		})
		fmt.Printf("%s: applied %t, ack %t, %q, conflict %t\n", id, result.Applied, result.Accepted, result.Body, errors.Is(err, warifu.ErrMismatch))
	}
	order("E42", "3")
	order("E42", "3")
	order("E42", "4")
	var left int
	check(db.QueryRowContext(ctx, "SELECT quantity FROM stock").Scan(&left))
	fmt.Println(left, "left")
	// Output:
	// E42: applied true, ack true, "took 3", conflict false
	// E42: applied false, ack true, "took 3", conflict false
	// E42: applied false, ack false, "", conflict true
	// 97 left
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
