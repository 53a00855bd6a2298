package sqlstore

import (
	"context"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
)

// Coverage records which statements the database has run without an error. Any
// number of stores may share one through Config.Coverage. The zero value is ready.
type Coverage struct{ ran sync.Map }

// otherStatements lists, by name, the statements to check that have no SQL file. It omits
// the statements that set up a connection: they differ behind a connection pooler, and nothing else
// runs unless they succeed. It also omits those that depend on the available system functions.
var otherStatements = map[string]sqlText{
	"recent_writes": sqlRecentWrites, "locked": sqlLocked,
	"scan_begin": sqlBeginScan, "sweep_begin": sqlBeginPast[sweepLag], "tally_begin": sqlBeginPast[tallyLag], "scan_commit": sqlCommitScan,
	"transaction_savepoint": {cockroach: "SAVEPOINT cockroach_restart"},
	"transaction_restart":   {cockroach: "ROLLBACK TO SAVEPOINT cockroach_restart"},
	"transaction_commit":    {cockroach: "RELEASE SAVEPOINT cockroach_restart", postgres: "commit"},
}

// Missing returns the sorted names of the dialect's statements that have not run,
// and how many statements the dialect has.
func (c *Coverage) Missing(d Dialect) (names []string, total int) {
	check := func(name, sql string) {
		if sql == "" {
			return
		}
		total++
		if _, ok := c.ran.Load(sql); !ok {
			names = append(names, name)
		}
	}
	for _, name := range statementNames() {
		check(name, statement(name).of(d))
	}
	for name, sql := range otherStatements {
		check(name, sql.of(d))
	}
	slices.Sort(names)
	return names, total
}

// CheckRestart runs a transaction that changes nothing and restarts once, as if after a conflict.
// The conformance tests use it to cover the restart statements, because they cannot provoke a real
// conflict reliably. It also covers the lookup that follows a restart of PostgreSQL.
func (s *Store) CheckRestart(ctx context.Context) error {
	if err := s.enter(ctx); err != nil {
		return err
	}
	defer s.leave()
	queries := []query{{sql: sqlClock}}
	if s.dialect == Postgres {
		queries = append(queries, new(writesFound).query(s.recent.all(), s.bounds()))
	}
	restarted := false
	return s.transact(ctx, s.traffic, func(ctx context.Context, tx pgx.Tx) error {
		if err := s.send(ctx, tx, queries); err != nil || restarted {
			return err
		}
		restarted = true
		return errRestart
	})
}

// coverageTracer is a pgx tracer, so it records the SQL that was actually sent.
type coverageTracer struct{ *Coverage }

type tracedSQL struct{}

func (coverageTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	return context.WithValue(ctx, tracedSQL{}, q.SQL)
}

func (t coverageTracer) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryEndData) {
	if q.Err == nil {
		t.ran.Store(ctx.Value(tracedSQL{}), true)
	}
}

func (coverageTracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (t coverageTracer) TraceBatchQuery(_ context.Context, _ *pgx.Conn, q pgx.TraceBatchQueryData) {
	if q.Err == nil {
		t.ran.Store(q.SQL, true)
	}
}

func (coverageTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}
