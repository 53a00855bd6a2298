//go:build !race

package claim

import "os"

// retentionChangeScenarios returns the model checker's scenarios in which the consumer's retention has
// changed. The job that updates stored records can run between any two steps. Claims
// still carry the old policy, as from a server that has not reloaded it.
func retentionChangeScenarios(regrant, held Policy) (all []scenario) {
	shorter, longer := regrant, regrant
	shorter.Window, shorter.Retention = shortWindow/2, shortWindow/2+tick
	longer.Window, longer.Retention = shortRetention, 2*shortRetention
	soak := os.Getenv("WARIFU_SOAK") != ""
	for _, s := range []scenario{
		{name: "Shorter", policy: regrant, newPolicy: shorter},
		{name: "Longer", policy: regrant, newPolicy: longer},
		{name: "ShorterHold", policy: held, newPolicy: shorter},
		{name: "ShorterEventTime", policy: regrant, newPolicy: shorter, hasEventTime: true},
		{name: "LongerEventTime", policy: regrant, newPolicy: longer, hasEventTime: true},
		{name: "ShorterSliding", policy: regrant, newPolicy: shorter, sliding: true},
	} {
		if !soak && (s.sliding || s.name == "LongerEventTime") {
			continue
		}
		// "Everything" is the name of the searches that planted bugs run in. depth is the longest history, in steps.
		s.name, s.retain, s.rules, s.depth = s.name+"/Everything", true, realRules(), 6
		if soak {
			s.depth = 9
		}
		s.without = []action{crashes, abandons, completesLate, extendsLate, releasesLate, adminResolvesRetry}
		all = append(all, s)
	}
	return all
}

// retainBugs are deliberate bugs in the Retain swap, the write that applies a new retention to a
// record. TestExplorerFindsPlantedBugs checks that the model checker finds each. The columns are
// the bug, the scenario and the prefix of the expected violation.
func retainBugs() []plantedBug {
	inRetain := func(bug func(s *Swap, cur, next *Record, now Time)) func(*rules) {
		return corruptSwap(func(s *Swap, cur, next *Record, now Time) {
			if s.Kind == Retain {
				bug(s, cur, next, now)
			}
		})
	}
	return []plantedBug{
		{"shortened to less than a window from now", "Shorter", "expiry", inRetain(func(_ *Swap, _, next *Record, _ Time) {
			next.ExpiresAt = next.ClaimedAt.Add(next.Policy.Retention)
		})},
		{"kept for only one window", "Longer", "retain: forgotten", inRetain(func(_ *Swap, _, next *Record, now Time) {
			next.ExpiresAt = max(now, next.LeaseUntil).Add(next.Policy.Window)
		})},
		{"a tombstone gets a shorter retention", "Shorter", "retain: a tombstone", inRetain(func(s *Swap, cur, next *Record, now Time) {
			next.ExpiresAt = cur.ExpiresAt.Add(s.Retention - cur.Policy.Retention)
			next.extendExpiry(now)
		})},
		{"the lease policy changes too", "ShorterHold", "retain: more than", inRetain(func(_ *Swap, _, next *Record, _ Time) {
			next.Policy.Hold = false
		})},
		{"an expired record is updated", "Longer", "retain: an expired record", func(r *rules) {
			r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
				if s.Kind != Retain {
					return s.Apply(cur, now, floor)
				}
				return s.Apply(cur, min(now, cur.ExpiresAt-1), floor)
			}
		}},
		{"the job overwrites a concurrent completion", "Shorter", "retain: more than", func(r *rules) {
			r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
				next, applied := s.Apply(cur, now, floor)
				if s.Kind == Retain && !applied && cur.State == Completed && cur.Fence == s.Fence && s.From == InProgress {
					next, applied = *cur, true
					next.State, next.Completion, next.Version = InProgress, nil, cur.Version+1
					next.retain(s)
					next.extendExpiry(now)
				}
				return next, applied
			}
		}},
	}
}
