//go:build whitebox

package inbox

import "github.com/warifu/warifu/sdk/go/internal/replication"

// This file is for the tests in sdk/gotests.

// ErrUnconfirmed means that a synchronous standby has not confirmed a commit.
var ErrUnconfirmed = replication.ErrUnconfirmed

// Statement returns the named PostgreSQL statement.
func Statement(name string) string {
	return table.ReadStatement("sql/postgres/queries/" + name + ".sql")
}
