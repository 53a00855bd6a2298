package reliability_test

import (
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"testing"
	"uuid"

	"github.com/anishathalye/porcupine"
)

const (
	linearSends = 600 // per round; each round has new keys and one kill
	lossShare   = 0.04
)

// Clients make random calls on shared keys, while the network loses replies and the server is
// killed and restarted. One order of the calls must explain all the responses.
func TestHistoryIsLinearizableAcrossKillsAndLostReplies(t *testing.T) {
	t.Parallel()
	clients, h := newRandomClients(t), newHost(t)
	slot := clients.slots[0]
	network := &randomLoss{}
	network.mu.rng = forkRandom(clients.rng)
	wrap := func(next http.RoundTripper) http.RoundTripper {
		return &lossyTransport{next: next, choose: network.choose}
	}
	p := h.start()
	client, hangUp := p.dial(wrap)
	slot.client = client
	for range quickOrSoak(2, 80) {
		clients.runRound(linearSends, func() {
			slot.Lock()
			defer slot.Unlock()
			p.mustKill()
			clients.history.serverDied(slot.server)
			hangUp()
			p = h.start()
			slot.client, hangUp = p.dial(wrap)
			slot.server++
		})
	}
	clients.runUntilSeen(requiredResponses, noFault)
	p.Kill()
	clients.history.serverDied(slot.server)
	clients.history.requireLinearizable(t)
	clients.history.requireResponses(t, requiredResponses)
	clients.history.requireCheckerFindsDoubleGrants(t)
}

// requireCheckerFindsDoubleGrants tests the checker on the recorded histories. It turns a
// refusal in each into a second grant of attempt 1, which the checker must reject.
func (h *history) requireCheckerFindsDoubleGrants(t *testing.T) {
	t.Helper()
	planted := 0
	for key, events := range h.byKey() {
		if !plantSecondGrant(events) {
			continue
		}
		planted++
		if result := checkLinearizable(events); result != porcupine.Illegal {
			t.Errorf("%s: check of a planted second grant = %s, want Illegal\n%s", key, result, formatHistory(events))
		}
	}
	if planted == 0 {
		t.Error("no history has a refusal to plant a second grant in")
	}
	t.Logf("%d planted second grants were found", planted)
}

// plantSecondGrant turns the first IN_PROGRESS into a grant. It returns false if the history
// has no such response, or no acknowledged first grant.
func plantSecondGrant(events []historyEntry) bool {
	first := slices.IndexFunc(events, func(e historyEntry) bool { return e.grantedFence() != 0 && e.reply.number == 1 })
	refused := slices.IndexFunc(events, func(e historyEntry) bool { return e.reply.verdict == "IN_PROGRESS" && e.op.kind == claimCall })
	if first < 0 || refused < 0 {
		return false
	}
	e := &events[refused]
	e.reply = reply{
		verdict: "GRANTED", attempt: e.op.attempt, takeover: "UNSPECIFIED", number: 1, fence: events[first].reply.fence + 1,
	}
	return true
}

// randomLoss loses some replies.
type randomLoss struct {
	mu struct {
		sync.Mutex
		rng *rand.Rand
	}
}

func (l *randomLoss) choose(*http.Request) replyLoss {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.rng.Float64() >= lossShare {
		return notLost
	}
	return []replyLoss{dropped, cutShort, badGateway}[l.mu.rng.IntN(3)]
}

// Each row changes a valid history as a broken server would.
func TestCheckerRejectsFalsifiedHistories(t *testing.T) {
	t.Parallel()
	for name, falsify := range map[string]func([]historyEntry){
		"second grant while the lease lives": func(h []historyEntry) {
			h[1].reply = reply{verdict: "GRANTED", attempt: h[1].op.attempt, takeover: "LEASE_LAPSED", number: 2, fence: 900}
		},
		"second grant after an unanswered one": func(h []historyEntry) {
			h[0].reply, h[0].end = reply{verdict: unknown}, neverReturned
			h[1].reply = reply{verdict: "GRANTED", attempt: h[1].op.attempt, takeover: "LEASE_LAPSED", number: 2, fence: 900}
		},
		"grant after the completion": func(h []historyEntry) {
			h[5].reply = reply{verdict: "GRANTED", attempt: h[5].op.attempt, takeover: "UNSPECIFIED", number: 1, fence: 900}
		},
		"fence that does not rise": func(h []historyEntry) {
			h[3].reply.fence = h[0].reply.fence
			h[4].op.fence = h[0].reply.fence
		},
		"completion that is lost":      func(h []historyEntry) { h[6].reply = reply{verdict: "ABSENT"} },
		"replay of a different result": func(h []historyEntry) { h[5].reply.body = "results" },
		"stale completion is accepted": func(h []historyEntry) { h[4].op.fence = h[0].reply.fence },
		"wrong attempt number":         func(h []historyEntry) { h[3].reply.number = 1 },
		"release that is forgotten":    func(h []historyEntry) { h[3].reply = reply{verdict: "IN_PROGRESS"} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			good := validHistory()
			if result := checkLinearizable(good); result != porcupine.Ok || checkInvariants(good) != nil {
				t.Fatalf("valid history: check = %s, invariants %v; want Ok and nil", result, checkInvariants(good))
			}
			bad := validHistory()
			falsify(bad)
			if result := checkLinearizable(bad); result != porcupine.Illegal {
				t.Fatalf("falsified history: check = %s, want Illegal\n%s", result, formatHistory(bad))
			}
		})
	}
}

// validHistory has these steps, by index: 0 a is granted, 1 b is refused, 2 a releases,
// 3 b is granted, 4 b completes, 5 a gets a duplicate, 6 a lookup shows the completion.
func validHistory() []historyEntry {
	a, b := uuid.New().String(), uuid.New().String()
	newOp := func(k opKind, attempt string, fence int64, body string) op {
		return op{kind: k, consumer: regrantConsumer, event: "e", attempt: attempt, fence: fence, body: body}
	}
	first := reply{verdict: "GRANTED", attempt: a, takeover: "UNSPECIFIED", number: 1, fence: 100}
	second := reply{verdict: "GRANTED", attempt: b, takeover: "RELEASED", number: 2, fence: 200}
	sends := []historyEntry{
		{op: newOp(claimCall, a, 0, ""), reply: first},
		{op: newOp(claimCall, b, 0, ""), reply: reply{verdict: "IN_PROGRESS"}},
		{op: newOp(releaseCall, a, 100, ""), reply: reply{verdict: "OK", state: "RELEASED"}},
		{op: newOp(claimCall, b, 0, ""), reply: second},
		{op: newOp(completeCall, b, 200, "result"), reply: reply{verdict: "OK", state: "COMPLETED"}},
		{op: newOp(claimCall, a, 0, ""), reply: reply{verdict: "DUPLICATE", body: "result"}},
		{op: newOp(lookupCall, "", 0, ""), reply: reply{
			verdict: "COMPLETED", attempt: b, takeover: "RELEASED", number: 2, fence: 200, body: "result",
		}},
	}
	for i := range sends {
		sends[i].call, sends[i].end = int64(10*i), int64(10*i+5)
	}
	return sends
}

// A record call claims and completes in one step. Here the holder sends one, and its lease expires
// at time 20. This consumer allows no takeover, so other calls then see IN_DOUBT. The server may
// decide the record call before the expiry and store it afterwards, so that one does in between.
func TestCheckerAcceptsARecordOnlyIfSentBeforeLeaseExpiry(t *testing.T) {
	t.Parallel()
	granted := reply{verdict: "GRANTED", attempt: "a", takeover: "UNSPECIFIED", number: 1, fence: 9}
	recorded := granted
	recorded.recorded = true
	newOp := func(k opKind, fence int64) op {
		return op{kind: k, consumer: holdConsumer, event: "e", attempt: "a", fence: fence, body: "done"}
	}
	history := func(sent int64) []historyEntry {
		return []historyEntry{
			{op: newOp(claimCall, 0), reply: granted, call: 1, end: 2},
			{op: newOp(recordCall, 0), reply: recorded, call: sent, end: 40},
			{op: newOp(completeCall, 8), reply: reply{verdict: "STALE", state: "IN_DOUBT"}, call: 15, end: 30},
			{op: newOp(leaseExpiry, 0), call: 20, end: 21},
		}
	}
	if result := checkLinearizable(history(10)); result != porcupine.Ok {
		t.Errorf("record sent before the expiry: check = %s, want Ok", result)
	}
	if result := checkLinearizable(history(25)); result != porcupine.Illegal {
		t.Errorf("record sent after the expiry: check = %s, want Illegal", result)
	}
}
