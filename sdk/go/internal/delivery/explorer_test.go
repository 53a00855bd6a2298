//go:build !race

package delivery

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

// Step is the state machine of one message's delivery. Each step returns an effect, such as a claim,
// and the effect's result is the next input. The explorer tries every sequence of inputs up to a
// length, breadth first, and checks the rules in explorer_checks_test.go after each step. Step is pure,
// so it does not run under the race detector.
//
// An input is written as its kind, followed by the fields to set: "deferred crashes=1 attempt=1".

// scenario has the fields of the retry policy and of the message. Its prefix of inputs lets short
// sequences also reach the late phases.
type scenario struct{ policy, message, prefix string }

func scenarios() (all []scenario) {
	const ready = "arrived, identified copyable, elapsed, " // leads up to the first claim
	for _, policy := range []string{"", "retry-period=0s max-attempts=1", "retry-period=100s retry-delay=20s max-attempts=2 sequential"} {
		for _, message := range []string{
			"count=1", "count=1 limit=1", "count=4 limit=5 tombstone", "origin=parking", "origin=parking crash-copy retry-at=0s",
			"origin=deadLetter crash-copy dead-attempt=4 count=1 limit=1", "origin=deadLetter unselected", "count=5 limit=5",
			"origin=parking unread-copy count=2", "origin=parking unread-copy other-alone count=2", "origin=parking unread-copy count=5",
		} {
			all = append(all, scenario{policy, message, "arrived"})
		}
		for _, limit := range []string{"count=1", "count=1 limit=1"} {
			all = append(all,
				scenario{policy, limit, "arrived, identified copyable ordered, elapsed, failed ran gated attempt=1 counts costly"},
				scenario{policy, limit, ready + "deferred crashes=3 attempt=3"},
				scenario{policy, limit + " origin=parking crash-copy retry-at=0s", ready + "deferred crashes=3 attempt=3 age=3600s"})
		}
	}
	return all
}

// depth is the number of inputs after the prefix.
const depth = 5

type choice struct {
	text string
	in   Input
}

// choices parses the inputs that can follow an effect. The first is that of a healthy system.
// Each can also come just as the worker stops, or as the broker takes the message back.
func choices(inputs ...string) (all []choice) {
	for _, situation := range []string{"", " stopping", " stopping cancelled", " revoked"} {
		for _, input := range inputs {
			if input != "interrupted" || situation != "" {
				all = append(all, choice{input + situation, parseInput(input + situation)})
			}
		}
	}
	return all
}

var (
	afterWait  = choices("elapsed", "elapsed superseded", "elapsed outage", "elapsed outage still-failing", "interrupted")
	afterCopy  = choices("confirmed", "errored", "too-large", "too-large portable", "interrupted")
	afterClaim = choices("accepted ran applied", "accepted", "in-progress", "in-doubt", "restored", "mismatch", "too-old", "invalid", "no-id",
		"misconfigured", "undecided", "unavailable", "outdated", "interrupted",
		"deferred crashes=1 attempt=1", "deferred crashes=2 attempt=2", "deferred crashes=3 attempt=3", "deferred crashes=3 attempt=3 age=3600s",
		"deferred crashes=4 attempt=4", "deferred crashes=4 attempt=4 age=900s", "deferred given-up attempt=5", "deferred given-up attempt=5 age=900s",
		"deferred attempt=1 delay=5s", "deferred attempt=1 delay=1800s",
		"undecided ran applied", "undecided ran applied finished", "undecided outcome-unknown", "failed ran counts",
		"permanent ran gated attempt=1", "failed ran gated attempt=1 counts", "failed ran gated attempt=1 counts costly outcome-unknown",
		"failed ran gated attempt=1 outage", "failed ran gated attempt=1 outage costly", "unavailable ran gated attempt=1 crowded")

	inputsAfterEffect = map[EffectKind][]choice{
		Read: choices("identified copyable", "identified copyable ordered", "identified", "skipped", "no-id copyable", "misconfigured",
			"identified copyable schedule.next=1800s", "identified copyable schedule.next=1800s schedule.on-record",
			"identified copyable ordered schedule.next=10s", "unavailable copyable", "unavailable behind"),
		AwaitTurn: choices("elapsed", "elapsed delay=5s", "elapsed superseded"),
		CheckIDs:  choices("elapsed", "misconfigured", "interrupted"),
		Wait:      append(slices.Clip(afterWait), choices("resolved")[0]), WaitInDrain: afterWait, AwaitProbe: afterWait,
		Claim: afterClaim, Save: choices("confirmed", "errored", "errored crowded"),
		Park: afterCopy, DeadLetter: afterCopy, PutBack: afterCopy,
	}
)

// possible excludes the inputs that the consumer loop cannot give in this situation.
func (w *simulation) possible(in *Input) bool {
	stopping, revoked := w.stopping || in.Stopping, w.revoked || in.Revoked
	interrupted := revoked || stopping
	if in.Kind == Resolved && !w.effect.Watched {
		return false
	}
	switch w.effect.Kind {
	case WaitInDrain:
		interrupted = revoked || w.cancelled || in.Cancelled
	case Park, DeadLetter, PutBack:
		return (in.Kind == Interrupted) == (w.revoked && w.state.Copy.Purpose != ForCompletion)
	case Claim:
		gate := w.effect.Gate
		passes := gate.Restart && in.Attempt == gate.ExpectedAttempt || in.Crashes <= gate.CrashesMax && in.Delay == 0 && !in.GivenUp
		return in.Kind != Deferred || !passes
	case Wait, AwaitProbe, CheckIDs:
	default:
		return !(in.Copyable && w.state.Origin == DeadLetters) && !(in.Superseded && w.state.Origin != Parking)
	}
	return (in.Kind == Interrupted) == interrupted && !(in.Superseded && w.state.Origin != Parking)
}

// history is a sequence of inputs, from the last one back.
type history struct {
	before *history
	input  *choice
	length int // after the prefix
}

func (h *history) lines(s scenario) (lines []string) {
	for ; h != nil; h = h.before {
		lines = append(lines, h.input.text)
	}
	lines = append(lines, "message: "+s.message)
	if s.policy != "" {
		lines = append(lines, "policy: "+s.policy)
	}
	slices.Reverse(lines)
	return lines
}

// explore returns the first violation. It reports each step to visit.
func explore(s scenario, step stepFunc, length int, visit func(transition, *history)) error {
	type node struct {
		simulation
		history *history
	}
	policy, first := defaultPolicy(), simulation{now: epoch}
	setFields(&policy, strings.Fields(s.policy))
	setFields(&first.state.Message, strings.Fields(s.message))
	start := node{simulation: first}
	for text := range strings.SplitSeq(s.prefix, ", ") {
		c := choice{text, parseInput(text)}
		start.history = &history{before: start.history, input: &c}
		from := start.state.Phase
		start.apply(step, &policy, new(c.in))
		visit(transition{from, c.in.Kind, start.state.Phase}, start.history)
	}
	seen, level := map[simulation]bool{}, []node{start}
	for done := range length {
		var next []node
		for _, n := range level {
			for i := range inputsAfterEffect[n.effect.Kind] {
				c := &inputsAfterEffect[n.effect.Kind][i]
				if !n.possible(&c.in) {
					continue
				}
				w, in := n.simulation, c.in
				effects := w.apply(step, &policy, &in)
				h := &history{n.history, c, done + 1}
				visit(transition{n.state.Phase, in.Kind, w.state.Phase}, h)
				problem := checkInvariants(&policy, &n.simulation, &in, &w, &effects)
				if problem == "" && w.state.Phase != Done && !seen[w] {
					seen[w] = true
					next = append(next, node{w, h})
					problem = checkEnd(step, &policy, w)
				}
				if problem != "" {
					return fmt.Errorf("%s\n%s", problem, strings.Join(h.lines(s), "\n"))
				}
			}
		}
		level = next
	}
	return nil
}

// A trace is a recorded sequence in the vectors that all SDKs share. Every transition that the explorer
// reaches must occur in one. With -rewrite, the test writes the missing traces.
func TestEveryShortSequenceKeepsTheRulesAndHasATrace(t *testing.T) {
	const generated = vectorsDir + "/delivery-transitions.txt"
	traced := map[transition]bool{}
	for _, path := range traceFiles(t) {
		if path != generated || !*rewrite {
			runTraces(readLines(t, path), func(step transition) { traced[step] = true })
		}
	}
	length := depth
	if os.Getenv("WARIFU_SOAK") != "" {
		length += 2
	}
	missing := map[string][]string{} // the shortest trace of each transition
	for _, s := range scenarios() {
		err := explore(s, Step, length, func(step transition, h *history) {
			if traced[step] || h.length > depth {
				return
			}
			title := fmt.Sprintf("trace: from %s to %s on %s", phaseNames[step.from], phaseNames[step.to], inputNames[step.input])
			if lines := h.lines(s); missing[title] == nil || len(lines) < len(missing[title]) {
				missing[title] = lines
			}
		})
		if err != nil {
			t.Error(err)
		}
	}
	lines := []string{"# The transitions that the other files leave out. The explorer writes this file.", ""}
	for _, title := range slices.Sorted(maps.Keys(missing)) {
		lines = slices.Concat(lines, []string{title}, missing[title], []string{""})
	}
	if *rewrite {
		writeLines(t, generated, runTraces(lines, func(transition) {}))
	} else if len(missing) > 0 {
		t.Errorf("these transitions have no trace; run the test with -rewrite:\n%s", strings.Join(lines[1:], "\n"))
	}
}
