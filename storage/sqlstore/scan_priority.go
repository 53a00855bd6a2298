package sqlstore

import (
	"context"
	"slices"
	"time"
)

// On CockroachDB, a plain read waits for the locks of other transactions, even if it reads the past.
// One locked row would fail every scan that reaches it. A read at high priority instead moves the
// holder's commit time past its own, and returns the last committed version, as on PostgreSQL.
//
// The priority belongs to the transaction and not to the connection, because a write at high
// priority would abort the holder.

const (
	// sweepLag is how far in the past CockroachDB finds due records. The delete checks each one again.
	sweepLag = 10 * time.Second
	// tallyLag is how far in the past CockroachDB counts unfinished claims, so that counts do not
	// disturb writers.
	tallyLag = time.Second
)

// AS OF SYSTEM TIME takes no parameter, so these statements repeat the lags.
var (
	sqlBeginScan = sqlText{cockroach: "BEGIN PRIORITY HIGH"}
	sqlBeginPast = map[time.Duration]sqlText{
		sweepLag: {cockroach: "BEGIN PRIORITY HIGH AS OF SYSTEM TIME '-10s'"},
		tallyLag: {cockroach: "BEGIN PRIORITY HIGH AS OF SYSTEM TIME '-1s'"},
	}
	sqlCommitScan = sqlText{cockroach: "COMMIT"}
)

// execScan is exec for reads of claims that must not wait for a locked row. They must not write.
func (s *Store) execScan(ctx context.Context, p *pool, build func() []query) error {
	return s.execScanIn(ctx, p, sqlBeginScan, build)
}

// readsHistory reports whether execHistorical reads the past. Only tests set Config.Clock, and a
// historical read would miss the rows that they have just written.
func (s *Store) readsHistory() bool { return s.dialect == Cockroach && s.cfg.Clock == nil }

// execHistorical is execScan for background reads that may lag by sweepLag or tallyLag.
func (s *Store) execHistorical(ctx context.Context, lag time.Duration, build func() []query) error {
	if !s.readsHistory() {
		return s.execScan(ctx, s.sweeps, build)
	}
	return s.execScanIn(ctx, s.sweeps, sqlBeginPast[lag], build)
}

func (s *Store) execScanIn(ctx context.Context, p *pool, begin sqlText, build func() []query) error {
	return s.exec(ctx, p, readsUnconfirmed, func(*txn) []query {
		if s.dialect != Cockroach {
			return build()
		}
		return slices.Concat([]query{{sql: begin}}, build(), []query{{sql: sqlCommitScan}})
	})
}
