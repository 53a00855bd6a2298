package simulation

import "testing"

// fixedSeeds are the simulation's seeds outside a soak run.
var fixedSeeds = []uint64{430, 434, 448, 5}

// recoverySeed selects workers that look up whether an effect happened after its lease has expired.
const recoverySeed = 2

// batchSeed selects queue workers with a batch handler.
const batchSeed = 35

// A change to the plan changes what each seed selects. Together the seeds must still have every kind of
// fault, all four ways for an event to reach its handler, both stores, and both HTTP and HTTPS.
func TestFixedSeedsCoverEveryFault(t *testing.T) {
	kinds, entries, embedded, https := map[*faultKind]bool{}, map[entry]bool{}, map[bool]bool{}, map[bool]bool{}
	for _, seed := range fixedSeeds {
		p := newPlan(seed)
		embedded[p.servers == 1], https[p.https] = true, true
		for _, f := range p.faults {
			kinds[f.kind] = true
		}
		for _, s := range p.services {
			entries[s.entry] = true
		}
	}
	all := len(faultKinds) + len(aimedKinds) + len(stepFaultKinds) + 1 // the restore mark
	if len(kinds) != all || len(entries) != 4 || len(embedded) != 2 || len(https) != 2 {
		t.Errorf("choose other seeds: these cover %d of %d faults, entries %v, embedded %v, HTTPS %v", len(kinds), all, entries, embedded, https)
	}
}
