package sqlstore

import (
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// A password may change in the database long before the new one reaches Config.ReadURL. Open
// connections keep working meanwhile, but cannot be replaced. The store therefore logs in
// periodically, and measures the age of connections in successful checks instead of time.

// A connection's lifetime, in login checks.
const (
	lifetimeChecks = 10
	jitterChecks   = lifetimeJitter * lifetimeChecks
)

// keyExpiry is the key in a connection's CustomData of the epoch at which it is replaced.
const keyExpiry = "warifu.expiry"

func (l *login) newExpiry() int64 {
	return l.epoch.Load() + lifetimeChecks + rand.Int64N(jitterChecks+1)
}

func (l *login) expireAll() { l.epoch.Add(lifetimeChecks + jitterChecks) }

// Reload rereads Config.ReadURL now, and replaces each connection once its current call ends. If
// the new credentials are unusable, it returns the reason and keeps the connections. Without
// Config.ReadURL it does nothing.
func (s *Store) Reload(ctx context.Context) error {
	if s.cfg.ReadURL == nil {
		return nil
	}
	if err := s.enter(ctx); err != nil {
		return err
	}
	defer s.leave()
	if err := s.checkLogin(ctx); err != nil {
		return err
	}
	s.login.expireAll()
	s.closeExpired(ctx)
	return nil
}

// LoginFailing reports whether the latest URL of Config.ReadURL is not in use, or cannot open a
// connection. The store may still work, but might not survive the loss of its connections.
func (s *Store) LoginFailing() bool { return s.login.failing.Load() || s.login.ignored.Load() }

// runLoginChecks runs until ctx is done.
func (s *Store) runLoginChecks(ctx context.Context) {
	for backoff.Sleep(ctx, s.cfg.ConnLifetime/lifetimeChecks) == nil {
		s.ageConnections(ctx)
	}
}

func (s *Store) ageConnections(ctx context.Context) {
	if err := s.checkLogin(ctx); err != nil && ctx.Err() == nil {
		s.cfg.Logger.ErrorContext(ctx, "the database login check failed; if the database is reachable, follow the rotation runbook", "error", err)
	}
	if !s.login.failing.Load() {
		s.login.epoch.Add(1)
		s.closeExpired(ctx)
	}
}

// checkLogin rereads the URL and logs in. It closes the readiness connection first and then reopens
// it, because an additional one would exceed Config.MaxConns.
func (s *Store) checkLogin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.SweepTimeout)
	defer cancel()
	conn, err := s.probe.Acquire(ctx)
	if err == nil {
		s.probe.discard(ctx, conn)
	}
	ignored := s.probe.dialer.adoptCredentials(ctx)
	if err == nil {
		conn.Release()
		err = s.probe.Ping(ctx)
	}
	s.login.ignored.Store(ignored != nil)
	s.login.failing.Store(err != nil)
	switch {
	case ignored != nil:
		return fmt.Errorf("sqlstore: keeping the previous credentials: %w", ignored)
	case err != nil:
		return fmt.Errorf("sqlstore: keeping the open connections: %w", err)
	}
	return nil
}

// closeExpired closes the expired connections that are idle. The pools then reopen them.
func (s *Store) closeExpired(ctx context.Context) {
	for _, p := range s.pools() {
		for _, conn := range p.AcquireAllIdle(ctx) {
			p.release(ctx, conn)
		}
	}
}

// release returns a connection to the pool, or closes it if it has expired.
func (p *pool) release(ctx context.Context, conn *pgxpool.Conn) {
	if expiry, ok := conn.Conn().PgConn().CustomData()[keyExpiry].(int64); ok && expiry <= p.dialer.login.epoch.Load() {
		p.discard(ctx, conn)
	}
	conn.Release()
}
