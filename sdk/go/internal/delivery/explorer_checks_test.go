//go:build !race

package delivery

import "testing"

// These are the invariants of Step, the state machine of one message's delivery. The explorer in
// explorer_test.go checks them after each step of every short input sequence.
//
// A delivery ends when the message is acknowledged, or released to the broker. To park or dead-letter
// it, the worker publishes a copy to a retry queue or a dead-letter queue. Messages with one order key
// must run in order, so none may be overtaken.

// checkInvariants returns the rule that a step has broken, or "".
func checkInvariants(p *Policy, before *simulation, in *Input, after *simulation, effects *Effects) string {
	s, effect := &after.state, effects.Next.Kind
	givingUp := after.stopping || after.revoked
	claims := effect == Claim
	ordered := s.ordered || p.Sequential && s.Origin == Source
	waitsElsewhere := effect == Park && (s.Copy.Purpose == ForRetry || s.Copy.Purpose == ForRoom || s.Copy.Purpose == ForRestoreMark)
	switch {
	case effect == Acknowledge && in.Kind != Accepted && in.Kind != Skipped && in.Kind != Confirmed && !in.Superseded:
		return "acknowledged without an outcome or a confirmed copy"
	case (s.Phase == Done) != (effect == Acknowledge || effect == Requeue):
		return "the phase and the effect disagree about the end"

	// The next message of a key gets its turn when this delivery ends. It gives up too if this one has.
	case effect == Requeue && !givingUp:
		return "overtaken: released while later messages continue"
	case claims && givingUp:
		return "overtaken: claimed although an earlier message may have been released"
	case claims && !s.started, s.started && !before.state.started && before.state.Phase != Queued && before.state.Phase != Delayed:
		return "overtaken: claimed before its turn"
	case waitsElsewhere && ordered && !s.lastTry: // a crashing message has already lost its position
		return "overtaken: parked to wait"

	// At its delivery limit, the broker would drop a released message.
	case effect == Requeue && s.AtLimit() && s.copyable && !after.revoked && !before.state.leaving && before.state.Phase != Copying:
		return "a last delivery is released without a try to copy it"
	case effect == Read && s.Count > 2 && s.AtLimit():
		return "a configured function can kill the worker on a last delivery"
	// finished means that the handler's completion is not stored yet. A copy can carry it.
	case effect == Requeue && after.finished && s.copyable && !before.state.leaving:
		return "a completion is dropped without a try to copy it"
	case effect == DeadLetter && in.Kind == Unavailable:
		return "dead-lettered because of an outage"
	case s.Phase == Done && after.paused:
		return "fetching stays paused"
	}
	return checkProgress(p, before, in, after, &effects.Next)
}

// checkProgress has the rules for crashes and schedules, which the event's record keeps.
func checkProgress(p *Policy, before *simulation, in *Input, after *simulation, e *Effect) string {
	s := &after.state
	opensGate := e.Kind == Claim && e.Gate != Gate{}
	awaitsReport := in.Gated || before.state.Phase == CheckingOutage && before.state.failure.gated
	switch {
	case opensGate && in.Kind != Deferred:
		return "a gate is opened without a look at the record"
	case e.Gate.CrashesMax > 0 && e.Isolation == Shared, e.Gate.CrashesMax > 1 && e.Isolation < Alone:
		return "a crashing event runs beside others"
	case e.Gate.CrashesMax > 1 && !e.FailClosed:
		return "a crashing event may run unprotected"
	case e.Gate.CrashesMax == 3 && in.Age < p.RetryPeriod:
		return "a last try comes before its time"
	case e.Gate.CrashesMax > 3 && (s.Origin != Source || in.Age == 0):
		return "a duplicate gets its own last try"
	case e.Gate.Restart && e.Gate.ExpectedAttempt != in.Attempt:
		return "a restart may drop progress that the delivery has not seen"
	case e.Gate.Restart && s.Origin == Parking:
		return "a parked copy drops the shared progress"
	case e.Kind == Claim && in.Kind != Resolved && !e.Gate.Restart && s.Schedule.Next.After(in.Now) && s.Schedule.OnRecord && !e.FailClosed:
		return "a run that is not due may be unprotected"
	case in.Costly && p.RetryPeriod > 0 && s.Phase == Saving && s.failure.kind == excused:
		return "a run that may have had an effect does not count"
	case awaitsReport && e.Kind != Save && s.Phase != CheckingOutage:
		return "a failure is not reported, and will look like a crash"
	case e.Kind == DeadLetter && s.Copy.Reason == crashed && in.Kind == Deferred && in.Crashes <= 3 && !before.state.lastTry:
		return "dead-lettered before its last try"
	}
	return ""
}

// checkEnd gives only healthy inputs from here on. The delivery must then end, with an
// acknowledgement unless it gives up.
func checkEnd(step stepFunc, p *Policy, w simulation) string {
	const stepsMax = 100
	for range stepsMax {
		if w.state.Phase == Done {
			return ""
		}
		for _, c := range inputsAfterEffect[w.effect.Kind] {
			if w.possible(&c.in) {
				before := w
				effects := w.apply(step, p, &c.in)
				if problem := checkInvariants(p, &before, &c.in, &w, &effects); problem != "" {
					return problem + ", once faults stop"
				}
				break
			}
		}
	}
	return "the delivery does not end once faults stop"
}

func TestExplorerFindsPlantedBugs(t *testing.T) {
	t.Parallel()
	for name, bug := range map[string]func(before *State, in *Input, s *State, e *Effects){
		"a lost confirmation counts": func(before *State, in *Input, s *State, e *Effects) {
			if before.Phase == Copying && in.Kind == Errored {
				s.Phase, e.Next = Done, Effect{Kind: Acknowledge}
			}
		},
		"a failed message is released": func(_ *State, in *Input, s *State, e *Effects) {
			if in.Kind == Failed {
				s.Phase, e.Next = Done, Effect{Kind: Requeue}
			}
		},
		"an ordered message is parked": func(_ *State, _ *Input, s *State, e *Effects) {
			if s.Phase == Backoff && s.Ran {
				s.Phase, s.Copy, e.Next = Copying, Copy{Purpose: ForRetry}, Effect{Kind: Park}
			}
		},
		"an isolated attempt is never alone": func(_ *State, _ *Input, _ *State, e *Effects) { e.Next.Isolation = Shared },
		"a failure is not saved": func(_ *State, _ *Input, s *State, e *Effects) {
			if s.Phase == Saving {
				s.Phase, s.awaited, e.Next = Backoff, Wait, Effect{Kind: Wait}
			}
		},
		"fetching is not resumed": func(_ *State, _ *Input, _ *State, e *Effects) { e.Signals &^= ResumeFetching },
	} {
		step := func(p *Policy, before *State, in *Input) (State, Effects) {
			s, e := Step(p, before, in)
			bug(before, in, &s, &e)
			return s, e
		}
		if explore(scenario{policy: "sequential", message: "count=1", prefix: "arrived"}, step, 6, func(transition, *history) {}) == nil {
			t.Errorf("the explorer did not find the planted bug %q", name)
		}
	}
}
