package reliability_test

import (
	"testing"

	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// The test copies a store that the released version wrote to a database and back. A copy retires
// its source, so the latest release must refuse to serve or migrate either source. The current version
// must read the last target.
func TestUpgradeCopyLocksOutTheRelease(t *testing.T) {
	t.Parallel()
	forEachVersion(t, append([]string{firstRelease}, sinceProxy...), checkCopyLocksOutRelease)
}

func checkCopyLocksOutRelease(t *testing.T, old *version) { //nolint:thelper // a subtest
	home := t.TempDir()
	released, current := terminal{t: t, program: old.program, home: home}, terminal{t: t, program: currentProgram, home: home}
	serve := []string{"serve", "--listen", "127.0.0.1:0", "--metrics-listen", "127.0.0.1:0", "--store"}
	database := testdb.Private(t, pgtest.Config{}).URL()

	released.run("keys", "bootstrap", "--data", "first")
	current.run("migrate", "up", "--store", database)
	current.run("store", "copy", "--from", "pebble:first", "--to", database)
	current.run("store", "copy", "--from", database, "--to", "pebble:last")
	if old.runsBeside() {
		const cause = "warifu store copy"
		released.mustFail(cause, append(serve, "pebble:first")...)
		released.mustFail(cause, "migrate", "up", "--store", database)
		released.mustFail(cause, append(serve, database)...)
	}
	// A backup that verifies shows that the current version can read the last copy.
	current.run("backup", "backup", "--data", "last")
	current.run("backups", "verify", "backup")
}
