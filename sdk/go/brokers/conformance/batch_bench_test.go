package conformance

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

const (
	// These are the messages of one run. A rate leaves out the first tenth, because a new Kafka worker takes up to
	// 10,000 messages for possible redeliveries, which cost an inbox two more transactions.
	singlePostings = 20_000
	batchPostings  = 200_000
	// postingConnections lets every handler of the default concurrency have a connection.
	postingConnections = 16
)

// posting is a message's body, and a row of the ledger table.
type posting struct {
	ID      string `json:"id"`
	Account string `json:"account"`
	Cents   int64  `json:"cents"`
}

// This compares a Kafka worker that has an inbox batch with one that handles one event at a time. Apart from
// the batch size, both have the default settings. Their runs alternate, and the result is the median rate of each.
func BenchmarkKafkaInboxBatch(b *testing.B) {
	database := testdb.Private(b, pgtest.Config{Durable: true}) // the shared server does not wait for its disk
	for _, keys := range []struct {
		name     string
		accounts int
	}{{"distinct", batchPostings}, {"hot", 10}} {
		for _, size := range []int{10, 500, 5000} {
			b.Run(fmt.Sprintf("keys=%s/size=%d", keys.name, size), func(b *testing.B) {
				q := newQueue(b, target{adapter: "kafka"}, queueOptions{ackTimeout: 2 * time.Minute})
				q.publishPostings(b, keys.accounts)
				var single, batched []float64
				for range benchRounds {
					single = append(single, q.consumePostings(b, database, 0, singlePostings))
					batched = append(batched, q.consumePostings(b, database, size, batchPostings))
				}
				b.Logf("messages/s: single %.0f, batched %.0f", single, batched)
				slices.Sort(single)
				slices.Sort(batched)
				b.ReportMetric(single[benchRounds/2], "single/s")
				b.ReportMetric(batched[benchRounds/2], "batched/s")
				b.ReportMetric(batched[benchRounds/2]/single[benchRounds/2], "ratio")
			})
		}
	}
}

// publishPostings makes every tenth message a duplicate of one of the 1,000 before it.
func (q *queue) publishPostings(b *testing.B, accounts int) {
	b.Helper()
	messages := make([]outbox.Message, batchPostings)
	for i := range messages {
		n := i - i/10
		p := posting{ID: fmt.Sprint("posting-", n), Account: fmt.Sprint("account-", n%accounts), Cents: int64(n)}
		messages[i].Event = outbox.Event{ID: p.ID, Key: p.Account, Body: must(json.Marshal(p))(b)}
		if i%10 == 9 {
			messages[i] = messages[i-1-i*7%min(i, 1000)]
		}
	}
	for part := range slices.Chunk(messages, 1000) {
		q.publish(b, part...)
	}
}

// consumePostings reads the topic's first n messages into empty tables, and returns the rate.
// A batch size of 0 selects one event at a time.
func (q *queue) consumePostings(b *testing.B, database *pgtest.Server, batchSize, n int) float64 {
	b.Helper()
	url, drop, err := database.Schema(b.Context())
	check(b, err)
	defer func() { check(b, drop(b.Context())) }()
	config := must(pgxpool.ParseConfig(url))(b)
	config.MaxConns = postingConnections
	pool := must(pgxpool.NewWithConfig(b.Context(), config))(b)
	defer pool.Close()
	must(pool.Exec(b.Context(), must(inbox.DDL("postgres", ""))(b)+"CREATE TABLE ledger (id text, account text, cents bigint)"))(b)
	in := must(inbox.New(inbox.Config{RedeliveryWindow: 7 * 24 * time.Hour}))(b)
	handler := consumer.Inbox(in, sqltx.PostgresDB(pool), insertPosting)
	if batchSize > 0 {
		handler = consumer.InboxBatch(in, sqltx.PostgresDB(pool), insertPostings)
	}
	reader := q.source
	reader.Group = uniqueName()
	createTopics(b, q.URL, queuePartitions, nil, q.name+"."+reader.Group+".parked", q.name+"."+reader.Group+".dead")
	c := must(consumer.New(consumer.Config{
		Name: "bench", Broker: openBroker(b, reader), ID: consumer.Header(consumer.HeaderEventID), Handler: handler, BatchSize: batchSize,
		Logger: slog.New(slog.NewTextHandler(b.Output(), &slog.HandlerOptions{Level: slog.LevelError})),
	}))(b)
	stop := runInBackground(b, c.Run)
	defer stop()
	first, start := awaitFinished(b, c, n/10), time.Now()
	rate := float64(awaitFinished(b, c, n)-first) / time.Since(start).Seconds()
	stop()
	var rows, events int
	check(b, pool.QueryRow(b.Context(), "SELECT count(*), count(DISTINCT id) FROM ledger").Scan(&rows, &events))
	if rows != events || rows < n*8/10 {
		b.Fatalf("the ledger has %d rows of %d events after %d messages", rows, events, n)
	}
	return rate
}

// awaitFinished waits until the consumer has finished at least n messages, and returns their number.
func awaitFinished(b *testing.B, c *consumer.Consumer, n int) int {
	b.Helper()
	// Stats visits every message in flight, so a short interval would slow the consumer down.
	for ctx := timeoutContext(b); ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		if s := c.Stats(); int(s.Received-s.InFlight) >= n {
			return int(s.Received - s.InFlight)
		}
	}
	b.Fatalf("the consumer stalled: stats = %+v", c.Stats())
	return 0
}

func insertPosting(ctx context.Context, m *consumer.Message, tx pgx.Tx) (warifu.Completion, error) {
	var p posting
	if err := json.Unmarshal(m.Body, &p); err != nil {
		return warifu.Completion{}, err
	}
	_, err := tx.Exec(ctx, "INSERT INTO ledger VALUES ($1, $2, $3)", p.ID, p.Account, p.Cents)
	return warifu.Completion{}, err
}

func insertPostings(ctx context.Context, items []consumer.Item, tx pgx.Tx) error {
	ids, accounts, cents := make([]string, len(items)), make([]string, len(items)), make([]int64, len(items))
	for i := range items {
		var p posting
		if err := json.Unmarshal(items[i].Message.Body, &p); err != nil {
			return err
		}
		ids[i], accounts[i], cents[i] = p.ID, p.Account, p.Cents
		items[i].Complete(warifu.Completion{}) // it counts only if the transaction commits
	}
	_, err := tx.Exec(ctx, "INSERT INTO ledger SELECT * FROM unnest($1::text[], $2::text[], $3::bigint[])", ids, accounts, cents)
	return err
}
