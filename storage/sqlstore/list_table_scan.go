package sqlstore

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// PostgreSQL stores rows in the order of their writes. A search in key order thus reads one disk
// page per record, and takes ten times as long as a sequential scan of the table. But a sequential
// scan cannot be split into requests, because an update may move a row to a page already passed.
//
// So a long search starts one sequential scan in the background, and continues slowly in key order.
// When the scan ends, the search takes its next pages from the result. The scan only saves time: if
// it fails, or the search moves to another server, the cursor still works. CockroachDB stores rows
// in key order, and needs none of this.

const (
	// tableScanAfter is how long a search runs before it starts a scan.
	tableScanAfter = time.Second
	// tableScanWait is how long each page waits for a running scan.
	tableScanWait = 100 * time.Millisecond
	// tableScanIdle is how long a scan, or its result, outlives the search's latest request.
	tableScanIdle = 5 * time.Second
	// tableScanTimeout bounds the time for which a scan's snapshot delays vacuums.
	tableScanTimeout = 5 * time.Minute
)

// These statements have no files, because the plan checks must reject a sequential scan in any other.
var (
	sqlTableScanSettings = sqlText{postgres: `SELECT
  set_config('enable_seqscan', 'on', true), set_config('enable_indexscan', 'off', true), set_config('enable_indexonlyscan', 'off', true),
  set_config('max_parallel_workers_per_gather', '0', true), set_config('statement_timeout', $1::TEXT, true)`}

	// sqlTableScan has the parameters of list.sql, with a lock's key in place of the shard. It scans
	// only if a sample of 256 pages shows more records in the key range than pages in the table, and
	// no other server is scanning it. The lock includes the table's OID, because all schemas of a
	// database share advisory locks. Each row starts with the decision, and there is always a row.
	sqlTableScan = sqlText{postgres: `WITH
  size AS MATERIALIZED (SELECT greatest(pg_relation_size('claim_records') / current_setting('block_size')::INT8, 1) AS pages),
  decision AS MATERIALIZED (
    SELECT CASE WHEN count(*) >= (SELECT least(pages, 256) FROM size)
      THEN pg_try_advisory_xact_lock($1::INT4, 'claim_records'::REGCLASS::INT4) ELSE false END AS scan
    FROM claim_records AS c TABLESAMPLE SYSTEM ((SELECT least(100, 25600.0 / pages) FROM size))
    WHERE ` + inTableScanRange + `
  )
SELECT d.scan, l.* FROM decision AS d LEFT JOIN (
  SELECT
    c.key,
    c.state, c.version, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
    c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
    c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.progress, c.step_state, c.steps, c.spilled,
    c.outcome, c.result_info, CASE WHEN octet_length(c.result) <= 1024 THEN c.result END
  FROM claim_records AS c
  WHERE (SELECT scan FROM decision) AND ` + inTableScanRange + `
    AND coalesce(c.attempt, 1) >= $7::INT8 AND coalesce(c.claimed_at <= $8::TIMESTAMPTZ, c.fence <= $9::INT8)
    AND (c.expires_at > $10::TIMESTAMPTZ OR c.state IN (1, 3)) AND coalesce(c.outcome, 0) = ANY ($11::INT2[])
    AND CASE WHEN c.state = 1 AND c.hold AND c.lease_until <= $5::TIMESTAMPTZ THEN 3 ELSE c.state END = ANY ($6::INT2[])
  ORDER BY c.key
  LIMIT $4::INT8
) AS l ON true`}
)

const (
	inTableScanRange       = `c.key >= $2::BYTEA AND c.key <= $3::BYTEA`
	tableScanLock    int32 = 0x77617269 // "wari"
)

// tableScans holds a store's one scan.
type tableScans struct {
	mu struct {
		sync.Mutex
		current *tableScan
		closed  bool
	}
}

// tableScan is a sequential scan for one search.
type tableScan struct {
	search storage.List // see listing.search
	began  claim.Time
	from   claim.Key
	cancel context.CancelFunc
	idle   *time.Timer
	done   chan struct{}
	result *listing // set before done is closed; nil if the scan was skipped or failed
}

// search returns the part of the request that all of its pages share.
func (l *listing) search() storage.List {
	search := l.List
	search.Cursor, search.Limit, search.ScanLimit = nil, 0, 0
	return search
}

// startTableScan starts a scan after a page of a long search has found nothing. The scan takes one
// of the activity pool's two connections, because the other pools' callers cannot wait as long.
func (s *Store) startTableScan(ctx context.Context, list *listing) {
	if s.dialect != Postgres || s.cfg.poolSizes().activity < activityConns ||
		list.ScanLimit <= 0 || len(list.records) > 0 || list.horizon == nil || list.now.Sub(list.began) < tableScanAfter {
		return
	}
	scans := &s.tableScans
	scans.mu.Lock()
	defer scans.mu.Unlock()
	if scans.mu.current != nil || scans.mu.closed {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), tableScanTimeout)
	scan := &tableScan{search: list.search(), began: list.began, from: *list.horizon, cancel: cancel, done: make(chan struct{})}
	scan.idle = time.AfterFunc(tableScanIdle, func() { scans.drop(scan) })
	scans.mu.current = scan
	rest := &listing{List: scan.search, from: scan.from, to: list.to, states: list.states, now: list.now}
	go func() { // drop waits for it
		defer close(scan.done)
		if scanned, err := s.scanTable(ctx, rest); err == nil && scanned {
			scan.result = rest
		} else if err != nil && ctx.Err() == nil {
			s.cfg.Logger.WarnContext(ctx, "a table scan failed, so a search continues more slowly", "error", err)
		}
	}()
}

// scanTable reads the first matches of the whole key range into list.
func (s *Store) scanTable(ctx context.Context, list *listing) (scanned bool, err error) {
	read := func(r row) error {
		if scanned = r.bool(); r.values[r.next] == nil {
			return nil
		}
		return list.readRecord(r)
	}
	err = s.try(ctx, s.activity, readsUnconfirmed, false, func(ctx context.Context, t *txn) error {
		return t.run(ctx, readsUnconfirmed,
			query{sql: sqlTableScanSettings, args: []any{millis(tableScanTimeout)}},
			query{sql: sqlTableScan, args: append([]any{tableScanLock}, list.rangeAndFilterArgs(&list.to, filteredScanLimit)...), row: read})
	})
	if len(list.records) == filteredScanLimit {
		list.lowerHorizon(slices.MaxFunc(list.records, byKey).Key)
	}
	return scanned, err
}

// find returns the scan of a search, or nil, and keeps it alive.
func (t *tableScans) find(list *listing) *tableScan {
	t.mu.Lock()
	defer t.mu.Unlock()
	scan := t.mu.current
	if scan == nil || scan.began != list.began || less(&list.from, &scan.from) || !reflect.DeepEqual(scan.search, list.search()) {
		return nil
	}
	scan.idle.Reset(tableScanIdle)
	return scan
}

// fill waits briefly for a search's scan, and gives list the result. It reports whether it did.
func (t *tableScans) fill(ctx context.Context, list *listing) bool {
	scan := t.find(list)
	if scan == nil {
		return false
	}
	select {
	case <-scan.done:
	case <-time.After(tableScanWait):
		return false
	case <-ctx.Done():
		return false
	}
	found := scan.result
	if found == nil {
		return false // it stays until it is idle, so that the search does not start it again
	}
	if found.horizon != nil && !less(&list.after, found.horizon) {
		t.drop(scan)
		return false
	}
	list.records, list.horizon, list.now = slices.Clone(found.records), found.horizon, found.now
	return true
}

// finish makes room for another search's scan.
func (t *tableScans) finish(list *listing) {
	if scan := t.find(list); scan != nil {
		t.drop(scan)
	}
}

func (t *tableScans) drop(scan *tableScan) {
	t.mu.Lock()
	scan.idle.Stop()
	t.mu.Unlock()
	scan.cancel()
	<-scan.done // the next scan must not take a second connection
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.current == scan {
		t.mu.current = nil
	}
}

func (t *tableScans) close() {
	t.mu.Lock()
	scan := t.mu.current
	t.mu.closed = true
	t.mu.Unlock()
	if scan != nil {
		t.drop(scan)
	}
}
