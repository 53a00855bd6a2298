package reliability_test

import (
	"os"
	"path/filepath"
	"testing"
)

// The backup's tenants, keys, audit log and encrypted results must all survive. exercise makes admin
// changes and stores results, and then checks that all earlier keys work and all earlier results replay.
func TestUpgradeRestoresABackupOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	forEachVersion(t, sinceFirstRelease, checkBackupRestores)
}

func checkBackupRestores(t *testing.T, old *version) { //nolint:thelper // a subtest
	inst := newUpgradeFixture(t, newInstallation(t, "", 1), old)
	inst.exercise(old.program, old.program)
	inst.servers[0].mustStop()
	h, backup := inst.hosts[0], filepath.Join(t.TempDir(), "backup")
	inst.cli(old.program, nil, "").run("backup", backup, "--data", h.dataDir())
	if err := os.RemoveAll(h.dataDir()); err != nil {
		t.Fatal(err)
	}

	offline := inst.cli(currentProgram, nil, "")
	offline.run("backups", "verify", backup)
	offline.run("restore", "from", backup, "--data", h.dataDir(), "--reason", "upgrade")
	h.program = currentProgram
	inst.servers[0] = h.start()
	inst.requireReplays([]string{currentProgram})
	// A restored store refuses earlier events until an operator accepts that some may be lost.
	inst.cli(currentProgram, inst.servers[0], inst.adminKeyFile).run("restore", "accept", "--reason", "upgrade", "--yes")
	inst.exercise(currentProgram)
}
