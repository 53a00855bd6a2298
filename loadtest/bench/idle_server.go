package main

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
)

// counters are running totals of a server's work, by their label in the report.
type counters map[string]float64

const (
	rowsRead  = "rows and index entries read"
	pagesRead = "pages read, autovacuum included"
	kibRead   = "KiB read by the process"
	cpuMillis = "server CPU ms"

	readyAtCount = "Bloom filter ready before the idle minutes (1 or 0)"
)

// databaseReads selects the rows and pages read from all of Warifu's tables. Scans of dead index
// entries increase only the page count.
const databaseReads = `SELECT
  ((SELECT sum(seq_tup_read) FROM pg_stat_user_tables) + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes))::FLOAT8,
  (SELECT sum(heap_blks_read + heap_blks_hit + coalesce(idx_blks_read + idx_blks_hit, 0)) FROM pg_statio_user_tables)::FLOAT8`

// readCounters returns a store's counters, including those of its server process if t is not nil.
func readCounters(ctx context.Context, store *preloadedStore, t *target) (counters, error) {
	c := counters{}
	if store.url != "" {
		var rows, pages float64
		if err := withConn(ctx, store.url, func(ctx context.Context, conn *pgx.Conn) error {
			return conn.QueryRow(ctx, databaseReads).Scan(&rows, &pages)
		}); err != nil {
			return nil, err
		}
		c[rowsRead], c[pagesRead] = rows, pages
	}
	if t == nil {
		return c, nil
	}
	seconds, err := t.cpu()
	c[cpuMillis] = seconds * 1000
	if err == nil && store.url == "" {
		c[kibRead], err = t.readProc("io", "rchar:")
		c[kibRead] /= 1024
	}
	return c, err
}

type idleServer struct {
	store  *preloadedStore
	server *target

	before    counters // before the server starts
	started   counters // after the startup scan that builds the Bloom filter
	afterIdle counters // at the end of the idle period
	ready     float64  // 1 if that scan ended before the idle period; if 0, the idle counts may include it
}

// idleServerReads measures how much data servers without traffic read, during startup and per minute
// afterwards. CPU contention does not affect these counts, so the servers run concurrently.
func idleServerReads(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	var servers []*idleServer
	for _, kind := range []storeKind{embedded, postgreSQL} {
		small, large, err := f.preloads.smallAndLarge(ctx, kind)
		if err != nil {
			return nil, err
		}
		servers = append(servers, &idleServer{store: small}, &idleServer{store: large})
	}
	if err := f.sampleIdleServers(ctx, servers); err != nil {
		return nil, err
	}
	e := &ratio.Experiment{Name: f.name, Once: true}
	for _, srv := range servers {
		srv.report(e, f.opts.idle)
	}
	return e, nil
}

// vacuum removes the dead rows left from filling the store. Autovacuum would otherwise read the
// whole table while the server's reads are counted.
func (s *preloadedStore) vacuum(ctx context.Context) error {
	if s.url == "" {
		return nil
	}
	return execAt(ctx, s.url, "VACUUM (ANALYZE) claims")
}

// sampleIdleServers starts the servers and reads their counters.
func (f *fixture) sampleIdleServers(ctx context.Context, servers []*idleServer) (err error) {
	for _, srv := range servers {
		if err := srv.store.vacuum(ctx); err != nil {
			return err
		}
	}
	for _, srv := range servers {
		if srv.before, err = readCounters(ctx, srv.store, nil); err != nil {
			return err
		}
		if srv.server, err = f.startOn(ctx, srv.store); err != nil {
			return err
		}
	}
	for _, srv := range servers {
		if err := srv.server.awaitFilter(ctx); err != nil {
			return err
		}
	}
	// Wait (15 s by default) for the startup reads to show in PostgreSQL's statistics, which lag by
	// up to 10 s.
	if err := backoff.Sleep(ctx, f.opts.idle/8); err != nil {
		return err
	}
	for _, srv := range servers {
		if srv.ready, err = srv.server.filterReady(ctx); err != nil {
			return err
		}
		if srv.started, err = readCounters(ctx, srv.store, srv.server); err != nil {
			return err
		}
	}
	if err := backoff.Sleep(ctx, f.opts.idle); err != nil {
		return err
	}
	for _, srv := range servers {
		if srv.afterIdle, err = readCounters(ctx, srv.store, srv.server); err != nil {
			return err
		}
	}
	return nil
}

func (srv *idleServer) report(e *ratio.Experiment, window time.Duration) {
	s := measure.Sample{Ops: 1, Seconds: window.Seconds(), Extra: map[string]float64{}}
	add := func(label string, value float64) {
		s.Extra[label] = value
		e.Floors = append(e.Floors, ratio.Floor{ID: e.Name, What: srv.store.name + ": " + label, Side: srv.store.name, Key: label})
	}
	for _, label := range slices.Sorted(maps.Keys(srv.afterIdle)) {
		add(label+", at the start", srv.started[label]-srv.before[label])
		add(label+", per idle minute", (srv.afterIdle[label]-srv.started[label])/window.Minutes())
	}
	add(readyAtCount, srv.ready)
	e.Sides = append(e.Sides, ratio.Side{Name: srv.store.name, Measure: func(context.Context, int) (measure.Sample, error) { return s, nil }})
}
