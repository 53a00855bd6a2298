package reliability_test

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// historyEntry is one call as its client saw it. Times are nanoseconds since the history
// started.
type historyEntry struct {
	client    int
	op        op
	reply     reply
	call, end int64
	server    int // identifies the server process that it was sent to
}

// neverReturned is the end time of a call that may take effect at any later time.
const neverReturned = math.MaxInt64

func (e historyEntry) String() string {
	return fmt.Sprintf("%12d-%-12d client %d server %d: %v -> %+v", e.call, e.end, e.client, e.server, e.op, e.reply)
}

// history collects what all clients saw. It is safe for concurrent use.
type history struct {
	start time.Time
	mu    struct {
		sync.Mutex
		events []historyEntry
	}
}

func newHistory() *history { return &history{start: time.Now()} }

func (h *history) now() int64 { return time.Since(h.start).Nanoseconds() }

func (h *history) add(events ...historyEntry) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.events = append(h.mu.events, events...)
}

// serverDied ends the unanswered calls to a server process that has exited. Each has
// taken effect by now, or never will.
func (h *history) serverDied(server int) {
	now := h.now()
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range h.mu.events {
		if e := &h.mu.events[i]; e.server == server && e.end == neverReturned {
			e.end = max(now, e.call+1)
		}
	}
}

// byKey returns the entries of each key, in the order they were sent.
func (h *history) byKey() map[string][]historyEntry {
	h.mu.Lock()
	defer h.mu.Unlock()
	keys := map[string][]historyEntry{}
	for _, e := range h.mu.events {
		k := e.op.consumer + "/" + e.op.event
		keys[k] = append(keys[k], e)
	}
	for _, events := range keys {
		slices.SortStableFunc(events, func(a, b historyEntry) int { return cmp.Compare(a.call, b.call) })
	}
	return keys
}

// checkTimeout bounds the linearizability search for one key. A timeout fails the test.
const checkTimeout = time.Minute

// checkLinearizable searches for an order of one key's calls in which the model of the
// contract gives the same responses.
func checkLinearizable(events []historyEntry) porcupine.CheckResult {
	model := porcupine.NondeterministicModel{
		Init: func() []any { return []any{keyState{}} },
		Step: func(s, o, r any) []any {
			var next []any
			for _, n := range s.(keyState).step(o.(op), r.(reply)) {
				next = append(next, n)
			}
			return next
		},
	}
	ops := make([]porcupine.Operation, len(events))
	for i, e := range events {
		e.op.called = e.call
		ops[i] = porcupine.Operation{ClientId: e.client, Input: e.op, Output: e.reply, Call: e.call, Return: e.end}
	}
	return porcupine.CheckOperationsTimeout(model.ToModel(), ops, checkTimeout)
}

// requireLinearizable checks every key's history against the model and the invariants.
func (h *history) requireLinearizable(t *testing.T) {
	t.Helper()
	start, count, unanswered := time.Now(), 0, 0
	keys := h.byKey()
	for key, events := range keys {
		count += len(events)
		for _, e := range events {
			if e.reply.verdict == unknown {
				unanswered++
			}
		}
		if err := checkInvariants(events); err != nil {
			t.Errorf("%s: %v\n%s", key, err, formatHistory(events))
		}
		if result := checkLinearizable(events); result != porcupine.Ok {
			t.Errorf("%s: linearizability check = %s, want Ok\n%s", key, result, formatHistory(events))
		}
	}
	t.Logf("checked %d operations (%d unanswered) on %d keys in %v", count, unanswered, len(keys), time.Since(start).Round(time.Millisecond))
}

// requiredResponses must all occur in a long random history. Otherwise the test did not
// exercise the whole contract.
// "record" is a claim that also stores its result, and "unknown" is a lost response.
var requiredResponses = []string{
	"claim GRANTED", "claim DUPLICATE", "claim IN_PROGRESS", "claim ATTEMPT_ENDED", "claim GRANTED after RELEASED", "claim unknown",
	"record GRANTED", "record DUPLICATE", "complete OK", "complete STALE", "complete RESULT_CONFLICT", "complete unknown",
	"extend OK", "extend STALE", "release OK", "release STALE", "lookup ABSENT", "lookup IN_PROGRESS", "lookup RELEASED", "lookup COMPLETED",
}

// commonResponses is the subset that a short history must have.
var commonResponses = []string{
	"claim GRANTED", "claim DUPLICATE", "claim IN_PROGRESS", "claim GRANTED after RELEASED", "record GRANTED", "record DUPLICATE",
	"complete OK", "complete STALE", "extend STALE", "release OK", "release STALE", "lookup COMPLETED",
}

// requireResponses fails the test unless each of the responses occurred at least once.
func (h *history) requireResponses(t *testing.T, responses []string) {
	t.Helper()
	for _, a := range h.missing(responses) {
		t.Errorf("the history lacks the response %q; counts: %v", a, h.countResponses())
	}
}

// missing returns those of the responses that have not occurred yet.
func (h *history) missing(responses []string) []string {
	seen := h.countResponses()
	return slices.DeleteFunc(slices.Clone(responses), func(a string) bool { return seen[a] > 0 })
}

func formatHistory(events []historyEntry) string {
	var b strings.Builder
	for _, e := range events {
		fmt.Fprintln(&b, e)
	}
	return b.String()
}

// checkInvariants checks one key's history without the model. Fencing tokens never decrease
// and each belongs to one attempt. No grant follows an acknowledged completion, and the
// result never changes.
func checkInvariants(events []historyEntry) error {
	byEnd := slices.Clone(events)
	slices.SortStableFunc(byEnd, func(a, b historyEntry) int { return cmp.Compare(a.end, b.end) })
	owners := map[int64]string{}
	seen, fence, completedAt := 0, int64(0), -1
	for i, e := range events {
		for seen < len(byEnd) && byEnd[seen].end < e.call { // what was answered before e was sent
			fence = max(fence, byEnd[seen].grantedFence())
			if completedAt < 0 && byEnd[seen].completes() {
				completedAt = i
			}
			seen++
		}
		f := e.grantedFence()
		switch owner := owners[f]; {
		case f == 0:
		case owner != "" && owner != e.op.attempt:
			return fmt.Errorf("two attempts were given fence %d: %v", f, e)
		case f < fence:
			return fmt.Errorf("fence %d after fence %d: %v", f, fence, e)
		}
		owners[f] = e.op.attempt
		if completedAt >= 0 && f != 0 && !e.reply.recorded {
			return fmt.Errorf("a grant after a completion: %v", e)
		}
	}
	return checkSingleResult(events)
}

// grantedFence is the fencing token of an acknowledged grant, or 0.
func (e historyEntry) grantedFence() int64 {
	if e.reply.verdict == "GRANTED" {
		return e.reply.fence
	}
	return 0
}

// completes reports whether the response shows that the event is completed.
func (e historyEntry) completes() bool {
	return e.reply.recorded || e.reply.verdict == "DUPLICATE" || (e.op.kind == completeCall && e.reply.verdict == "OK")
}

// checkSingleResult requires all responses that show a completion to agree on its result.
func checkSingleResult(events []historyEntry) error {
	var results []string
	for _, e := range events {
		switch {
		case e.reply.verdict == "DUPLICATE", e.op.kind == lookupCall && e.reply.verdict == "COMPLETED":
			results = append(results, e.reply.body)
		case e.completes():
			results = append(results, abbreviate(e.op.body))
		}
	}
	slices.Sort(results)
	if results = slices.Compact(results); len(results) > 1 {
		return fmt.Errorf("results differ: %q", results)
	}
	return nil
}

// countResponses counts the responses by kind of call and verdict.
func (h *history) countResponses() map[string]int {
	seen := map[string]int{}
	for _, events := range h.byKey() {
		for _, e := range events {
			seen[fmt.Sprint(e.op.kind, " ", e.reply.verdict)]++
			if e.op.kind == claimCall && e.grantedFence() != 0 {
				seen["claim GRANTED after "+e.reply.takeover]++
			}
		}
	}
	return seen
}
