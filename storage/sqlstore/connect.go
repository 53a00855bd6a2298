package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// ErrMismatch means that the database does not match the URL's scheme, or has an unsupported
// configuration.
var ErrMismatch = errors.New("database configuration mismatch")

// errPoolerTimeout has the remedy in its text, because it reaches operators both as a startup error
// and as a failed readiness check. In session mode, a pooler leaves the clients beyond its pool size
// waiting, and does not say why.
var errPoolerTimeout = errors.New("the connection pooler provided no database connection " +
	"(in session mode, keep the sum of all servers' store_max_conns below its pool size; otherwise check that it reaches the database)")

var errPoolerFound = errors.New("a connection pooler was detected; reconnecting")

// Flags in a connection's CustomData.
const (
	flagPooled        = "warifu.pooled"
	flagNotReplicated = "warifu.not-replicated"
)

func behindPooler(conn *pgx.Conn) bool { return conn.PgConn().CustomData()[flagPooled] != nil }

// route remembers which database host and credentials work, and whether a connection pooler such as
// PgBouncer is in front of the host. All connection pools of a store share one route.
type route struct {
	pooled atomic.Bool
	host   atomic.Pointer[string] // host:port of the last successful connection
	login  login
}

// connector creates connections with the session settings for one kind of work, such as claims or
// sweeps.
type connector struct {
	session
	*route
	dialect Dialect
	config  *pgxpool.Config
	initial *credentials // those of Config.URL
	readURL func() (string, error)
	log     *slog.Logger
}

func newConnector(c Config, use purpose, r *route) (*connector, error) {
	dialect, url, err := parseURL(c.URL)
	if err != nil {
		return nil, err
	}
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, fmt.Errorf("sqlstore: parse the URL: %w", err)
	}
	if c.Pooler {
		if dialect != Postgres {
			return nil, fmt.Errorf("sqlstore: %w: pooler mode is not supported on CockroachDB", ErrMismatch)
		}
		r.pooled.Store(true)
	}
	conn := config.ConnConfig
	dialer := &connector{route: r, dialect: dialect, config: config, initial: &credentials{c.URL, &conn.Config}, readURL: c.ReadURL, log: c.Logger}
	if dialer.session, err = newSession(conn.RuntimeParams, dialect, c, use); err != nil {
		return nil, err
	}
	config.PingTimeout = pingTimeout // 0 would wait for ever on a half-open connection
	config.BeforeConnect = func(ctx context.Context, cfg *pgx.ConnConfig) error {
		dialer.prepareWithCredentials(ctx, cfg)
		return nil
	}
	conn.ConnectTimeout = c.ConnectTimeout
	conn.OnNotice = noteMissedReplication
	keepOpen := conn.OnPgError
	conn.OnPgError = func(pg *pgconn.PgConn, err *pgconn.PgError) bool {
		if _, rejected := rejectedParameter(err); rejected && dialect == Postgres {
			r.pooled.Store(true)
		}
		return keepOpen(pg, err)
	}
	if conn.ValidateConnect == nil { // accept only a primary, because a standby returns stale reads
		conn.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	return dialer, nil
}

// connect returns one connection outside any pool. Each host of the URL gets
// the full connect timeout.
func (c *connector) connect(ctx context.Context) (*pgx.Conn, error) {
	for {
		cfg := c.config.ConnConfig.Copy()
		pooled := c.prepareWithCredentials(ctx, cfg)
		conn, err := pgx.ConnectConfig(ctx, cfg)
		if err != nil && !pooled && c.pooled.Load() {
			continue // a pooler was just detected, so retry with settings that suit it; happens at most once
		}
		if name, rejected := rejectedParameter(err); rejected {
			err = c.parameterError(name)
		}
		return conn, c.blamePooler(err)
	}
}

// blamePooler adds errPoolerTimeout to the timeout of a connection attempt through a pooler.
func (r *route) blamePooler(err error) error {
	if r.pooled.Load() && errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w: %w", errPoolerTimeout, err)
	}
	return err
}

// discover connects once to find a working host and detect a pooler, before a pool opens its
// connections.
func (c *connector) discover(ctx context.Context) error {
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}

// prepare completes the configuration of one connection attempt.
func (c *connector) prepare(cfg *pgx.ConnConfig) (pooled bool) {
	cfg.RuntimeParams = maps.Clone(c.startup)
	if pooled = c.pooled.Load(); pooled {
		// Avoid named prepared statements: the pooler may send the next query to a backend that
		// lacks them.
		cfg.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	} else {
		maps.Copy(cfg.RuntimeParams, c.pinned)
	}
	if host := c.host.Load(); host != nil {
		preferHost(&cfg.Config, *host)
	}
	dialed := trackHost(&cfg.Config)
	cfg.AfterConnect = func(ctx context.Context, pg *pgconn.PgConn) error {
		c.host.Store(dialed.Load())
		if c.dialect != Postgres || serverDialect(pg) != Postgres {
			return nil
		}
		ctx, cancel := context.WithTimeout(ctx, cfg.ConnectTimeout)
		defer cancel()
		return c.verifySession(ctx, pg, pooled)
	}
	return pooled
}

// verifySession checks that the startup parameters reached the PostgreSQL backend. It also detects
// a pooler that was not yet known: a pooler announces a process ID that differs from the backend's.
func (c *connector) verifySession(ctx context.Context, pg *pgconn.PgConn, pooled bool) error {
	const sql = `SELECT pg_backend_pid(), current_setting('search_path'),
  (SELECT string_agg(name, ' ') FROM pg_settings WHERE source = 'client')`
	result := pg.ExecParams(ctx, sql, nil, nil, nil, nil).Read()
	if result.Err != nil {
		return fmt.Errorf("read the session settings: %w", result.Err)
	}
	pid, path, received := string(result.Rows[0][0]), string(result.Rows[0][1]), strings.Fields(string(result.Rows[0][2]))
	if want, ok := c.startup["search_path"]; ok && schemaList(want) != schemaList(path) {
		return c.parameterError("search_path")
	}
	if pooled {
		pg.CustomData()[flagPooled] = true
		return nil
	}
	direct := pid == strconv.FormatUint(uint64(pg.PID()), 10)
	for name := range c.pinned {
		direct = direct && slices.Contains(received, name)
	}
	if !direct {
		c.pooled.Store(true)
		return errPoolerFound
	}
	return nil
}

// schemaList normalizes a search_path for comparison, by removing the spaces and quotes that ALTER
// ROLE may add.
var schemaList = strings.NewReplacer(" ", "", `"`, "").Replace

// rejectedParameter returns the startup parameter that PgBouncer or RDS Proxy rejected. It matches
// the error's text, because both use the same SQLSTATE for other errors.
func rejectedParameter(err error) (name string, rejected bool) {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
		return "", false
	case strings.HasPrefix(pg.Message, "unsupported startup parameter"):
		_, name, _ = strings.Cut(pg.Message, ": ")
		return name, true
	case pg.Code != featureNotSupported:
		return "", false
	case strings.Contains(pg.Message, "support command-line options"):
		return "options", true
	}
	_, name, rejected = strings.Cut(pg.Message, "support the option ")
	return strings.TrimSuffix(name, "."), rejected
}

func (c *connector) parameterError(name string) error {
	if c.dialect != Postgres {
		return fmt.Errorf("%w: a connection pooler rejects the parameter %s; connect to CockroachDB without it", ErrMismatch, name)
	}
	setting := name + " = " + c.startup[name]
	if name == "options" || c.startup[name] == "" {
		setting = "NAME = VALUE"
	}
	return fmt.Errorf("%w: a connection pooler does not pass on the parameter %s; remove it from the URL and run: ALTER ROLE %s SET %s",
		ErrMismatch, name, pgx.Identifier{c.config.ConnConfig.User}.Sanitize(), setting)
}

func (c *connector) checkDialect(_ context.Context, conn *pgx.Conn) error {
	if got := serverDialect(conn.PgConn()); got != c.dialect {
		return fmt.Errorf("sqlstore: %w: the URL scheme is for %s, but the server is %s", ErrMismatch, c.dialect, got)
	}
	return nil
}

// serverDialect is the server's dialect: only CockroachDB sends crdb_version.
func serverDialect(c *pgconn.PgConn) Dialect {
	if c.ParameterStatus("crdb_version") != "" {
		return Cockroach
	}
	return Postgres
}
