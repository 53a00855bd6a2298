package sqlstore_test

import (
	"strings"

	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
	"github.com/warifu/warifu/storage/storagetest"
)

// startProxy puts a proxy in front of the shared server until the test ends, and returns url
// rewritten to go through it. For sqlstore.Cockroach the proxy announces CockroachDB, so that the
// store runs that dialect's statements. PostgreSQL still executes them.
func startProxy(t storagetest.T, url string, d sqlstore.Dialect, cfg mitm.Config) (*mitm.Proxy, string) {
	t.Helper()
	server, err := testdb.Open()
	if err != nil {
		t.Fatalf("PostgreSQL: %v", err)
	}
	cfg.Upstream = server.Addr()
	if d == sqlstore.Cockroach {
		cfg.Announce = map[string]string{"crdb_version": "CockroachDB CCL v25.2.3 (x86_64-pc-linux-gnu)"}
		url = strings.Replace(url, "postgres://", "cockroach://", 1)
	}
	proxy, err := mitm.New(cfg)
	if err == nil {
		err = proxy.Start(t.Context())
	}
	if err != nil {
		t.Fatalf("start a proxy: %v", err)
	}
	t.Cleanup(func() {
		if err := proxy.Close(); err != nil {
			t.Errorf("close the proxy: %v", err)
		}
	})
	if url, err = proxy.URL(url); err != nil {
		t.Fatalf("start a proxy: %v", err)
	}
	return proxy, url
}
