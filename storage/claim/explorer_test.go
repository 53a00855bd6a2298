//go:build !race

package claim

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// The explorer is a model checker. It tries every interleaving of events on one key,
// breadth first, and checks the contract's invariants after each step
// (explorer_checks_test.go). The events are in explorer_state_test.go. States that differ
// only by a shift in time count as one, so a small search ends by itself. A large one is
// cut at a depth. The rules are pure functions, so it does not run under the race detector.

// rules are the functions under exploration. Planted bugs replace one of them.
type rules struct {
	decide     func(*Record, *Request, Time) Step
	fresh      func(*Request, Time, Fence) Record
	swap       func(*Swap, *Record, Time, Fence) (Record, bool)
	transition func(*Transition, *Record, Time) (Record, bool, Reply)
	rule       func(*Verb, *Record, Time) (Ruling, Swap)
	save       func(*Save, *Record, Time) (Reply, Swap)
	sweepable  func(*Record, Time, time.Duration) bool
}

func realRules() rules {
	return rules{
		decide: Decide, fresh: Fresh, swap: (*Swap).Apply, transition: (*Transition).Apply,
		rule: (*Verb).Rule, save: (*Save).Rule, sweepable: (*Record).Sweepable,
	}
}

// scenario is one consumer's policy and what happens to its clients.
type scenario struct {
	name         string
	policy       Policy
	hasEventTime bool // claims carry an event time, so an expired key is TOO_OLD
	otherContent bool // the second client sends different content under the same event ID
	sliding      bool // duplicates extend the retention of a completed record
	retain       bool // a job applies newPolicy to the stored record
	gated        bool // claims may have a gate, and holders may save
	newPolicy    Policy
	without      []action // actions that the scenario excludes
	depth        int      // the longest history tried
	exhaustive   bool     // the search must run out of new states before depth
	rules        rules
}

// Short durations keep every boundary near. A real store cannot keep issuing more than
// one fencing token per microsecond. fencesAhead imposes that limit on the explorer, or a
// key that is swept and claimed again could get a lower token.
const (
	shortLease     = 10 * tick
	shortWindow    = 20 * tick
	shortRetention = 25 * tick
	shortHold      = 15 * tick
	shortGrace     = 10 * tick
	fencesAhead    = 2
	start          = Time(1000)
)

// scenarios returns three searches for each policy:
//
//   - Everything: all actions, for seven steps (eight in a soak run).
//   - WithoutOperators: two steps more.
//   - AllHistories: the core actions (claims, lost replies, owner calls, lease expiry, the
//     lease monitor, sweeps) for histories of any length. With an attempt cap, the monitor
//     would add millions of states, so only the other two searches include it.
func scenarios() (all []scenario) {
	regrant := Policy{Window: shortWindow, Retention: shortRetention, HoldMax: shortHold}
	// After a lease expires, regrant allows a takeover, held waits for an operator, and capped allows two attempts.
	held, capped := regrant, regrant
	held.Hold, capped.AttemptsMax = true, 2
	operators := []action{adminResolvesComplete, adminResolvesRetry, adminForgets, adminSends, adminCommits}
	nonCore := []action{crashes, claimsWithOutcome, completesLate, extendsLate, releasesLate}
	depth := 7
	if os.Getenv("WARIFU_SOAK") != "" {
		depth = 8
	}
	for _, s := range []scenario{
		{name: "Regrant", policy: regrant},
		{name: "Hold", policy: held},
		{name: "CapOfTwo", policy: capped},
		{name: "EventTime", policy: regrant, hasEventTime: true},
		{name: "OtherContent", policy: regrant, otherContent: true},
		{name: "Sliding", policy: regrant, sliding: true},
	} {
		s.rules = realRules()
		s.without = []action{retainReads, retainCommits, abandons}
		everything, noOperators, core := s, s, s
		everything.name, everything.depth = s.name+"/Everything", depth
		noOperators.name, noOperators.depth, noOperators.without = s.name+"/WithoutOperators", depth+2, slices.Concat(s.without, operators)
		core.name, core.depth, core.exhaustive = s.name+"/AllHistories", 60, true
		core.without = slices.Concat(s.without, operators, nonCore)
		if s.policy.AttemptsMax > 0 {
			core.without = append(core.without, monitorReads, monitorCommits)
		}
		if all = append(all, everything, noOperators); !s.sliding || os.Getenv("WARIFU_SOAK") != "" {
			all = append(all, core)
		}
	}
	for name, policy := range map[string]Policy{"Regrant": regrant, "Hold": held, "CapOfTwo": capped} {
		all = append(all, scenario{
			name: "Abandon" + name + "/Everything", policy: policy, rules: realRules(), depth: depth,
			without: []action{retainReads, retainCommits, claimsWithOutcome},
		})
	}
	return slices.Concat(all, retentionChangeScenarios(regrant, held), progressScenarios(regrant, held, capped, depth))
}

func TestNoHistoryBreaksAnInvariant(t *testing.T) {
	t.Parallel()
	for _, s := range scenarios() {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			found := explore(&s)
			t.Log(found)
			if found.broken != "" {
				t.Errorf("invariant broken: %s\n%s", found.broken, found.trace)
			}
			if found.exhaustive != s.exhaustive || found.states < 1000 {
				t.Errorf("search: %s; want at least 1000 states, and exhaustive: %v", found, s.exhaustive)
			}
		})
	}
}

type searchResult struct {
	states, steps, depth int
	exhaustive           bool // nothing was left to try
	broken               string
	trace                string // the shortest history that breaks it
}

func (f searchResult) String() string {
	end := "cut at the depth limit"
	if f.exhaustive {
		end = "nothing left to try"
	}
	return fmt.Sprintf("%d states, %d steps, depth %d, %s", f.states, f.steps, f.depth, end)
}

// visit is how a state was first reached.
type visit struct {
	from int32
	by   event
}

// explore searches breadth first: the first broken invariant has the shortest
// history.
func explore(s *scenario) searchResult {
	x := &explorer{scenario: s}
	w, events := x.initialState(), s.events()
	known := map[fingerprint]struct{}{x.fingerprint(&w): {}}
	visits := []visit{{from: -1}}
	frontier, next := []modelState{w}, []modelState(nil)
	f := searchResult{}
	for ; len(frontier) > 0 && f.depth < s.depth; f.depth++ {
		first := int32(len(visits) - len(frontier))
		for i := range frontier {
			for _, e := range events {
				w = frontier[i]
				if !x.step(&w, e) {
					continue
				}
				f.steps++
				if x.broken != "" {
					f.states, f.broken, f.trace = len(known), x.broken, trace(visits, first+int32(i), e)
					return f
				}
				// The last step is checked but not continued, so one new state suffices to show
				// that the search was cut.
				if f.depth == s.depth-1 && len(next) > 0 || w == frontier[i] {
					continue
				}
				mark := x.fingerprint(&w)
				if _, seen := known[mark]; !seen {
					known[mark] = struct{}{}
					visits, next = append(visits, visit{first + int32(i), e}), append(next, w)
				}
			}
		}
		frontier, next = next, frontier[:0]
	}
	f.states, f.exhaustive = len(known), len(frontier) == 0
	return f
}

func trace(visits []visit, at int32, last event) string {
	steps := []string{last.String()}
	for ; visits[at].from >= 0; at = visits[at].from {
		steps = append([]string{visits[at].by.String()}, steps...)
	}
	for i := range steps {
		steps[i] = fmt.Sprintf("%3d. %s", i+1, steps[i])
	}
	return strings.Join(steps, "\n")
}
