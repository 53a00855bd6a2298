package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// errPoolFull means that all connections to a responsive database are in use.
var errPoolFull = errors.New("all database connections are in use")

// pool is a connection pool with its own timeouts.
type pool struct {
	*pgxpool.Pool
	dialer         *connector
	acquireTimeout time.Duration
	connectTimeout time.Duration
	callTimeout    time.Duration
	background     bool // no claim waits for this pool's calls
	// Behind a pooler such as PgBouncer, session settings do not persist, so each transaction
	// starts with these two statements to apply them.
	setIsolation, setLocal query
	calls                  atomic.Int32 // number of calls that hold a connection
	// unresponsive is set while the latest call lost its connection or timed out.
	// A full pool then indicates an outage and not load.
	unresponsive atomic.Bool
	disk         diskStatus // what the pool's inserts have found
}

// newPool creates one of a store's pools. It connects in the background.
func newPool(ctx context.Context, c Config, use purpose, r *route) (*pool, error) {
	dialer, err := newConnector(c, use, r)
	if err != nil {
		return nil, err
	}
	cfg := dialer.config
	mode := cfg.ConnConfig.DefaultQueryExecMode
	if mode != pgx.QueryExecModeCacheStatement && mode != pgx.QueryExecModeCacheDescribe {
		return nil, fmt.Errorf("sqlstore: %w: default_query_exec_mode must be cache_statement or cache_describe", ErrMismatch)
	}
	p := &pool{dialer: dialer, acquireTimeout: c.AcquireTimeout, connectTimeout: c.ConnectTimeout, callTimeout: c.timeout(use), setIsolation: dialer.setIsolation(), setLocal: dialer.setLocal()}
	sizes := c.poolSizes()
	switch use {
	case poolSweeps:
		cfg.MaxConns, p.background = sizes.sweeps, true
		if sizes.sweeps < c.SweepConns || sizes.activity == 0 {
			p.acquireTimeout = max(c.AcquireTimeout, c.CallTimeout) // under MaxConns, background jobs take turns
		}
	case poolProbe:
		cfg.MaxConns, p.acquireTimeout = probeConns, readyTimeout
	case poolActivity:
		cfg.MaxConns, p.acquireTimeout = sizes.activity, c.CallTimeout
	case poolTraffic, poolMaintenance:
		cfg.MaxConns = sizes.traffic
	}
	if c.Coverage != nil {
		cfg.ConnConfig.Tracer = coverageTracer{c.Coverage}
	}
	if use != poolActivity {
		cfg.MinConns = cfg.MaxConns // an idle connection is cheaper than creating one under load
	}
	cfg.MaxConnLifetime = c.ConnLifetime
	cfg.MaxConnLifetimeJitter = time.Duration(lifetimeJitter * float64(c.ConnLifetime))
	if c.ReadURL != nil {
		cfg.MaxConnLifetime = 0 // runLoginChecks replaces connections instead
	}
	cfg.MaxConnIdleTime = c.ConnLifetime
	cfg.HealthCheckPeriod = healthCheckPeriod
	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		if err := dialer.checkDialect(ctx, conn); err != nil || dialer.dialect == Postgres { // verifySession has checked PostgreSQL's settings
			return err
		}
		return checkIsolation(ctx, conn, dialer.dialect.isolation(c.Isolation))
	}
	if p.Pool, err = pgxpool.NewWithConfig(context.WithoutCancel(ctx), cfg); err != nil {
		return nil, fmt.Errorf("sqlstore: create a pool: %w", err)
	}
	return p, nil
}

func checkIsolation(ctx context.Context, conn *pgx.Conn, want Isolation) error {
	var got string
	if err := conn.QueryRow(ctx, "SHOW transaction_isolation").Scan(&got); err != nil {
		return fmt.Errorf("sqlstore: read the isolation level: %w", err)
	}
	if Isolation(got) != want {
		return fmt.Errorf("sqlstore: %w: transactions are %q and must be %q; does a pooler drop connection parameters?", ErrMismatch, got, want)
	}
	return nil
}

// NewMaintenancePool returns a pool for package migrate and other administration. The caller closes
// it.
//
// Statements have no timeout, and on PostgreSQL they wait only briefly for locks. Behind a pooler,
// the database role's settings apply instead. If the URL lists several hosts, the pool uses the
// primary. It connects on first use, and then fails with ErrMismatch if the URL says PostgreSQL but
// the database is CockroachDB, or vice versa.
func NewMaintenancePool(ctx context.Context, c Config) (*pgxpool.Pool, error) {
	c, err := c.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("sqlstore: %w", err)
	}
	dialer, err := newConnector(c, poolMaintenance, &route{})
	if err != nil {
		return nil, err
	}
	cfg := dialer.config
	cfg.MinConns, cfg.MaxConns, cfg.AfterConnect = 0, maintenanceConns, dialer.checkDialect
	// Avoid named statements. If a prepare is interrupted, its retry could fail because the name is
	// taken.
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	if !multiHost(&cfg.ConnConfig.Config) {
		cfg.ConnConfig.ValidateConnect = nil // accept a standby, so that its schema can be inspected
	}
	var discovered atomic.Bool
	cfg.BeforeConnect = func(ctx context.Context, conn *pgx.ConnConfig) error {
		if !discovered.Load() {
			if err := dialer.discover(ctx); err != nil {
				return err
			}
			discovered.Store(true)
		}
		dialer.prepareWithCredentials(ctx, conn)
		return nil
	}
	p, err := pgxpool.NewWithConfig(context.WithoutCancel(ctx), cfg)
	if err != nil {
		return nil, fmt.Errorf("sqlstore: create a pool: %w", err)
	}
	return p, nil
}

// SchemaPool returns a pool for migrate.Check that counts towards Config.MaxConns. The store owns
// it.
func (s *Store) SchemaPool() *pgxpool.Pool { return s.sweeps.Pool }

// acquireConn acquires a connection. It waits up to the acquire timeout for a busy connection to
// become free, or up to the connect timeout for a new one. Background work also waits that long for
// the ping of an idle connection, so that a server can start and sweep on a slow database.
func (p *pool) acquireConn(ctx context.Context) (*pgxpool.Conn, error) {
	timeout := p.acquireTimeout
	if st := p.Stat(); isIncomplete(st) || p.background && st.IdleConns() > 0 {
		timeout = p.connectTimeout
	}
	calls := p.calls.Load()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := p.Acquire(ctx)
	if err == nil {
		return conn, nil
	}
	if isIncomplete(p.Stat()) {
		err = p.dialer.blamePooler(err)
	}
	// Report a full pool only if other calls hold connections. Otherwise Acquire timed out on a
	// ping or a connection attempt.
	if ctx.Err() != nil && max(calls, p.calls.Load()) > 0 && !p.unresponsive.Load() {
		err = fmt.Errorf("%w: %w", errPoolFull, err)
	}
	return nil, notSentError{err}
}

// isIncomplete reports whether a pool has yet to open some of its connections.
func isIncomplete(st *pgxpool.Stat) bool {
	return st.TotalConns()-st.ConstructingConns() < st.MaxConns()
}

// detach returns a context that ignores the cancellation of ctx. It expires at the pool's call
// timeout or at ctx's deadline, whichever is first.
func (p *pool) detach(ctx context.Context) (context.Context, context.CancelFunc) {
	call, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.callTimeout)
	deadline, ok := ctx.Deadline()
	if !ok {
		return call, cancel
	}
	call, inner := context.WithDeadline(call, deadline)
	return call, func() { inner(); cancel() }
}

// withConn calls fn with a connection, and discards the connection if it broke.
func (p *pool) withConn(ctx context.Context, fn func(context.Context, *pgxpool.Conn) error) error {
	conn, err := p.acquireConn(ctx)
	if err != nil {
		return err
	}
	defer p.release(ctx, conn)
	p.calls.Add(1)
	defer p.calls.Add(-1)
	if err = fn(ctx, conn); err == nil {
		p.unresponsive.Store(false)
		return nil
	}
	c, _ := classify(err)
	if p.unresponsive.Store(c == classDisconnected); c == classDisconnected && !conn.Conn().IsClosed() {
		p.discard(ctx, conn)
	}
	return err
}

// discard closes a connection, so that the pool replaces it after Release.
func (p *pool) discard(ctx context.Context, conn *pgxpool.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pingTimeout)
	defer cancel()
	_ = conn.Conn().Close(ctx) // the connection is not used again
}
