package reliability_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"uuid"
)

const (
	// clientCount bounds the concurrent calls on one key. With more, the linearizability
	// search takes too long.
	clientCount = 8
	// keysPerRound keys are new in each round, because long histories are slow to check.
	keysPerRound    = 24
	randomBatchSize = 5
	abandonShare    = 0.03 // fraction of calls that the caller cancels
	distinctResults = 3    // few, so that completions often match and often conflict
	// wrongFenceShare is the fraction of calls on a grant whose fencing token is off by one.
	wrongFenceShare = 0.1
)

// randomClients make random concurrent calls on shared keys. They claim, complete, release
// and extend with their own and with each other's attempts. They record every call in one
// history, for the linearizability checker.
type randomClients struct {
	t       *testing.T
	rng     *rand.Rand
	history *history
	slots   []*serverSlot // one per server; each call picks one at random
	round   int
	sends   atomic.Int64
	mu      struct {
		sync.Mutex
		grants     map[string][]op // acknowledged in this round, by key
		unanswered []op            // this round's claims that got no response
	}
}

// serverSlot holds the client of a server's current process. A test holds the write lock
// while it replaces the process. Clients then use another slot, or wait.
type serverSlot struct {
	sync.RWMutex
	client claimClient
	server int
	// crashed, if set, reports that the server has lost power, so its replies do not count.
	crashed func() bool
}

func newRandomClients(t *testing.T) *randomClients {
	t.Helper()
	return &randomClients{t: t, rng: newRandom(t), history: newHistory(), slots: []*serverSlot{{}}}
}

// acquireSlot read-locks a random slot, preferring one that is not being replaced.
func (rc *randomClients) acquireSlot(rng *rand.Rand) *serverSlot {
	order := rng.Perm(len(rc.slots))
	for _, i := range order {
		if rc.slots[i].TryRLock() {
			return rc.slots[i]
		}
	}
	s := rc.slots[order[0]]
	s.RLock()
	return s
}

const (
	extraRoundsMax = 200
	// extraRoundSends is small, because late in a round nearly all keys are completed.
	extraRoundSends = 150
)

// runUntilSeen runs extra rounds until the history has each kind of response, because a
// fixed number of rounds can miss one by chance.
func (rc *randomClients) runUntilSeen(responses []string, injectFault func()) {
	for range extraRoundsMax {
		if len(rc.history.missing(responses)) == 0 || rc.t.Failed() {
			return
		}
		rc.runRound(extraRoundSends, injectFault)
	}
}

func noFault() {}

// runRound makes the given number of calls on new keys. At a random point it calls
// injectFault, while the clients continue.
func (rc *randomClients) runRound(sends int64, injectFault func()) {
	rc.round++
	rc.mu.grants, rc.mu.unanswered = map[string][]op{}, nil
	rc.sends.Store(sends)
	faultAt := rc.rng.Int64N(sends)
	due := make(chan struct{})
	signalDue := sync.OnceFunc(func() { close(due) })
	var clients sync.WaitGroup
	defer clients.Wait()
	for number := range clientCount {
		rng := forkRandom(rc.rng)
		clients.Go(func() {
			defer signalDue() // a test failure can end the round early
			for left := rc.sends.Add(-1); left > 0 && !rc.t.Failed(); left = rc.sends.Add(-1) {
				if left <= faultAt {
					signalDue()
				}
				rc.makeCall(number, rng)
			}
		})
	}
	<-due
	injectFault()
}

// makeCall sends one random call and records it.
func (rc *randomClients) makeCall(number int, rng *rand.Rand) {
	ops := rc.randomOps(rng)
	s := rc.acquireSlot(rng)
	client, server, crashed := s.client, s.server, s.crashed
	s.RUnlock()
	ctx, cancel := context.WithTimeout(rc.t.Context(), waitTimeout)
	defer cancel()
	if rng.Float64() < abandonShare {
		go cancel()
	}
	call := rc.history.now()
	replies := make([]reply, 1)
	var err error
	if len(ops) == 1 {
		replies[0], err = send(ctx, client, ops[0])
	} else {
		replies, err = sendBatch(ctx, client, ops)
	}
	lost := crashed != nil && crashed()
	end := rc.history.now()
	if err != nil && !lost {
		rc.t.Error(err)
		return
	}
	for i, o := range ops {
		e := historyEntry{number, o, reply{verdict: unknown}, call, neverReturned, server}
		if !lost {
			e.reply = replies[i]
		}
		if e.reply.verdict != unknown {
			e.end = end
		}
		rc.history.add(e)
		rc.shareResponse(e)
	}
}

func (rc *randomClients) randomOps(rng *rand.Rand) []op {
	kinds := []opKind{claimCall, claimCall, claimCall, recordCall, completeCall, completeCall, extendCall, releaseCall, releaseCall, lookupCall}
	k := kinds[rng.IntN(len(kinds))]
	n := 1
	if k != releaseCall && k != lookupCall && rng.IntN(3) == 0 {
		n = randomBatchSize
	}
	var ops []op
	for _, key := range rng.Perm(keysPerRound)[:n] {
		ops = append(ops, rc.randomOp(rng, k, key))
	}
	return ops
}

// randomOp returns an operation on a key. It uses a new attempt, an earlier one, any
// client's grant, or a grant that was never made.
func (rc *randomClients) randomOp(rng *rand.Rand, k opKind, key int) op {
	o := rc.opOnKey(k, key)
	rc.mu.Lock()
	defer rc.mu.Unlock()
	grants := rc.mu.grants[o.consumer+o.event]
	switch k {
	case claimCall, recordCall:
		o.attempt = uuid.New().String()
		if len(grants) > 0 && rng.IntN(2) == 0 {
			o.attempt = grants[rng.IntN(len(grants))].attempt
		} else if len(rc.mu.unanswered) > 0 && rng.IntN(2) == 0 {
			old := rc.mu.unanswered[rng.IntN(len(rc.mu.unanswered))]
			o.consumer, o.event, o.attempt = old.consumer, old.event, old.attempt
		}
	case completeCall, extendCall, releaseCall:
		o.attempt, o.fence = uuid.New().String(), 1
		if len(grants) > 0 {
			g := grants[max(rng.IntN(len(grants)), rng.IntN(len(grants)))] // prefer recent grants
			o.attempt, o.fence = g.attempt, g.fence
			if rng.Float64() < wrongFenceShare {
				o.fence += int64(2*rng.IntN(2) - 1)
			}
		}
	case lookupCall, leaseExpiry:
	}
	if k == completeCall || k == recordCall {
		o.body = fmt.Sprint("result ", rng.IntN(distinctResults))
	}
	return o
}

// opOnKey returns an operation on one of the round's keys, without an attempt.
func (rc *randomClients) opOnKey(k opKind, key int) op {
	return op{kind: k, consumer: []string{regrantConsumer, holdConsumer}[key%2], event: fmt.Sprintf("%d-%d", rc.round, key)}
}

// shareResponse makes a grant or an unanswered claim available to all clients.
func (rc *randomClients) shareResponse(e historyEntry) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	switch {
	case e.reply.verdict == unknown && e.op.kind == claimCall:
		rc.mu.unanswered = append(rc.mu.unanswered, e.op) // to be resent
	case e.grantedFence() != 0:
		o := e.op
		o.fence = e.reply.fence
		rc.mu.grants[o.consumer+o.event] = append(rc.mu.grants[o.consumer+o.event], o)
	}
}
