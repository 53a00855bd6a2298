package sqlstore_test

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/poll"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

const ignoreOurParameters = "ignore_startup_parameters = default_transaction_isolation, statement_timeout, lock_timeout, client_min_messages, " +
	"idle_in_transaction_session_timeout, synchronous_commit, tcp_keepalives_idle, tcp_keepalives_interval, tcp_keepalives_count, " +
	"tcp_user_timeout, enable_seqscan, enable_hashjoin, enable_mergejoin, enable_bitmapscan, plan_cache_mode, jit, search_path"

// A constraint observes the settings inside the store's own transactions.
const requireSettings = ` ADD CHECK (current_setting('synchronous_commit') = 'on'
  AND current_setting('transaction_isolation') = 'serializable' AND current_setting('enable_seqscan') = 'off')`

func TestSettingsApplyThroughPgBouncer(t *testing.T) {
	t.Parallel()
	for name, setting := range map[string]string{"rejects parameters": "", "ignores parameters": ignoreOurParameters} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testdb.Private(t, pgtest.Config{}) // its default is synchronous_commit=off
			direct := server.URL()
			check(t, migrated(t.Context(), direct))
			newSession(t, direct).run("ALTER TABLE claims"+requireSettings, "ALTER TABLE registry_rows"+requireSettings)
			url := newPooler(t, server, setting, "default_pool_size = 1").URL(direct)
			s := open(t, url, nil, time.Hour, serializable)
			steps(claimed(), moved(claim.Complete, large()))(t.Context(), t, s, nil)
			check(t, createTenant(t.Context(), s))
			if newSession(t, url).number("SELECT count(*) FROM pg_settings WHERE name = 'enable_seqscan' AND setting = 'on'") != 1 {
				t.Error("the store's settings leak to other clients of the pooler")
			}
			// The schema cannot be chosen per transaction, and the wrong one has other claims.
			mustRefuse(t, plain(with(url, "search_path=other")), sqlstore.ErrMismatch)
		})
	}
}

func TestSilentFirstHost(t *testing.T) {
	t.Parallel()
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0") // the kernel accepts; nothing responds
	check(t, err)
	closeLater(t, silent)
	url := strings.Replace(cleanSchema(t), testdb.Shared(t).Addr(), silent.Addr().String()+","+testdb.Shared(t).Addr(), 1)
	s, err := sqlstore.Open(t.Context(), plain(url))
	check(t, err)
	closeLater(t, s)
	claimed()(t.Context(), t, s, nil)
}

func TestToolsSkipAStandbyListedFirst(t *testing.T) {
	t.Parallel()
	r := newReplicaSet(t, false)
	seen, err := sqlstore.Inspect(t.Context(), plain(r.url), time.Now)
	if err != nil || seen.ReadOnly || seen.Address != r.primary.Addr() {
		t.Errorf("inspected %s, want %s (%v)", seen.Address, r.primary.Addr(), err)
	}
	pool, err := sqlstore.NewMaintenancePool(t.Context(), plain(r.url))
	check(t, err)
	defer pool.Close()
	if _, err := pool.Exec(t.Context(), "CREATE TABLE written ()"); err != nil {
		t.Error(err)
	}
	check(t, r.primary.Stop())
	if seen, err := sqlstore.Inspect(t.Context(), plain(r.url), time.Now); err != nil || !seen.ReadOnly {
		t.Errorf("without a primary: %+v, %v", seen, err)
	}
}

func TestReadyWhileBackgroundWorkIsStuck(t *testing.T) {
	t.Parallel()
	url := cleanSchema(t)
	s := open(t, url, nil, time.Hour, nil)
	b := &background{holder: newSession(t, url), done: make(chan error, 1)}
	b.holder.run("BEGIN", "LOCK TABLE registry_notes")
	go func() { b.done <- s.Registry().PutNote(t.Context(), "note", nil, time.Minute) }()
	newSession(t, url).waited(b.holder)
	if err := s.Ready(t.Context()); err != nil {
		t.Error(err)
	}
	if _, err := s.Registry().Jobs(t.Context(), registry.JobQuery{Scope: registry.Platform(), Limit: 1}); err != nil {
		t.Errorf("the directory cannot read restore marks: %v", err)
	}
	check(t, b.free())
}

// The first two errors have the wording of RDS Proxy.
func TestPoolerThatRejectsParameters(t *testing.T) {
	t.Parallel()
	direct := ownDatabase(t)
	check(t, migrated(t.Context(), direct))
	newSession(t, direct).run("ALTER TABLE claims" + requireSettings)
	through := func(message func(name string) string) string {
		_, url := startProxy(t, direct, sqlstore.Postgres, mitm.Config{RejectParameter: func(name string) (string, string) {
			if slices.Contains([]string{"user", "database", "application_name", "client_encoding", "timezone"}, name) {
				return "", ""
			}
			return "0A000", message(name)
		}})
		return url
	}
	rds := through(func(name string) string {
		if name == "options" {
			return "Feature not supported: RDS Proxy currently doesn’t support command-line options."
		}
		return "Feature not supported: RDS Proxy currently doesn’t support the option " + name + "."
	})
	claimed()(t.Context(), t, open(t, rds, nil, time.Hour, serializable), nil)
	mustRefuse(t, plain(with(rds, "search_path=other")), sqlstore.ErrMismatch)
	mustRefuse(t, plain(with(rds, "options=-cjit%3Doff")), sqlstore.ErrMismatch)

	unknown := through(func(string) string { return "not allowed" })
	mustRefuse(t, plain(unknown), storage.ErrUnavailable)
	forced := open(t, unknown, nil, time.Hour, func(c *sqlstore.Config) { c.Pooler, c.Isolation = true, sqlstore.Serializable })
	moved(claim.Complete, large())(t.Context(), t, forced, nil)
	mustRefuse(t, sqlstore.Config{URL: strings.Replace(unknown, "postgres", "cockroach", 1), Pooler: true}, sqlstore.ErrMismatch)
}

func TestSmallestCapKeepsClaimsApartFromBackgroundWork(t *testing.T) {
	t.Parallel()
	url := cleanSchema(t)
	s := open(t, with(url, "application_name=capped"), nil, time.Hour, func(c *sqlstore.Config) { c.MaxConns = sqlstore.MaxConnsMin })
	_, err := s.Activity().Get(t.Context(), 1, []string{"k"})
	check(t, err)
	b := &background{holder: newSession(t, url), done: make(chan error, 1)}
	b.holder.run("BEGIN", "LOCK TABLE registry_notes IN EXCLUSIVE MODE")
	go func() { b.done <- s.Registry().PutNote(t.Context(), "note", nil, time.Minute) }()
	watcher := newSession(t, url)
	watcher.waited(b.holder)
	steps(claimed(), moved(claim.Complete, large()))(t.Context(), t, s, nil)
	check(t, s.Ready(t.Context()))
	poll.Eventually(t, "three connections", func() bool {
		return watcher.number("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'capped' AND datname = current_database()") == sqlstore.MaxConnsMin
	})
	check(t, b.free())
	seen, err := sqlstore.Inspect(t.Context(), sqlstore.Config{URL: url, MaxConns: 5}, time.Now)
	if err != nil || seen.Connections.Server != 5 {
		t.Errorf("inspected %+v, %v", seen.Connections, err)
	}
}
