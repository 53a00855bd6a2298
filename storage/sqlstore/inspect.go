package sqlstore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// pings is how many times Inspect reads the database's clock. It uses the fastest round trip.
const pings = 5

// Inspection describes a database for diagnostics, including settings that Open would reject.
type Inspection struct {
	Address    string // host:port of the connected server
	TLS        string // TLS version; empty if the connection is not encrypted
	Dialect    Dialect
	Named      Dialect // the dialect of the URL's scheme
	Version    string  // as reported by the server
	VersionMin string
	TooOld     bool
	// Advisories describes the known ways in which this CockroachDB release can lose data, if any.
	Advisories string
	// Isolation is the level in effect, and Wanted is the level that the store requests.
	Isolation, Wanted Isolation
	Encoding          string // empty on CockroachDB, which has only UTF-8
	ReadOnly          bool   // the database is a standby or is set to read-only

	// Offset is how far the database's clock is ahead of the caller's. Its error is at most half of
	// RoundTrip.
	Offset, RoundTrip time.Duration

	Connections Connections

	// Pooled is true if the connection goes through a pooler such as PgBouncer. The store then
	// applies its session settings in each transaction.
	Pooled bool
	// Durability is zero on CockroachDB, which always commits to a quorum.
	Durability Durability
	// MissingGrants are the GRANT statements that the role still needs.
	MissingGrants string
}

// Connections describes the connection limit. Max and InUse are zero on CockroachDB, which does not
// expose them to ordinary users.
type Connections struct {
	Max    int64 // limit for this role and database
	InUse  int64 // open connections across all roles and databases
	Server int64 // connections that one Warifu server needs with this configuration
}

// Inspect connects as Open does and reports the database's settings without validating them. It
// also compares the database's clock with the given one. It fails only if it cannot connect or
// query.
func Inspect(ctx context.Context, c Config, now func() time.Time) (Inspection, error) {
	c, err := c.withDefaults()
	if err != nil {
		return Inspection{}, fmt.Errorf("sqlstore: %w", err)
	}
	var out Inspection
	err = withDiagnosticConn(ctx, c, func(ctx context.Context, conn *pgx.Conn) error {
		out = inspectHandshake(c, conn)
		if err := out.read(ctx, conn); err != nil {
			return err
		}
		if err := out.readSafety(ctx, conn); err != nil {
			return err
		}
		return out.measureClock(ctx, conn, now)
	})
	return out, err
}

// inspectHandshake fills in the fields that need no query.
func inspectHandshake(c Config, conn *pgx.Conn) Inspection {
	pg := conn.PgConn()
	named, _, _ := parseURL(c.URL) // the URL was already parsed to connect
	out := Inspection{
		Address: pg.Conn().RemoteAddr().String(), TLS: tlsVersion(pg.Conn()),
		Dialect: serverDialect(pg), Named: named,
		Version: pg.ParameterStatus("server_version"), Wanted: named.isolation(c.Isolation),
		Connections: Connections{Server: int64(c.poolSizes().total())},
		Pooled:      behindPooler(conn),
	}
	oldest := version{PostgresMajorMin, 0}
	if out.Dialect == Cockroach {
		out.Version = pg.ParameterStatus("crdb_version")
		out.Advisories = advisoriesFor(out.Version)
		oldest = version{CockroachMajorMin, CockroachMinorMin}
	} else {
		out.Encoding = pg.ParameterStatus("server_encoding")
	}
	out.VersionMin = fmt.Sprintf("%d.%d", oldest.major, oldest.minor)
	out.TooOld = !parseVersion(out.Version).atLeast(oldest)
	return out
}

// postgresConnections reads the connection limit and the number in use. It excludes the connections
// reserved for superusers, and those that PostgreSQL 16 reserves for a role whose privileges the login
// lacks. Earlier versions have neither that setting nor that role. In the catalogs, -1 means unlimited.
const postgresConnections = `
SELECT
  least(
    current_setting('max_connections')::INT8 - current_setting('superuser_reserved_connections')::INT8 - coalesce((
      SELECT current_setting('reserved_connections', true)::INT8 FROM pg_roles
      WHERE rolname = 'pg_use_reserved_connections' AND NOT pg_has_role(session_user, oid, 'USAGE')
    ), 0),
    (SELECT CASE WHEN datconnlimit < 0 THEN NULL ELSE datconnlimit END FROM pg_database WHERE datname = current_database()),
    (SELECT CASE WHEN rolconnlimit < 0 THEN NULL ELSE rolconnlimit END FROM pg_roles WHERE rolname = session_user)
  )::INT8,
  (SELECT count(*) FROM pg_stat_activity WHERE datname IS NOT NULL AND usename IS NOT NULL)`

func (i *Inspection) read(ctx context.Context, conn *pgx.Conn) error {
	var isolation, readOnly string
	if err := conn.QueryRow(ctx, "SHOW transaction_isolation").Scan(&isolation); err != nil {
		return fmt.Errorf("sqlstore: read the isolation level: %w", err)
	}
	if err := conn.QueryRow(ctx, "SHOW transaction_read_only").Scan(&readOnly); err != nil {
		return fmt.Errorf("sqlstore: check whether the database is read-only: %w", err)
	}
	i.Isolation, i.ReadOnly = Isolation(isolation), readOnly == "on"
	if i.Dialect != Postgres {
		return nil
	}
	if err := conn.QueryRow(ctx, postgresConnections).Scan(&i.Connections.Max, &i.Connections.InUse); err != nil {
		return fmt.Errorf("sqlstore: read the connection limit: %w", err)
	}
	return nil
}

// measureClock estimates the clock offset, assuming that the database reads its clock halfway
// through the round trip.
func (i *Inspection) measureClock(ctx context.Context, conn *pgx.Conn, now func() time.Time) error {
	for n := range pings {
		var dbTime time.Time
		before := now()
		if err := conn.QueryRow(ctx, sqlClock.of(serverDialect(conn.PgConn()))).Scan(&dbTime); err != nil {
			return fmt.Errorf("sqlstore: read the clock: %w", err)
		}
		if took := now().Sub(before); n == 0 || took < i.RoundTrip {
			i.RoundTrip, i.Offset = took, dbTime.Sub(before.Add(took/2))
		}
	}
	return nil
}

// withDiagnosticConn calls fn with a connection that is configured like a store's. It prefers the
// primary and falls back to a standby. Behind a pooler, fn starts inside a transaction that is
// never committed.
func withDiagnosticConn(ctx context.Context, c Config, fn func(context.Context, *pgx.Conn) error) (err error) {
	dialer, err := newConnector(c, poolTraffic, &route{})
	if err != nil {
		return err
	}
	dialer.pinned["lock_timeout"] = millis(c.CallTimeout) // wait longer for locks than a store does, because diagnostics do not retry
	conn, err := dialer.connect(ctx)
	if errors.Is(err, pgconn.ErrReadOnlyConnection) {
		dialer.config.ConnConfig.ValidateConnect = nil
		conn, err = dialer.connect(ctx)
	}
	if err != nil {
		return fmt.Errorf("sqlstore: connect: %w", err)
	}
	defer func() { err = errors.Join(err, conn.Close(context.WithoutCancel(ctx))) }()
	ctx, cancel := context.WithTimeout(ctx, c.SweepTimeout)
	defer cancel()
	if behindPooler(conn) {
		for _, q := range []query{dialer.begin(), dialer.setLocal()} {
			if _, err := conn.Exec(ctx, q.sql.postgres, q.args...); err != nil {
				return fmt.Errorf("sqlstore: apply the settings: %w", err)
			}
		}
	}
	return fn(ctx, conn)
}

func tlsVersion(c net.Conn) string {
	if secure, ok := c.(*tls.Conn); ok {
		return tls.VersionName(secure.ConnectionState().Version)
	}
	return ""
}
