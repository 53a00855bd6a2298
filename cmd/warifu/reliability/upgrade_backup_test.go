package reliability_test

import (
	"os"
	"path/filepath"
	"testing"
)

// TestUpgradeBackup verifies and restores a backup that the release wrote. Its
// tenants, keys, audit log and encrypted results must all be there.
func TestUpgradeBackup(t *testing.T) {
	t.Parallel()
	fromEach(t, sinceFirstRelease, upgradeBackup)
}

func upgradeBackup(t *testing.T, old *version) { //nolint:thelper // a subtest
	y := newYard(t, newSite(t, "", 1), old)
	y.days(old.program, old.program)
	y.servers[0].mustStop()
	h, backup := y.hosts[0], filepath.Join(t.TempDir(), "backup")
	y.at(old.program, nil, "").run("backup", backup, "--data", h.data())
	if err := os.RemoveAll(h.data()); err != nil {
		t.Fatal(err)
	}

	offline := y.at(program, nil, "")
	offline.run("backups", "verify", backup)
	offline.run("restore", "from", backup, "--data", h.data(), "--reason", "upgrade")
	h.program = program
	y.servers[0] = h.start()
	y.mustReplayOnces([]string{program})
	y.at(program, y.servers[0], y.opsKey).run("restore", "accept", "--reason", "upgrade", "--yes")
	y.days(program)
}
