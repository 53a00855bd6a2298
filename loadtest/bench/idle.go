package main

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	"github.com/warifu/warifu/sdk/go/backoff"
)

// counters are running totals of a server's work, by their label in the report.
type counters map[string]float64

const (
	rowsRead  = "rows and index entries read"
	pagesRead = "pages read, autovacuum included"
	kibRead   = "KiB read by the process"
	cpuMillis = "server CPU ms"
)

// databaseReads covers all of Warifu's tables. Dead index entries show only in the pages.
const databaseReads = `SELECT
  ((SELECT sum(seq_tup_read) FROM pg_stat_user_tables) + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes))::FLOAT8,
  (SELECT sum(heap_blks_read + heap_blks_hit + coalesce(idx_blks_read + idx_blks_hit, 0)) FROM pg_statio_user_tables)::FLOAT8`

// readCounters returns the counters of store l, and those of its server unless t is nil.
func readCounters(ctx context.Context, l *loaded, t *target) (counters, error) {
	c := counters{}
	if l.url != "" {
		var rows, pages float64
		if err := withConn(ctx, l.url, func(ctx context.Context, conn *pgx.Conn) error {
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
	if err == nil && l.url == "" {
		c[kibRead], err = t.proc("io", "rchar:")
		c[kibRead] /= 1024
	}
	return c, err
}

// idler is an idle server and its counters at each reading.
type idler struct {
	store    *loaded
	server   *target
	readings []counters
}

// idle measures what servers without traffic read: at their start, and per minute
// after it. These are counts and not rates, so the servers run at the same time.
func idle(ctx context.Context, f *folder) (*ratio.Experiment, error) {
	var idlers []*idler
	for _, kind := range []storeKind{embedded, postgreSQL} {
		small, large, err := f.preloads.both(ctx, kind)
		if err != nil {
			return nil, err
		}
		idlers = append(idlers, &idler{store: small}, &idler{store: large})
	}
	if err := f.watch(ctx, idlers); err != nil {
		return nil, err
	}
	e := &ratio.Experiment{Name: f.name, Once: true}
	for _, i := range idlers {
		i.report(e, f.opts.idle)
	}
	return e, nil
}

// watch starts the servers and takes three readings: before the start, once the
// start's scan is over, and -idle later.
func (f *folder) watch(ctx context.Context, idlers []*idler) (err error) {
	if err := readAll(ctx, idlers); err != nil {
		return err
	}
	for _, i := range idlers {
		if i.server, err = f.startOn(ctx, i.store); err != nil {
			return err
		}
	}
	for _, i := range idlers {
		if err := i.server.awaitFilter(ctx); err != nil {
			return err
		}
	}
	// PostgreSQL publishes a backend's statistics up to 10 s late.
	for _, wait := range []time.Duration{f.opts.idle / 8, f.opts.idle} {
		if err := backoff.Sleep(ctx, wait); err != nil {
			return err
		}
		if err := readAll(ctx, idlers); err != nil {
			return err
		}
	}
	return nil
}

func readAll(ctx context.Context, idlers []*idler) error {
	for _, i := range idlers {
		c, err := readCounters(ctx, i.store, i.server)
		if err != nil {
			return err
		}
		i.readings = append(i.readings, c)
	}
	return nil
}

// report adds the idler to e.
func (i *idler) report(e *ratio.Experiment, window time.Duration) {
	r := i.readings
	s := measure.Sample{Ops: 1, Seconds: window.Seconds(), Extra: map[string]float64{}}
	add := func(label string, value float64) {
		s.Extra[label] = value
		e.Floors = append(e.Floors, ratio.Floor{ID: e.Name, What: i.store.name + ": " + label, Side: i.store.name, Key: label})
	}
	for _, label := range slices.Sorted(maps.Keys(r[2])) {
		add(label+", at the start", r[1][label]-r[0][label])
		add(label+", per idle minute", (r[2][label]-r[1][label])/window.Minutes())
	}
	e.Sides = append(e.Sides, ratio.Side{Name: i.store.name, Measure: func(context.Context, int) (measure.Sample, error) { return s, nil }})
}
