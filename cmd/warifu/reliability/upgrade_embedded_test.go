package reliability_test

import "testing"

// TestUpgradeEmbedded has one folder be the store of the version before, of ours, and
// of the version before again, ended in order and killed: each finds what the other
// acknowledged, and goes on with it.
func TestUpgradeEmbedded(t *testing.T) {
	t.Parallel()
	for name, old := range earlierVersions(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			y := newYard(t, newSite(t, "", 1), old)
			y.days(old.program)
			y.replace(0, program)
			y.days(old.program, program)
			y.crash(0, program) // its log is read by itself
			y.days(old.program, program)
			y.crash(0, old.program) // and by the version before
			y.days(old.program, program)
			y.replace(0, old.program)
			y.days(old.program)
			y.crash(0, program) // and the other way round
			y.days(program)
		})
	}
}

// crash kills a server and starts another version of it.
func (y *yard) crash(i int, program string) {
	y.t.Helper()
	y.servers[i].kill()
	y.servers[i].mustBeKilled()
	y.hosts[i].program = program
	y.servers[i] = y.hosts[i].start()
}
