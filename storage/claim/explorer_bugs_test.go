//go:build !race

package claim

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// plantedBug is a deliberate bug in one rule, and the violation that the model checker must
// report for it. explorer_checks_test.go defines the invariants: I1 is rising fencing tokens, I2 one
// live lease, I3 a final result, I4 changes by the owner only, and I5 the same grant for a resend.
// After a lease expires, the "Regrant" scenario allows a takeover, and "Hold" waits for an operator.
type plantedBug struct {
	bug       string
	scenario  string // prefix of the scenario's name
	violation string // prefix of the expected violation
	plant     func(*rules)
}

// overrideDecision replaces the decision with then's wherever when is true.
func overrideDecision(when func(*Record, *Request, Time) bool, then func(*Record, *Request, Time) Step) func(*rules) {
	return func(r *rules) {
		r.decide = func(rec *Record, req *Request, now Time) Step {
			if when(rec, req, now) {
				return then(rec, req, now)
			}
			return Decide(rec, req, now)
		}
	}
}

// corruptSwap lets bug see every applied swap and change what is written.
func corruptSwap(bug func(s *Swap, cur, next *Record, now Time)) func(*rules) {
	return func(r *rules) {
		r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
			next, applied := s.Apply(cur, now, floor)
			if applied {
				bug(s, cur, &next, now)
			}
			return next, applied
		}
	}
}

// alterTransition lets alter change each transition, and the record that it sees, before it is applied.
func alterTransition(alter func(*Transition, *Record, Time)) func(*rules) {
	return func(r *rules) {
		r.transition = func(t *Transition, cur *Record, now Time) (Record, bool, Reply) {
			asked, seen := *t, *cur
			alter(&asked, &seen, now)
			return asked.Apply(&seen, now)
		}
	}
}

// misreadRecord makes decisions and swaps see the record as altered. The stored policy stays unaltered.
func misreadRecord(alter func(*Record)) func(*rules) {
	return func(r *rules) {
		r.decide = func(rec *Record, req *Request, now Time) Step {
			seen := *rec
			alter(&seen)
			return Decide(&seen, req, now)
		}
		r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
			seen := *cur
			alter(&seen)
			next, applied := s.Apply(&seen, now, floor)
			if applied && s.Kind != BeginAnew {
				next.Policy = cur.Policy
			}
			return next, applied
		}
	}
}

// unguardedTakeover applies a takeover to any record in the given state, even if it changed since it was read.
func unguardedTakeover(state State) func(*Swap, *Record, Time, Fence) (Record, bool) {
	return func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
		if s.Kind != TakeOver || cur.State != state {
			return s.Apply(cur, now, floor)
		}
		next := *cur
		next.takeOver(s, now, floor)
		next.Version++
		next.extendExpiry(now)
		return next, true
	}
}

func isOwnAttempt(rec *Record, req *Request) bool {
	return rec.State != Absent && rec.AttemptID == req.Attempt
}

// forceNewGeneration starts a new record generation, despite the guards, when the own attempt meets the given state.
func forceNewGeneration(r *rules, on State) {
	overrideDecision(func(rec *Record, req *Request, _ Time) bool { return rec.State == on && isOwnAttempt(rec, req) },
		func(rec *Record, req *Request, _ Time) Step { return swapStep(BeginAnew, rec, req) })(r)
	r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
		if s.Kind != BeginAnew || cur.Version != s.Version {
			return s.Apply(cur, now, floor)
		}
		next := Fresh(s.Request, now, max(floor, cur.Fence+1))
		next.Version = cur.Version + 1
		return next, true
	}
}

func plantedBugs() []plantedBug {
	return []plantedBug{
		{"takeover without checking that the lease expired", "Regrant", "I2", func(r *rules) {
			overrideDecision(func(rec *Record, req *Request, now Time) bool { return rec.Live(now) && !isOwnAttempt(rec, req) },
				func(rec *Record, req *Request, _ Time) Step { return swapStep(TakeOver, rec, req) })(r)
			r.swap = unguardedTakeover(InProgress)
		}},
		{"takeover not guarded again at the write", "Regrant", "I2", func(r *rules) { r.swap = unguardedTakeover(InProgress) }},
		{"takeover of an event completed meanwhile", "Regrant", "I3", func(r *rules) { r.swap = unguardedTakeover(Completed) }},
		{"lease over one microsecond early", "Regrant", "I2", func(r *rules) {
			overrideDecision(func(rec *Record, req *Request, now Time) bool { return !isOwnAttempt(rec, req) && rec.Lapsed(now+1) },
				func(rec *Record, req *Request, now Time) Step { return Decide(rec, req, now+1) })(r)
			r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) { return s.Apply(cur, now+1, floor) }
		}},
		{"expected state not checked again at the write", "Hold", "resolve", func(r *rules) {
			r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
				unchecked := *s
				unchecked.Expected = cur.Effective(now)
				return unchecked.Apply(cur, now, floor)
			}
		}},
		{"fence left where it was", "Regrant", "I1", corruptSwap(func(_ *Swap, cur, next *Record, _ Time) { next.Fence = cur.Fence })},
		{"fence is only the store time", "Regrant", "I1", corruptSwap(func(s *Swap, _, next *Record, now Time) {
			if s.Kind == TakeOver || s.Kind == BeginAnew {
				next.Fence = Fence(now)
			}
		})},
		{"fence moved by the renewal of a grant", "Regrant", "I5", corruptSwap(func(s *Swap, _, next *Record, _ Time) {
			if s.Kind == Renew {
				next.Fence++
			}
		})},
		{"swept at expiry, before the grace", "Regrant", "I5", func(r *rules) {
			r.sweepable = func(rec *Record, now Time, _ time.Duration) bool { return rec.Sweepable(now, 0) }
		}},
		{"swept while in doubt", "Hold", "HOLD", func(r *rules) {
			r.sweepable = func(rec *Record, now Time, grace time.Duration) bool { return now >= rec.ExpiresAt.Add(grace) }
		}},
		{"completion by any attempt", "Regrant", "I4", alterTransition(func(t *Transition, seen *Record, _ Time) {
			t.Attempt, t.Fence = seen.AttemptID, seen.Fence
		})},
		{"completion by an older grant of the same attempt", "Regrant", "I4", alterTransition(func(t *Transition, seen *Record, _ Time) {
			if t.Attempt == seen.AttemptID {
				t.Fence = seen.Fence
			}
		})},
		{"completion only while the lease lives", "Regrant", "the owner's completion was refused", alterTransition(
			func(t *Transition, seen *Record, now Time) {
				if t.Kind == Complete && seen.Lapsed(now) {
					t.Fence = 0
				}
			})},
		{"second completion overwrites the first", "Hold", "I3", alterTransition(func(_ *Transition, seen *Record, _ Time) {
			if seen.State == Completed {
				seen.State = InProgress
			}
		})},
		{"abandon releases another attempt", "AbandonHold", "I4", alterTransition(func(t *Transition, seen *Record, _ Time) {
			if t.Kind == Abandon {
				t.Attempt = seen.AttemptID
			}
		})},
		{"abandon only while the lease lives", "AbandonHold", "abandon", alterTransition(func(t *Transition, seen *Record, now Time) {
			if t.Kind == Abandon && !seen.Live(now) {
				t.Attempt = AttemptID{}
			}
		})},
		{"abandoned attempt counts towards the cap", "AbandonCapOfTwo", "cap", corruptSwap(func(_ *Swap, _, next *Record, _ Time) {
			next.Policy.AttemptsMax = 2
		})},
		{"abandoned attempt hides an expired lease", "AbandonRegrant", "takeover", misreadRecord(func(seen *Record) { seen.Abandoned = false })},
		{"extension after the lease", "Regrant", "I2", alterTransition(func(t *Transition, seen *Record, now Time) {
			if t.Kind == Extend && seen.Lapsed(now) {
				seen.LeaseUntil = now + 1
			}
		})},
		{"extension beyond the maximum hold", "Regrant", "a lease was extended", alterTransition(func(_ *Transition, seen *Record, _ Time) {
			seen.HoldUntil = Never
		})},
		{"completion kept for less than a window", "Regrant", "expiry", func(r *rules) {
			r.transition = func(t *Transition, cur *Record, now Time) (Record, bool, Reply) {
				next, changed, reply := t.Apply(cur, now)
				next.ExpiresAt = cur.ExpiresAt
				return next, changed, reply
			}
		}},
		{"resend resurrects a forgotten record", "Regrant", "I5", func(r *rules) { forceNewGeneration(r, Forgotten) }},
		{"resend resurrects a released attempt", "Regrant", "I5", func(r *rules) { forceNewGeneration(r, Released) }},
		{"attempt ID ignored: a lost reply costs a lease", "Regrant", "I5", overrideDecision(
			func(rec *Record, req *Request, now Time) bool { return rec.Live(now) && isOwnAttempt(rec, req) },
			func(rec *Record, _ *Request, now Time) Step {
				return finalStep(Answer{Decision: HeldByOther, RetryAfter: rec.LeaseUntil.Sub(now)})
			})},
		{"HOLD ignored", "Hold", "HOLD", misreadRecord(func(seen *Record) { seen.Policy.Hold = false })},
		{"cap ignored", "CapOfTwo", "cap", misreadRecord(func(seen *Record) { seen.Policy.AttemptsMax = 0 })},
		{"lease monitor does not check again at the write", "Hold", "a grant that is live or finished", func(r *rules) {
			r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
				if s.Kind != PutInDoubt || cur.State == Absent {
					return s.Apply(cur, now, floor)
				}
				next := *cur
				next.State, next.Version = InDoubt, cur.Version+1
				next.extendExpiry(now)
				return next, true
			}
		}},
		{"TOO_OLD not checked for expired records", "EventTime", "I3", func(r *rules) {
			young := func(req *Request) *Request { y := *req; y.InsertBefore = Never; return &y }
			r.decide = func(rec *Record, req *Request, now Time) Step {
				if rec.State == Absent {
					return Decide(rec, req, now)
				}
				return Decide(rec, young(req), now)
			}
			r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
				e := *s
				if e.Request != nil {
					e.Request = young(e.Request)
				}
				return e.Apply(cur, now, floor)
			}
		}},
		{"digests not compared", "OtherContent", "MISMATCH", func(r *rules) {
			r.decide = func(rec *Record, req *Request, now Time) Step {
				trusting := *req
				trusting.Digests = rec.Digests
				return Decide(rec, &trusting, now)
			}
		}},
		{"digests compared after the state", "OtherContent", "MISMATCH", overrideDecision(
			func(rec *Record, _ *Request, _ Time) bool { return rec.State == InDoubt || rec.State == Completed },
			func(rec *Record, req *Request, now Time) Step {
				trusting := *req
				trusting.Digests = rec.Digests
				return Decide(rec, &trusting, now)
			})},
		{"operator action ignores the fence", "Regrant", "an operator changed", func(r *rules) {
			r.rule = func(v *Verb, rec *Record, now Time) (Ruling, Swap) {
				blind := *v
				blind.Fence = rec.Fence
				return blind.Rule(rec, now)
			}
		}},
		{"resent operator action is rejected after it took effect", "Regrant", "a verb resent", func(r *rules) {
			r.rule = func(v *Verb, rec *Record, now Time) (Ruling, Swap) {
				ruling, s := v.Rule(rec, now)
				if ruling == Done {
					ruling = Refused
				}
				return ruling, s
			}
		}},
		{"completed event answered as an ended attempt", "Regrant", "I3", overrideDecision(
			func(rec *Record, req *Request, _ Time) bool { return rec.State == Completed && isOwnAttempt(rec, req) },
			func(*Record, *Request, Time) Step { return finalStep(Answer{Decision: AttemptEnded}) })},
		{"sliding retention extends an expired record", "Sliding", "sliding", func(r *rules) {
			r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
				if s.Kind != Slide {
					return s.Apply(cur, now, floor)
				}
				return s.Apply(cur, min(now, cur.ExpiresAt-1), floor)
			}
		}},
		{"sliding retention changes the result", "Sliding", "sliding", corruptSwap(func(s *Swap, _, next *Record, _ Time) {
			if s.Kind == Slide {
				next.Completion = resultSoldOut
			}
		})},
		{"sliding retention shortens the expiry", "Sliding", "sliding", corruptSwap(func(s *Swap, _, next *Record, now Time) {
			if s.Kind == Slide {
				next.ExpiresAt = now.Add(next.Policy.Window)
			}
		})},
		{"claim with other content extends the retention", "OtherContent", "MISMATCH", overrideDecision(
			func(rec *Record, req *Request, now Time) bool {
				return rec.State == Completed && !isOwnAttempt(rec, req) && now < rec.ExpiresAt
			},
			func(rec *Record, req *Request, now Time) Step {
				asked := *req
				asked.Digests, asked.Sliding = rec.Digests, true
				return Decide(rec, &asked, now)
			})},
	}
}

// Run with -v to read the shortest history that exposes each bug.
func TestExplorerFindsPlantedBugs(t *testing.T) {
	t.Parallel()
	all := scenarios()
	for _, p := range slices.Concat(plantedBugs(), retainBugs(), gateBugs(), saveBugs()) {
		t.Run(strings.ReplaceAll(p.bug, " ", "_"), func(t *testing.T) {
			t.Parallel()
			i := slices.IndexFunc(all, func(s scenario) bool { return s.name == p.scenario+"/Everything" })
			s := all[i]
			p.plant(&s.rules)
			found := explore(&s)
			t.Logf("%s, after %d states\n%s", found.broken, found.states, found.trace)
			if found.broken == "" || !strings.HasPrefix(found.broken, p.violation) {
				t.Errorf("want a history that breaks %q, found %q", p.violation, found.broken)
			}
		})
	}
}
