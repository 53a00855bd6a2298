package reliability_test

import (
	"testing"

	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// The test copies a store that the released version wrote to a database and back. A copy retires
// its source, so that version must refuse to serve or migrate either source. The current version
// must read the last target.
func TestUpgradeCopyLocksOutTheRelease(t *testing.T) {
	t.Parallel()
	forEachVersion(t, append([]string{firstRelease}, sinceProxy...), checkCopyLocksOutRelease)
}

func checkCopyLocksOutRelease(t *testing.T, old *version) { //nolint:thelper // a subtest
	home := t.TempDir()
	released, current := terminal{t, old.program, nil, home}, terminal{t, currentProgram, nil, home}
	// reason is part of the first release's error, which sees only an invalid format or schema version.
	wantRefusal := func(reason string, args ...string) {
		t.Helper()
		if old.commit != firstRelease {
			reason = "warifu store copy" // later versions recognize the marker
		}
		released.mustFail(reason, args...)
	}
	serve := []string{"serve", "--listen", "127.0.0.1:0", "--metrics-listen", "127.0.0.1:0", "--store"}
	database := testdb.Private(t, pgtest.Config{}).URL()

	released.run("keys", "bootstrap", "--data", "first")
	current.run("migrate", "up", "--store", database)
	current.run("store", "copy", "--from", "pebble:first", "--to", database)
	current.run("store", "copy", "--from", database, "--to", "pebble:last")
	wantRefusal("format -", append(serve, "pebble:first")...)
	wantRefusal("lease", "migrate", "up", "--store", database)
	wantRefusal("version -", append(serve, database)...)
	current.run("backup", "backup", "--data", "last")
	current.run("backups", "verify", "backup")
}
