//go:build !race

package claim

import "os"

// retaining are consumers whose policy has changed, with records from before: what
// is stored follows, at any moment between any two other steps. Other claims still
// bring the old policy, as those of a server do that has not heard of the new one.
func retaining(regrant, held Policy) (all []scenario) {
	shorter, longer := regrant, regrant
	shorter.Window, shorter.Retention = shortWindow/2, shortWindow/2+tick
	longer.Window, longer.Retention = shortKept, 2*shortKept
	long := os.Getenv("WARIFU_SOAK") != ""
	for _, s := range []scenario{
		{name: "Shorter", policy: regrant, follow: shorter},
		{name: "Longer", policy: regrant, follow: longer},
		{name: "ShorterHold", policy: held, follow: shorter},
		{name: "ShorterEventTime", policy: regrant, follow: shorter, aged: true},
		{name: "LongerEventTime", policy: regrant, follow: longer, aged: true},
		{name: "ShorterSliding", policy: regrant, follow: shorter, sliding: true},
	} {
		if !long && (s.sliding || s.name == "LongerEventTime") {
			continue
		}
		s.name, s.retain, s.rules, s.depth = s.name+"/Everything", true, contract(), 6
		if long {
			s.depth = 9
		}
		s.without = []act{crashes, abandons, completesLate, extendsLate, releasesLate, adminResolvesRetry}
		all = append(all, s)
	}
	return all
}

// retainBugs are planted in what a Retain does.
func retainBugs() []planted {
	retains := func(bug func(s *Swap, cur, next *Record, now Time)) func(*rules) {
		return corrupts(func(s *Swap, cur, next *Record, now Time) {
			if s.Kind == Retain {
				bug(s, cur, next, now)
			}
		})
	}
	return []planted{
		{"shortened to less than a window from now", "Shorter", "expiry", retains(func(_ *Swap, _, next *Record, _ Time) {
			next.ExpiresAt = next.ClaimedAt.Add(next.Policy.Retention)
		})},
		{"kept for a window alone", "Longer", "retain: forgotten", retains(func(_ *Swap, _, next *Record, now Time) {
			next.ExpiresAt = max(now, next.LeaseUntil).Add(next.Policy.Window)
		})},
		{"a tombstone follows a shorter retention", "Shorter", "retain: a tombstone", retains(func(s *Swap, cur, next *Record, now Time) {
			next.ExpiresAt = cur.ExpiresAt.Add(s.Retention - cur.Policy.Retention)
			next.extendExpiry(now)
		})},
		{"the lease rule follows too", "ShorterHold", "retain: more than", retains(func(_ *Swap, _, next *Record, _ Time) {
			next.Policy.Hold = false
		})},
		{"what is expired follows", "Longer", "retain: what was expired", func(r *rules) {
			r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
				if s.Kind != Retain {
					return s.Apply(cur, now, floor)
				}
				return s.Apply(cur, min(now, cur.ExpiresAt-1), floor)
			}
		}},
		{"the job does not look again", "Shorter", "retain: more than", func(r *rules) {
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
