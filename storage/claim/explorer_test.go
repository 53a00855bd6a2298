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

// The explorer tries everything that can happen to one key, breadth first, and
// checks the invariants of the contract after every step (explorer_checks_test.go).
// What can happen is in explorer_world_test.go. Two worlds that differ only by
// a shift in time are the same world, so that the search ends by itself where
// the world is small enough, and is cut at a depth where it is not. The rules are pure
// functions, so the explorer does not run under the race detector.

// rules are the functions under exploration. Planted bugs replace one of them.
type rules struct {
	decide     func(*Record, *Request, Time) Step
	fresh      func(*Request, Time, Fence) Record
	swap       func(*Swap, *Record, Time, Fence) (Record, bool)
	transition func(*Transition, *Record, Time) (Record, bool, Reply)
	rule       func(*Verb, *Record, Time) (Ruling, Swap)
	sweepable  func(*Record, Time, time.Duration) bool
}

func contract() rules {
	return rules{
		decide: Decide, fresh: Fresh, swap: (*Swap).Apply, transition: (*Transition).Apply,
		rule: (*Verb).Rule, sweepable: (*Record).Sweepable,
	}
}

// scenario is one consumer's policy and what happens to its clients.
type scenario struct {
	name    string
	policy  Policy
	aged    bool // claims carry an event time: forgotten keys are too old
	changed bool // B's event has other content under the same ID
	sliding bool // duplicates extend what is completed
	retain  bool // the policy has changed to follow, and what is stored follows
	follow  Policy
	without []act // what does not happen here
	depth   int   // the longest history tried
	closed  bool  // depth is beyond the last new world: every history is tried, however long
	rules   rules
}

// Short spans make every boundary near. No real clock hands out more fences than
// microseconds for long; fencesAhead keeps the explorer's from doing so, or a
// key swept and claimed again could meet a fence from its future.
const (
	shortLease  = 10 * tick
	shortWindow = 20 * tick
	shortKept   = 25 * tick
	shortHold   = 15 * tick
	shortGrace  = 10 * tick
	fencesAhead = 2
	start       = Time(1000)
)

// everything is tried in full for histories of eight steps, seven in the short form;
// without operators, for two more; and the heart of it (claims, lost replies, owner calls, lapses,
// takeovers, the lease monitor, sweeps) for all histories, however long. A monitor
// beside takeovers makes millions of worlds of that: at the cap it is tried in the
// histories that are cut.
func scenarios() (all []scenario) {
	regrant := Policy{Window: shortWindow, Retention: shortKept, HoldMax: shortHold}
	held, capped := regrant, regrant
	held.Hold, capped.AttemptsMax = true, 2
	operators := []act{adminResolvesComplete, adminResolvesRetry, adminForgets, adminSends, adminLands}
	strays := []act{crashes, claimsWithOutcome, completesLate, extendsLate, releasesLate}
	depth := 7
	if os.Getenv("WARIFU_SOAK") != "" {
		depth = 8
	}
	for _, s := range []scenario{
		{name: "Regrant", policy: regrant},
		{name: "Hold", policy: held},
		{name: "CapOfTwo", policy: capped},
		{name: "EventTime", policy: regrant, aged: true},
		{name: "OtherContent", policy: regrant, changed: true},
		{name: "Sliding", policy: regrant, sliding: true},
	} {
		s.rules = contract()
		s.without = []act{retainLooks, retainLands, abandons}
		whole, alone, heart := s, s, s
		whole.name, whole.depth = s.name+"/Everything", depth
		alone.name, alone.depth, alone.without = s.name+"/WithoutOperators", depth+2, slices.Concat(s.without, operators)
		heart.name, heart.depth, heart.closed = s.name+"/AllHistories", 60, true
		heart.without = slices.Concat(s.without, operators, strays)
		if s.policy.AttemptsMax > 0 {
			heart.without = append(heart.without, monitorLooks, monitorLands)
		}
		if all = append(all, whole, alone); !s.sliding || os.Getenv("WARIFU_SOAK") != "" {
			all = append(all, heart)
		}
	}
	for name, policy := range map[string]Policy{"Regrant": regrant, "Hold": held, "CapOfTwo": capped} {
		all = append(all, scenario{
			name: "Abandon" + name + "/Everything", policy: policy, rules: contract(), depth: depth,
			without: []act{retainLooks, retainLands, claimsWithOutcome},
		})
	}
	return append(all, retaining(regrant, held)...)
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
			if found.closed != s.closed || found.states < 1000 {
				t.Errorf("the search did not go as far as it should: %s", found)
			}
		})
	}
}

// findings is what a search found out.
type findings struct {
	states, steps, depth int
	closed               bool // nothing was left to try
	broken               string
	trace                string // the shortest history that breaks it
}

func (f findings) String() string {
	end := "cut there"
	if f.closed {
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
func explore(s *scenario) findings {
	x := &explorer{scenario: s}
	w, events := x.begin(), s.events()
	known := map[fingerprint]struct{}{x.fingerprint(&w): {}}
	visits := []visit{{from: -1}}
	frontier, next := []world{w}, []world(nil)
	f := findings{}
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
				// The last step is checked but not continued, so one new world suffices to show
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
	f.states, f.closed = len(known), len(frontier) == 0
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
