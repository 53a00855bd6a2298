package e2e

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// A session pooler with one connection cannot serve a server. The error must name the setting to change.
func TestFullSessionPoolerIsExplainedAtStartup(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	// others is the number of other clients that already hold a connection.
	for name, others := range map[string]int{"too small for one server": 0, "held by other clients": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newWorkDir(t)
			url := throughPgBouncer(t, clitest.DurablePostgres(t), f.durableDatabase(), "pool_mode = session", "default_pool_size = 1")
			for range others {
				conn, err := pgx.Connect(t.Context(), url)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = conn.Close(context.Background()) })
				if err := conn.Ping(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			f.spawn("serve", "--store", url, "--listen", "127.0.0.1:0", "--metrics-listen", "127.0.0.1:0").Want(t, exit.Unavailable, "", "store_max_conns")
		})
	}
}
