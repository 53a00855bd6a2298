package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/loadtest/peers"
	"github.com/warifu/warifu/loadtest/process"
)

const fullStoreTenants = 8

// fullDatabases are two PostgreSQL servers with equally many records.
type fullDatabases struct {
	warifu, plain *fullDatabase
	tenantKeys    []string
}

// fullDatabase is a PostgreSQL server that is frozen between its measurements. Its checkpoints and
// vacuums thus slow its own side, and no other.
type fullDatabase struct {
	*postgres
	table eventTable
	population
	rowCount int64
	// due is how many of the loaded rows may be deleted. Time cannot pass quickly enough for rows to
	// expire at the rate of new ones, so half of them are loaded as expired, and the sweep's grace
	// period shrinks instead.
	due int
}

func (p *preloads) fullDatabases(ctx context.Context) (*fullDatabases, error) {
	if p.full != nil {
		return p.full, nil
	}
	f := p.fixture
	name, began := fmt.Sprintf("two databases, %s records each", formatCount(f.opts.records)), time.Now()
	p.progress("loading " + name)
	all := &fullDatabases{warifu: &fullDatabase{table: claimsTable}, plain: &fullDatabase{table: plainTable}}
	both := []*fullDatabase{all.warifu, all.plain}
	for _, db := range both {
		var err error
		if db.postgres, err = f.startPostgresWith(ctx, largeDatabaseSettings); err != nil {
			return nil, err
		}
		db.population = population{rows: f.opts.records, consumers: smallWorkers.Consumers, expired: f.opts.records / 2, now: began}
	}
	if err := all.writeFirstEvents(ctx, f.nested()); err != nil {
		return nil, err
	}
	if err := parallel(ctx, len(both), len(both), func(i int) error { return both[i].load(ctx) }); err != nil {
		return nil, fmt.Errorf("load %s: %w", name, err)
	}
	p.loaded(name, began, loadedInBulk)
	p.full = all
	return all, nil
}

// writeFirstEvents creates the tenants, and the rows that the bulk load copies.
func (d *fullDatabases) writeFirstEvents(ctx context.Context, f *fixture) (err error) {
	defer func() { err = errors.Join(err, f.close()) }()
	t, err := f.startWarifuOn(ctx, d.warifu.postgres)
	if err != nil {
		return err
	}
	if d.tenantKeys, err = f.createTenants(ctx, t, fullStoreTenants, "claim"); err != nil {
		return err
	}
	if err := d.plain.exec(ctx, peers.PostgresDoSchema); err != nil {
		return err
	}
	jobs := []job{{Role: "whole-table", Address: d.plain.url}}
	for _, key := range d.tenantKeys {
		jobs = append(jobs, job{Role: "whole-sdk", Address: t.url, Key: key})
	}
	for i := range jobs {
		jobs[i].Callers, jobs[i].Keys = 1, 1
		if _, err := jobs[i].run(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (d *fullDatabase) load(ctx context.Context) error {
	if err := bulkLoad(ctx, d.url, d.table, d.population); err != nil {
		return err
	}
	d.rowCount = int64(d.rows)
	// The vacuum is quick, because the rows are frozen. Without it, autovacuum would react to the load.
	for _, statement := range []string{"VACUUM " + d.table.name, "CHECKPOINT"} {
		if err := d.exec(ctx, statement); err != nil {
			return err
		}
	}
	return d.server.Pause()
}

// cutoff returns the expiry time before which rows may be deleted.
func (d *fullDatabase) cutoff() time.Time { return d.expiry(min(d.due, d.expired-1)) }

// databaseState holds cumulative figures, and the number of rows at both ends of the table.
type databaseState struct {
	recent         rowCounts
	due            int64
	walBytes, size float64
}

// state counts as recent the rows that expire after the given time.
func (d *fullDatabase) state(ctx context.Context, recent time.Time) (s databaseState, err error) {
	t := &d.table
	from := " FROM " + t.name + " WHERE " + t.indexPrefix + " AND " + t.expires
	err = d.admin.QueryRow(ctx, `SELECT pg_current_wal_insert_lsn() - '0/0', pg_total_relation_size('`+t.name+`'),
  (SELECT count(*)`+from+` < $1), count(*), count(*) FILTER (WHERE `+t.completed+`)`+from+` >= $2`,
		pgx.QueryExecModeExec, d.cutoff(), recent).Scan(&s.walBytes, &s.size, &s.due, &s.recent.claims, &s.recent.completions)
	if err != nil {
		return s, fmt.Errorf("postgres: measure %s: %w", t.name, err)
	}
	return s, nil
}

func (d *fullDatabase) cpu() (float64, error) { return process.FamilyCPUSeconds(d.pid) }

// sweepPlainTable deletes the due rows in batches, as a periodic job would.
func (d *fullDatabase) sweepPlainTable(ctx context.Context) error {
	const statement = `DELETE FROM plain_events WHERE ctid = ANY (ARRAY(
  SELECT ctid FROM plain_events WHERE expires < $1 ORDER BY expires LIMIT 1000))`
	for ctx.Err() == nil {
		if tag, err := d.admin.Exec(context.WithoutCancel(ctx), statement, d.cutoff()); err != nil || tag.RowsAffected() == 0 {
			return err
		}
	}
	return nil
}
