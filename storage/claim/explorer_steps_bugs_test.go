//go:build !race

package claim

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// editTransition returns a bug that changes the input of the transitions of one kind.
func editTransition(kind TransitionKind, edit func(t *Transition, cur *Record, now Time)) func(*rules) {
	return func(r *rules) {
		r.transition = func(t *Transition, cur *Record, now Time) (Record, bool, Reply) {
			sent, rec := *t, *cur
			if t.Kind == kind {
				edit(&sent, &rec, now)
			}
			return sent.Apply(&rec, now)
		}
	}
}

func notHeld(rec *Record) *Record {
	free := *rec
	free.StepState = min(rec.StepState, StepsFinished)
	return &free
}

func TestStepExplorerFindsPlantedBugs(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		scenario, want string
		plant          func(*rules)
	}{
		"save: a result is acknowledged but not stored": {"Regrant/Plain", "I13", func(r *rules) {
			r.transition = func(t *Transition, cur *Record, now Time) (Record, bool, Reply) {
				next, changed, reply := t.Apply(cur, now)
				return next, changed && (t.Kind != SaveSteps || cur.Live(now)), reply
			}
		}},
		"save: the owner is not checked": {"Regrant/Held", "hold", editTransition(SaveSteps, func(t *Transition, cur *Record, _ Time) {
			t.Attempt, t.Fence = cur.AttemptID, cur.Fence
		})},
		"save: the guess is not checked": {"Regrant/Held", "", editTransition(SaveSteps, func(t *Transition, cur *Record, _ Time) {
			cur.Steps = t.Steps.Base
		})},
		"replay: a takeover drops the steps": {"Regrant/Plain", "I13", func(r *rules) {
			r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
				next, ok := s.Apply(cur, now, floor)
				if s.Kind == TakeOver {
					next.Steps = nil
				}
				return next, ok
			}
		}},
		"replay: a released event expires": {"Regrant/Plain", "I13", func(r *rules) {
			r.sweepable = func(rec *Record, now Time, _ time.Duration) bool {
				return rec.State == Released && now >= rec.ExpiresAt
			}
		}},
		"replay: a restore mark is ignored": {"Regrant/Restore", "replay", func(r *rules) {
			r.decide = func(rec *Record, req *Request, now Time) Step {
				unmarked := *req
				unmarked.Restored = 0
				return Decide(rec, &unmarked, now)
			}
		}},
		"hold: a release ignores the open step": {"Regrant/Held", "hold", editTransition(Release, func(_ *Transition, cur *Record, _ Time) {
			*cur = *notHeld(cur)
		})},
		"hold: an expired lease ignores the open step": {"Regrant/Held", "hold", func(r *rules) {
			r.decide = func(rec *Record, req *Request, now Time) Step { return Decide(notHeld(rec), req, now) }
			r.swap = func(s *Swap, cur *Record, now Time, floor Fence) (Record, bool) {
				return s.Apply(notHeld(cur), now, floor)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			all := stepScenarios()
			s := all[slices.IndexFunc(all, func(s stepScenario) bool { return s.name == c.scenario })]
			c.plant(&s.rules)
			if _, broken := exploreSteps(&s); broken == "" || !strings.HasPrefix(broken, c.want) {
				t.Errorf("found %q, want a violation of %q", broken, c.want)
			}
		})
	}
}
