package main

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// database holds the inbox and outbox tables.
type database struct {
	*sql.DB
	dialect string
	wrap    func(sqltx.SQL) sqltx.Tx
}

func openDatabase(driver, source string) database {
	if driver == "sqlite" {
		return database{must(sql.Open(driver, "file:"+source+"?_pragma=busy_timeout(60000)")), "sqlite", sqltx.SQLite}
	}
	return database{must(sql.Open(driver, source)), "postgres", sqltx.PostgresSQL}
}

func (db database) createTables() {
	must(db.ExecContext(ctx, must(inbox.DDL(db.dialect, ""))))
	must(db.ExecContext(ctx, must(outbox.DDL(db.dialect, ""))))
}

func (db database) inbox() doFunc {
	in := must(inbox.New(inbox.Config{RedeliveryWindow: 4 * time.Hour}))
	return func(ctx context.Context, e warifu.Event, h warifu.Handler, _ ...warifu.ClaimOption) (warifu.Result, error) {
		tx := must(db.BeginTx(ctx, nil))
		result, err := in.Apply(ctx, db.wrap(tx), e, func(ctx context.Context) (warifu.Completion, error) { return h(ctx, warifu.Grant{}) })
		check(tx.Commit())
		return result, err
	}
}

// enqueue writes and prints two events of one key.
func (db database) enqueue() {
	box, tx := must(outbox.New(outbox.Config{})), must(db.BeginTx(ctx, nil))
	for i := range 2 {
		e := outbox.Event{
			ID: fmt.Sprint(marker, i), Key: "ada", Topic: "orders", Body: []byte(marker + "\x00\xff"), ContentType: "application/octet-stream",
			Headers: map[string]string{"city": "東京"}, Time: time.UnixMicro(1_800_000_000_123_456),
		}
		must(box.Write(ctx, db.wrap(tx), e))
		printEvent(e)
	}
	check(tx.Commit())
}

// relay prints the events of two enqueue runs as it publishes them.
func (db database) relay() {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	seen := map[string]bool{} // delivery is at least once
	check(must(outbox.NewRelay(outbox.RelayConfig{
		Outbox: must(outbox.New(outbox.Config{})), DB: db.wrap(db.DB), Poll: 10 * time.Millisecond,
		Publisher: outbox.PublisherFunc(func(_ context.Context, messages []outbox.Message) []error {
			for _, m := range messages {
				if !seen[m.ID] {
					printEvent(m.Event)
				}
				if seen[m.ID] = true; len(seen) == 4 {
					cancel()
				}
			}
			return nil
		}),
	})).Run(ctx))
}

func printEvent(e outbox.Event) {
	fmt.Printf("%s %s %s %q %s %v %v\n", e.ID, e.Key, e.Topic, e.Body, e.ContentType, e.Headers, e.Time.UTC())
}
