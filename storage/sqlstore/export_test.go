package sqlstore

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/storage/claim"
)

// OptimisticBatchMin is the smallest batch that is inserted optimistically, on the assumption that all its keys are new.
const OptimisticBatchMin = optimisticBatchMin

// GapExceptionsMax is how many remaining leases a leaseGap, a time range that readers skip, can list.
const GapExceptionsMax = gapExceptionsMax

// RecentWritesMax is how many writes a store looks up after a restore.
const RecentWritesMax = recentWritesMax

// StatementSQL returns the SQL of a named statement in a dialect, or "" if the dialect has none.
func StatementSQL(name string, d Dialect) string { return statement(name).of(d) }

// PlannedStatements names the statements whose plans are checked.
func PlannedStatements(d Dialect) []string { return claimStatements(d) }

// SampleArgs returns the values for which CockroachDB plans a statement.
func SampleArgs(sql string) ([]any, error) { return exampleArgs(sql) }

// ShardOf returns a key's shard. Statements lock keys in shard order.
func ShardOf(k claim.Key) int16 { return shardOf(&k) }

// SetOptimistic makes the store insert its next batch optimistically, or puts it into the longest backoff.
func (s *Store) SetOptimistic(optimistic bool) {
	s.optimistic.mu.Lock()
	defer s.optimistic.mu.Unlock()
	s.optimistic.mu.length, s.optimistic.mu.successes, s.optimistic.mu.remaining = 0, 0, backoffBatchesMax
	if optimistic {
		s.optimistic.mu.remaining = 0
	}
}

// SetCallTimeout changes the timeout of traffic and sweeps on an idle store.
// Config.CallTimeout would also bound Open.
func (s *Store) SetCallTimeout(d time.Duration) { s.traffic.callTimeout, s.sweeps.callTimeout = d, d }

// AwaitConnections waits for the connections that Open starts in the background. Each runs a set-up
// statement, which a proxy would otherwise count among the trips of a later call.
func (s *Store) AwaitConnections(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, p := range []*pool{s.traffic, s.sweeps, s.probe} { // the activity pool connects on first use
		for range p.Config().MinConns {
			conn, err := p.Acquire(ctx)
			if err != nil {
				return err
			}
			defer conn.Release() // held, so that the next Acquire needs another connection
		}
	}
	return nil
}

// TableScanLock is the first key of the advisory lock that a table scan takes.
const TableScanLock = tableScanLock

// AwaitTableScan waits for the table scan of a search, and reports whether there is one with a result.
func (s *Store) AwaitTableScan() bool {
	s.tableScans.mu.Lock()
	scan := s.tableScans.mu.current
	s.tableScans.mu.Unlock()
	if scan == nil {
		return false
	}
	<-scan.done
	return scan.result != nil
}

// ReleasedListCursor is the cursor with which a released server continues on the primary key.
func ReleasedListCursor(after claim.Key) []byte {
	return cursorPos{expiry: primaryKeyScan, key: after}.encode(listCursor)
}

// SetListLeasesMax changes how many leases a page sorts, on an idle store.
func (s *Store) SetListLeasesMax(n int64) { s.listLeasesMax = n }

// Setting returns a setting's value on a traffic connection and on a sweep connection.
func (s *Store) Setting(ctx context.Context, name string) (traffic, sweeps string, err error) {
	const sql = "SELECT setting FROM pg_settings WHERE name = $1"
	if err := s.traffic.QueryRow(ctx, sql, name).Scan(&traffic); err != nil {
		return "", "", err
	}
	err = s.sweeps.QueryRow(ctx, sql, name).Scan(&sweeps)
	return traffic, sweeps, err
}

// ExecOnProbeConns runs a statement on every idle readiness connection. It simulates an
// administrator's change of a setting that reaches open connections.
func (s *Store) ExecOnProbeConns(ctx context.Context, sql string) error {
	for _, conn := range s.probe.AcquireAllIdle(ctx) {
		_, err := conn.Exec(ctx, sql, pgx.QueryExecModeSimpleProtocol)
		conn.Release()
		if err != nil {
			return err
		}
	}
	return nil
}

// ManualLoginChecks stops the periodic login checks, and returns a function that runs one.
func (s *Store) ManualLoginChecks() func(context.Context) {
	s.stopLoginChecks()
	s.loginChecks.Wait()
	return s.ageConnections
}
