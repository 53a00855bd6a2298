package mitm

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// The proxy can make PostgreSQL imitate CockroachDB's commit protocol. It does so when
// Config.Announce contains crdb_version, the parameter by which clients recognize CockroachDB.
//
// On CockroachDB, RELEASE SAVEPOINT cockroach_restart commits, and the following COMMIT does
// nothing. PostgreSQL does not commit at RELEASE, so the proxy sends a COMMIT before it replies. It
// then opens an identical transaction and savepoint for the client's own COMMIT or ROLLBACK. If the
// proxy's COMMIT fails, the client gets that error for its RELEASE. The new transaction is then
// aborted, so that ROLLBACK TO SAVEPOINT starts a fresh attempt.
//
// Faults that a test injects never come between the RELEASE and the proxy's COMMIT. The RELEASE
// must be a separate statement, and the last one of its round trip.

var releaseRestart = regexp.MustCompile(`(?is)^\s*release\s+(savepoint\s+)?"?cockroach_restart"?\s*;?\s*$`)

func (t *trip) releasesRestart() bool {
	return len(t.SQL) > 0 && releaseRestart.MatchString(t.SQL[len(t.SQL)-1])
}

// commitAtRelease commits the transaction and returns the reply for the client.
func (s *session) commitAtRelease(released *reply) (*reply, error) {
	committed, err := s.query("COMMIT")
	if err != nil {
		return nil, err
	}
	for _, sql := range []string{cmp.Or(s.begin, "BEGIN"), "SAVEPOINT cockroach_restart"} {
		if err := s.command(sql); err != nil {
			return nil, err
		}
	}
	if !committed.failed {
		return released, nil
	}
	if err := s.abort(); err != nil {
		return nil, err
	}
	ready := len(committed.frames) - 1
	committed.frames[ready] = encode(&pgproto3.ReadyForQuery{TxStatus: s.status})
	committed.status = s.status
	return committed, nil
}

var systemTime = regexp.MustCompile(`(?i)\s+as\s+of\s+system\s+time\s+('[^']*'|[a-z_]+\([^)]*\))`)

// WithoutSystemTime removes AS OF SYSTEM TIME, which PostgreSQL does not support.
func WithoutSystemTime(sql string) string {
	if !strings.Contains(strings.ToLower(sql), "system") {
		return sql // the pattern is slow, and the proxy passes every statement through here
	}
	return systemTime.ReplaceAllString(sql, "")
}

var (
	indexHint = regexp.MustCompile(`@\{FORCE_INDEX=[^}]*\}`)
	parameter = regexp.MustCompile(`\$\d+::\w+(\[\])?`)
)

// ForPostgres removes CockroachDB's index hints, transaction priority and AS OF SYSTEM TIME.
func ForPostgres(sql string) string {
	sql = strings.Replace(sql, "BEGIN PRIORITY HIGH", "BEGIN", 1)
	return indexHint.ReplaceAllString(WithoutSystemTime(sql), "")
}

// ExplainAs is ForPostgres, except that it replaces an EXPLAIN with a statement that takes the same
// parameters and returns the given plan.
func ExplainAs(sql, plan string) string {
	if !strings.HasPrefix(sql, "EXPLAIN ") {
		return ForPostgres(sql)
	}
	return "SELECT $plan$" + plan + "$plan$ FROM (SELECT " + strings.Join(parameter.FindAllString(sql, -1), ", ") + ") AS parameters"
}

// CockroachParameters returns the CockroachDB startup parameters that PostgreSQL 15 rejects, or
// accepts only from a superuser.
func CockroachParameters() []string {
	return []string{
		"deadlock_timeout",
		"default_transaction_quality_of_service",
		"default_transaction_use_follower_reads",
		"enable_durable_locking_for_serializable",
		"enable_implicit_transaction_for_batch_statements",
		"inject_retry_errors_enabled",
		"kv_transaction_buffered_writes_enabled",
		"results_buffer_size",
		"transaction_rows_read_err",
		"transaction_rows_written_err",
	}
}

// announcements encodes Config.Announce as ParameterStatus messages for the client, sorted by name.
func (p *Proxy) announcements() []byte {
	var out []byte
	for _, name := range slices.Sorted(maps.Keys(p.config.Announce)) {
		out = append(out, encode(&pgproto3.ParameterStatus{Name: name, Value: p.config.Announce[name]})...)
	}
	return out
}
