package pgtest

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

// PgBouncer is shut down through its admin console. It must come back by itself, forward to
// whichever server Redirect names, and stay down after Close.
func TestPoolerRestartsUntilClosed(t *testing.T) {
	t.Parallel()
	first, second := startServer(t, Config{}), startServer(t, Config{})
	p, err := first.NewPooler(t.Context())
	mustNil(t, err)
	t.Cleanup(func() { _ = p.Close() }) // in case the test ends early
	url := p.URL(first.URL())

	console := dial(t, p.console).PgConn()
	if err := console.Exec(t.Context(), "SHUTDOWN").Close(); !console.IsClosed() {
		t.Fatalf("PgBouncer did not exit: %v", err)
	}

	for _, to := range []*Server{second, first} {
		mustNil(t, p.Redirect(t.Context(), to))
		mustNil(t, await(t.Context(), url, fmt.Sprint("inet_server_port() = ", to.port)))
	}

	mustNil(t, p.Close())
	if conn, err := pgconn.Connect(t.Context(), url); err == nil {
		t.Errorf("PgBouncer runs after Close (%v)", conn.Close(t.Context()))
	}
}
