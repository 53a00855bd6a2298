package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

const (
	roleInboxBatch  = "inbox-batch"
	rolePlainInsert = "plain-insert"
	roleDoBatch     = "do-batch"
	roleDoEach      = "do-each"

	ledgerSchema = "CREATE TABLE ledger (id TEXT PRIMARY KEY, account TEXT NOT NULL, amount BIGINT NOT NULL)"
	ledgerInsert = "INSERT INTO ledger SELECT * FROM unnest($1::TEXT[], $2::TEXT[], $3::BIGINT[])"
)

// batches compares two roles that write batches of one size to a ledger. Each side has its own table, so that neither
// works on the other's index.
type batches struct {
	ours, against string
	size          int
	minRate       float64
}

func (b batches) build(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	db, t, err := f.startWithPlainTable(ctx, 0)
	if err != nil {
		return nil, err
	}
	ddl, err := inbox.DDL("postgres", "")
	if err != nil {
		return nil, err
	}
	var sides []ratio.Side
	for i, role := range []string{b.ours, b.against} {
		schema := fmt.Sprint("side", i)
		if err := db.exec(ctx, fmt.Sprintf("CREATE SCHEMA %s; SET LOCAL search_path = %[1]s; %s; %s", schema, ledgerSchema, ddl)); err != nil {
			return nil, err
		}
		j := t.job(role, 1)
		j.Keys, j.Ledger = b.size, db.url+"&pool_max_conns=64&search_path="+schema
		sides = append(sides, db.side(f, role, "SELECT count(*), count(*) FROM "+schema+".ledger", j))
	}
	return versus(f.name, sides[0], sides[1], b.minRate), nil
}

// posting is the content of an event.
type posting struct {
	id, account string
	amount      int64
}

// nextPostings returns a batch in which every tenth posting repeats one of the previous batch.
func nextPostings(previous []posting, size int) []posting {
	batch := make([]posting, size)
	for i := range batch {
		if i%10 == 9 && previous != nil {
			batch[i] = previous[i-1]
		} else {
			batch[i] = posting{randomUUID().String(), fmt.Sprint("account-", rand.N(10_000)), rand.Int64N(100_000)}
		}
	}
	return batch
}

func postingEvents(batch []posting) []warifu.Event {
	events := make([]warifu.Event, len(batch))
	for i, p := range batch {
		events[i] = warifu.Event{Consumer: consumer, ID: p.id, Digests: []warifu.Digest{digest.Raw(fmt.Append(nil, p.account, p.amount))}}
	}
	return events
}

type executor interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
}

func insertPostings(ctx context.Context, db executor, statement string, batch []posting) (int64, error) {
	ids, accounts, amounts := make([]string, len(batch)), make([]string, len(batch)), make([]int64, len(batch))
	for i, p := range batch {
		ids[i], accounts[i], amounts[i] = p.id, p.account, p.amount
	}
	tag, err := db.Exec(ctx, statement, ids, accounts, amounts)
	return tag.RowsAffected(), err
}

// postItems is the batch handler.
func postItems(ctx context.Context, db executor, batch []posting, items []warifu.Item) error {
	fresh := make([]posting, len(items))
	for i := range items {
		fresh[i] = batch[items[i].Index]
	}
	if _, err := insertPostings(ctx, db, ledgerInsert, fresh); err != nil {
		return err
	}
	for i := range items {
		items[i].Complete(warifu.Completion{})
	}
	return nil
}

// measureBatches counts deliveries. The parent checks the ledger against the events that were applied.
func measureBatches(ctx context.Context, j *job) (s measure.Sample, err error) {
	pool, errPool := pgxpool.New(ctx, j.Ledger)
	client, errClient := warifu.New(j.Address, warifu.WithAPIKey(j.Key))
	in, errInbox := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
	if err := errors.Join(errPool, errClient, errInbox); err != nil {
		return s, err
	}
	defer pool.Close()
	defer func() { err = errors.Join(err, client.Close()) }()
	var batch []posting
	var applied int64
	s, err = j.loop(ctx, func(ctx context.Context, _ int) (_ int, err error) {
		ctx, batch = context.WithoutCancel(ctx), nextPostings(batch, j.Keys)
		var results []warifu.BatchResult
		switch j.Role {
		case rolePlainInsert:
			inserted, err := insertPostings(ctx, pool, ledgerInsert+" ON CONFLICT DO NOTHING", batch)
			applied += inserted
			return len(batch), err
		case roleInboxBatch:
			results = inbox.RunBatch(ctx, in, sqltx.PostgresDB(pool), postingEvents(batch), func(ctx context.Context, items []warifu.Item, tx pgx.Tx) error {
				return postItems(ctx, tx, batch, items)
			})
		case roleDoBatch:
			results = client.DoBatch(ctx, postingEvents(batch), func(ctx context.Context, items []warifu.Item) error { return postItems(ctx, pool, batch, items) })
		default:
			results = doEach(ctx, client, pool, batch)
		}
		for i := range results {
			if err = cmp.Or(err, results[i].Err); results[i].Applied {
				applied++
			}
		}
		return len(batch), err
	})
	s.Extra = map[string]float64{totalClaims: float64(applied), totalCompletions: float64(applied)}
	return s, err
}

// doEach calls Do for all postings at once. Each inserts its own row.
func doEach(ctx context.Context, client *warifu.Client, pool *pgxpool.Pool, batch []posting) []warifu.BatchResult {
	results := make([]warifu.BatchResult, len(batch))
	var calls sync.WaitGroup
	for i, e := range postingEvents(batch) {
		calls.Go(func() {
			results[i].Result, results[i].Err = client.Do(ctx, e, func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
				_, err := pool.Exec(ctx, "INSERT INTO ledger VALUES ($1, $2, $3)", batch[i].id, batch[i].account, batch[i].amount)
				return warifu.Completion{}, err
			})
		})
	}
	calls.Wait()
	return results
}
