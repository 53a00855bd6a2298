// Package testdb provides PostgreSQL databases for tests. Under -short, every function that returns
// a database skips the test. Otherwise a missing PostgreSQL server fails the test.
package testdb

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"

	"github.com/warifu/warifu/storage/sqlstore/pgtest"
)

// shared is opened by the first test that needs it and closed by Run.
var shared struct {
	sync.Mutex
	server *pgtest.Server
	err    error
}

// Run runs the tests and then releases the shared server. Call it from TestMain.
func Run(m *testing.M) int {
	code := m.Run()
	shared.Lock()
	defer shared.Unlock()
	if shared.server == nil {
		return code
	}
	if err := shared.server.Close(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return max(code, 1)
	}
	return code
}

// M lets goleak.VerifyTestMain run the tests through Run.
type M struct{ *testing.M }

// Run calls the package's Run.
func (m M) Run() int { return Run(m.M) }

// Require skips the test under -short.
func Require(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
}

// Shared returns the server that the tests of this process share: the one that
// WARIFU_TEST_POSTGRES names, or else a temporary one. Other processes may use
// it too, so a test must not stop it or change server-wide state.
func Shared(t testing.TB) *pgtest.Server {
	t.Helper()
	Require(t)
	server, err := Open()
	if err != nil {
		t.Fatal(err)
	}
	return server
}

// Open is Shared for code that has no testing.TB. Its test must call Require.
func Open() (*pgtest.Server, error) {
	if testing.Short() {
		return nil, errors.New("PostgreSQL is not available under -short: call testdb.Require first")
	}
	shared.Lock()
	defer shared.Unlock()
	if shared.server == nil && shared.err == nil {
		if url := os.Getenv(pgtest.URLVariable); url != "" { //nolint:forbidigo // only tests import this package
			shared.server, shared.err = pgtest.Attach(context.Background(), url)
		} else {
			shared.server, shared.err = pgtest.New(context.Background(), pgtest.SharedConfig())
		}
	}
	return shared.server, shared.err
}

// Schema returns the URL of an empty schema on the shared server. The schema is
// dropped when the test ends.
func Schema(t testing.TB) string {
	t.Helper()
	return temporary(t, Shared(t).Schema)
}

// Database is like Schema, for tests that need a whole database.
func Database(t testing.TB) string {
	t.Helper()
	return temporary(t, Shared(t).Database)
}

func temporary(t testing.TB, create func(context.Context) (string, func(context.Context) error, error)) string {
	t.Helper()
	url, drop, err := create(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := drop(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return url
}

// Private starts a server that the test may stop, replicate or reconfigure. It
// needs the PostgreSQL programs on this machine and is closed when the test ends.
func Private(t testing.TB, cfg pgtest.Config) *pgtest.Server {
	t.Helper()
	Require(t)
	server, err := pgtest.New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	return server
}
