//go:build whitebox

package inbox

import (
	"github.com/warifu/warifu/sdk/go/internal/attempts"
	"github.com/warifu/warifu/sdk/go/internal/replication"
)

// These names are for the tests in sdk/gotests.
var (
	AddAttempt     = attempts.Add
	ErrUnconfirmed = replication.ErrUnconfirmed
)

// Statement returns the named PostgreSQL statement.
func Statement(name string) string {
	return table.ReadStatement("sql/postgres/queries/" + name + ".sql")
}
