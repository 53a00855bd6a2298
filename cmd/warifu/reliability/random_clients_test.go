package reliability_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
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
func (f *randomClients) acquireSlot(rng *rand.Rand) *serverSlot {
	order := rng.Perm(len(f.slots))
	for _, i := range order {
		if f.slots[i].TryRLock() {
			return f.slots[i]
		}
	}
	s := f.slots[order[0]]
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
func (f *randomClients) runUntilSeen(responses []string, injectFault func()) {
	for range extraRoundsMax {
		if len(f.history.missing(responses)) == 0 || f.t.Failed() {
			return
		}
		f.runRound(extraRoundSends, injectFault)
	}
}

func noFault() {}

// runRound makes the given number of calls on new keys. At a random point it calls
// injectFault, while the clients continue.
func (f *randomClients) runRound(sends int64, injectFault func()) {
	f.round++
	f.mu.grants, f.mu.unanswered = map[string][]op{}, nil
	f.sends.Store(sends)
	faultAt := f.rng.Int64N(sends)
	due := make(chan struct{})
	signalDue := sync.OnceFunc(func() { close(due) })
	var clients sync.WaitGroup
	defer clients.Wait()
	for number := range clientCount {
		rng := forkRandom(f.rng)
		clients.Go(func() {
			defer signalDue() // a test failure can end the round early
			for left := f.sends.Add(-1); left > 0 && !f.t.Failed(); left = f.sends.Add(-1) {
				if left <= faultAt {
					signalDue()
				}
				f.makeCall(number, rng)
			}
		})
	}
	<-due
	injectFault()
}

// makeCall sends one random call and records it.
func (f *randomClients) makeCall(number int, rng *rand.Rand) {
	ops := f.randomOps(rng)
	s := f.acquireSlot(rng)
	client, server, crashed := s.client, s.server, s.crashed
	s.RUnlock()
	ctx, cancel := context.WithTimeout(f.t.Context(), waitTimeout)
	defer cancel()
	if rng.Float64() < abandonShare {
		go cancel()
	}
	call := f.history.now()
	replies := make([]reply, 1)
	var err error
	if len(ops) == 1 {
		replies[0], err = send(ctx, client, ops[0])
	} else {
		replies, err = sendBatch(ctx, client, ops)
	}
	lost := crashed != nil && crashed()
	end := f.history.now()
	if err != nil && !lost {
		f.t.Error(err)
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
		f.history.add(e)
		f.shareResponse(e)
	}
}

func (f *randomClients) randomOps(rng *rand.Rand) []op {
	kinds := []opKind{claimCall, claimCall, claimCall, recordCall, completeCall, completeCall, extendCall, releaseCall, releaseCall, lookupCall}
	k := kinds[rng.IntN(len(kinds))]
	n := 1
	if k != releaseCall && k != lookupCall && rng.IntN(3) == 0 {
		n = randomBatchSize
	}
	var ops []op
	for _, key := range rng.Perm(keysPerRound)[:n] {
		ops = append(ops, f.randomOp(rng, k, key))
	}
	return ops
}

// randomOp returns an operation on a key. It uses a new attempt, an earlier one, any
// client's grant, or a grant that was never made.
func (f *randomClients) randomOp(rng *rand.Rand, k opKind, key int) op {
	o := f.opOnKey(k, key)
	f.mu.Lock()
	defer f.mu.Unlock()
	grants := f.mu.grants[o.consumer+o.event]
	switch k {
	case claimCall, recordCall:
		o.attempt = uuid.NewString()
		if len(grants) > 0 && rng.IntN(2) == 0 {
			o.attempt = grants[rng.IntN(len(grants))].attempt
		} else if len(f.mu.unanswered) > 0 && rng.IntN(2) == 0 {
			old := f.mu.unanswered[rng.IntN(len(f.mu.unanswered))]
			o.consumer, o.event, o.attempt = old.consumer, old.event, old.attempt
		}
	case completeCall, extendCall, releaseCall:
		o.attempt, o.fence = uuid.NewString(), 1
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
func (f *randomClients) opOnKey(k opKind, key int) op {
	return op{kind: k, consumer: []string{regrantConsumer, holdConsumer}[key%2], event: fmt.Sprintf("%d-%d", f.round, key)}
}

// shareResponse makes a grant or an unanswered claim available to all clients.
func (f *randomClients) shareResponse(e historyEntry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case e.reply.verdict == unknown && e.op.kind == claimCall:
		f.mu.unanswered = append(f.mu.unanswered, e.op) // to be resent
	case e.grantedFence() != 0:
		o := e.op
		o.fence = e.reply.fence
		f.mu.grants[o.consumer+o.event] = append(f.mu.grants[o.consumer+o.event], o)
	}
}
