package reliability_test

import (
	"slices"
	"strings"
	"testing"
)

// TestUpgradeEmbedded upgrades the store of a killed server. A version with the same
// format can always open it again. An older one can until the current version handles
// a claim, and must reject it afterwards.
func TestUpgradeEmbedded(t *testing.T) {
	t.Parallel()
	fromEach(t, earlierVersions, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		y := newYard(t, newSite(t, "", 1), old)
		y.days(old.program)
		y.crash(0, program)
		y.replace(0, old.program)
		y.days(old.program)
		y.crash(0, program)
		y.days(old.program, program)
		y.crash(0, program)
		y.days(old.program, program)
		if !slices.Contains(beforeFormat3, old.commit) {
			y.crash(0, old.program)
			y.days(old.program)
			return
		}
		y.servers[0].mustStop()

		h := y.hosts[0]
		h.program = old.program
		refused := h.launch()
		refused.MustAwait(t, "to exit", func() bool { return refused.Exited() || strings.Contains(refused.Output(), readyLog) })
		if strings.Contains(refused.Output(), readyLog) {
			t.Fatal("the earlier version serves the upgraded store")
		}
		if !strings.Contains(refused.Output(), "format 3") {
			t.Errorf("the earlier version does not name the format: %s", refused.Output())
		}
		h.program = program
		y.servers[0] = h.start()
		y.days(program)
	})
}

// crash kills a server and starts another version of it.
func (y *yard) crash(i int, program string) {
	y.t.Helper()
	y.servers[i].mustKill()
	y.hosts[i].program = program
	y.servers[i] = y.hosts[i].start()
}
