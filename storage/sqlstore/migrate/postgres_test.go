package migrate

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(testdb.M{M: m}) }

// newEmptySchema returns a pool on a new schema, and its URL.
func newEmptySchema(t *testing.T) (*pgxpool.Pool, string) {
	t.Helper()
	url := testdb.Schema(t)
	return connect(t, url), url
}

func connect(t *testing.T, url string) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}
