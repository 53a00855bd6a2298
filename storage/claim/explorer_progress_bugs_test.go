//go:build !race

package claim

// alterProgress makes decisions see the stored progress as altered.
func alterProgress(alter func(*Progress, *Record)) func(*rules) {
	return func(r *rules) {
		r.decide = func(rec *Record, req *Request, now Time) Step {
			seen, p := *rec, DecodeProgress(rec.Progress)
			alter(&p, rec)
			seen.Progress = p.Encode()
			step := Decide(&seen, req, now)
			if step.Answer.Decision == Granted {
				return Decide(rec, req, now)
			}
			return step
		}
	}
}

// inSwap is corruptSwap for one kind of swap.
func inSwap(kind SwapKind, bug func(cur, next *Record, now Time)) func(*rules) {
	return corruptSwap(func(s *Swap, cur, next *Record, now Time) {
		if s.Kind == kind {
			bug(cur, next, now)
		}
	})
}

func alterSave(alter func(*Save, *Record)) func(*rules) {
	return func(r *rules) {
		r.save = func(s *Save, rec *Record, now Time) (Reply, Swap) {
			asked, seen := *s, *rec
			alter(&asked, &seen)
			return asked.Rule(&seen, now)
		}
	}
}

func keepProgress(cur, next *Record, _ Time) { next.Progress = cur.Progress }

// gateBugs are deliberate bugs in the decision on a gated claim.
func gateBugs() []plantedBug {
	gated := func(_ *Record, req *Request, _ Time) bool { return req.Gate != nil }
	return []plantedBug{
		{"gate opens one microsecond early", "GateRegrant", "schedule", alterProgress(func(p *Progress, _ *Record) {
			if p.NotBefore != 0 && p.NotBefore != Never {
				p.NotBefore--
			}
		})},
		{"gate ignores the schedule", "LoopRegrant", "gate: granted", alterProgress(func(p *Progress, _ *Record) { p.NotBefore = 0 })},
		{"gate accepts one crash too many", "LoopRegrant", "gate: granted", overrideDecision(gated, func(rec *Record, req *Request, now Time) Step {
			lax := *req
			lax.Gate = &Gate{CrashesMax: req.Gate.CrashesMax + 1, Restart: req.Gate.Restart}
			return Decide(rec, &lax, now)
		})},
		{"restart is deferred", "LoopRegrant", "DEFERRED: the gate accepts", overrideDecision(gated, func(rec *Record, req *Request, now Time) Step {
			strict := *req
			strict.Gate = &Gate{CrashesMax: req.Gate.CrashesMax}
			return Decide(rec, &strict, now)
		})},
		{"DEFERRED writes", "LoopRegrant", "DEFERRED: it writes", overrideDecision(gated, func(rec *Record, req *Request, now Time) Step {
			step := Decide(rec, req, now)
			if step.Answer.Decision == Deferred {
				step.Swap = NewSwap(PutInDoubt, rec, req)
			}
			return step
		})},
		{"DEFERRED hides a doubt", "LoopHold", "DEFERRED: a claim without", overrideDecision(
			func(rec *Record, req *Request, now Time) bool {
				return rec.Effective(now) == InDoubt && !req.Gate.Restart && rec.Standing(now).Crashes > req.Gate.CrashesMax
			}, takeOverStep)},
		{"a reported failure counts as a crash", "LoopRegrant", "crashes", alterProgress(func(p *Progress, _ *Record) { p.Reported = 0 })},
		{"an abandoned attempt counts as a crash", "LoopRegrant", "crashes", alterProgress(func(p *Progress, rec *Record) {
			if rec.Abandoned {
				p.Crashes++
			}
		})},
		{"a takeover loses the crash", "LoopRegrant", "crashes", inSwap(TakeOver, keepProgress)},
		{"a failed attempt is granted again", "LoopRegrant", "gate: an attempt that has failed", overrideDecision(
			func(rec *Record, req *Request, now Time) bool { return rec.Live(now) && isOwnAttempt(rec, req) },
			func(rec *Record, _ *Request, now Time) Step { return finalStep(grant(rec, now)) })},
		{"a first grant stores progress", "LoopRegrant", "progress", func(r *rules) {
			r.fresh = func(req *Request, now Time, floor Fence) Record {
				return with(Fresh(req, now, floor), progressOf(Progress{At: now}))
			}
		}},
	}
}

// saveBugs are deliberate bugs in saves, and in the writes that must replace or drop what they stored.
func saveBugs() []plantedBug {
	return []plantedBug{
		{"a resent save is applied again", "LoopRegrant", "save: it undoes", alterSave(func(_ *Save, seen *Record) { seen.Progress = nil })},
		{"a save ignores the fence", "LoopRegrant", "I4", alterSave(func(s *Save, seen *Record) { s.Attempt, s.Fence = seen.AttemptID, seen.Fence })},
		{"a save does not release", "LoopRegrant", "save: it did not release", alterSave(func(s *Save, _ *Record) { s.Release = false })},
		{"a save always releases", "LoopHold", "save: it changed more", alterSave(func(s *Save, _ *Record) { s.Release = true })},
		{"a save ends the lease", "LoopRegrant", "a write shortened", inSwap(SaveProgress, func(_, next *Record, now Time) {
			next.LeaseUntil = min(next.LeaseUntil, now)
		})},
		{"a save keeps the expiry", "GateRegrant", "expiry", inSwap(SaveProgress, func(cur, next *Record, _ Time) { next.ExpiresAt = cur.ExpiresAt })},
		{"a save keeps the crashes", "LoopRegrant", "crashes", inSwap(SaveProgress, func(cur, next *Record, _ Time) {
			p := DecodeProgress(next.Progress)
			p.Crashes = DecodeProgress(cur.Progress).Crashes
			next.Progress = p.Encode()
		})},
		{"a delayed save undoes a retry", "LoopRegrant", "save: it undoes", func(r *rules) {
			inSwap(ResolveRetry, func(_, next *Record, _ Time) { next.Progress = nil })(r)
			r.rule = retryIsDoneIf(func(rec *Record) bool { return rec.State == Released && !rec.HoldsBack() })
		}},
		{"a delayed save undoes the retry of a released event", "GateRegrant", "save: it undoes", func(r *rules) {
			r.rule = retryIsDoneIf(func(rec *Record) bool { return rec.State == Released && !rec.HoldsBack() })
		}},
		{"a retry leaves a released event its schedule", "LoopRegrant", "retry", func(r *rules) {
			r.rule = retryIsDoneIf(func(rec *Record) bool { return rec.State == Released })
		}},
		{"a tombstone keeps the progress", "GateRegrant", "progress", inSwap(Forget, keepProgress)},
		{"a completion keeps the progress", "GateRegrant", "progress", func(r *rules) {
			r.transition = func(t *Transition, cur *Record, now Time) (Record, bool, Reply) {
				next, changed, reply := t.Apply(cur, now)
				next.Progress = cur.Progress
				return next, changed, reply
			}
		}},
	}
}

func retryIsDoneIf(done func(*Record) bool) func(*Verb, *Record, Time) (Ruling, Swap) {
	return func(v *Verb, rec *Record, now Time) (Ruling, Swap) {
		if v.Kind == ResolveRetry && v.Fence == rec.Fence && done(rec) {
			return Done, Swap{}
		}
		return v.Rule(rec, now)
	}
}
