package reliability_test

import (
	"slices"
	"strings"
	"testing"
)

// Each step kills the server and starts another version on its embedded store. A version with the
// same format can always open it again. An older one can until the current version handles a
// claim, and must reject it afterwards. exercise makes admin changes and claims with the given CLIs,
// and checks that all earlier keys work and all earlier results replay.
func TestUpgradeOfEmbeddedStoreRollsBackUntilItsFormatChanges(t *testing.T) {
	t.Parallel()
	forEachVersion(t, earlierVersions, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		inst := newUpgradeFixture(t, newInstallation(t, "", 1), old)
		inst.exercise(old.program)
		// The current version only opens the store, so every version can roll back.
		inst.killAndStart(0, currentProgram)
		inst.replace(0, old.program)
		inst.exercise(old.program)
		// The current version now handles claims, which writes format 3.
		inst.killAndStart(0, currentProgram)
		inst.exercise(old.program, currentProgram)
		inst.killAndStart(0, currentProgram)
		inst.exercise(old.program, currentProgram)
		if !slices.Contains(beforeFormat3, old.commit) {
			inst.killAndStart(0, old.program)
			inst.exercise(old.program)
			return
		}
		inst.servers[0].mustStop()

		// This version predates format 3, so it must refuse to start, and leave the store usable.
		h := inst.hosts[0]
		h.program = old.program
		refused := h.launch()
		refused.MustAwait(t, "to exit", func() bool { return refused.Exited() || strings.Contains(refused.Output(), readyLog) })
		if strings.Contains(refused.Output(), readyLog) {
			t.Fatal("the earlier version serves the upgraded store")
		}
		if !strings.Contains(refused.Output(), "format 3") {
			t.Errorf("the earlier version does not name the format: %s", refused.Output())
		}
		h.program = currentProgram
		inst.servers[0] = h.start()
		inst.exercise(currentProgram)
	})
}

// killAndStart kills a server and starts the given version in its place.
func (inst *upgradeFixture) killAndStart(i int, program string) {
	inst.t.Helper()
	inst.servers[i].mustKill()
	inst.hosts[i].program = program
	inst.servers[i] = inst.hosts[i].start()
}
