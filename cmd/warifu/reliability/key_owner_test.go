package reliability_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
	"uuid"
)

const (
	// auditSample is how many older keys a client checks after each restart.
	auditSample = 8
	// bodyMax is large enough that some results are stored out of line.
	bodyMax  = 6000
	batchMax = 12
)

// keyOwner is the only client of its keys. It can therefore track their possible states, and
// check each response as it arrives.
type keyOwner struct {
	*killTest
	rng    *rand.Rand
	number int
	keys   []*ownedKey
	dirty  []*ownedKey // used since the last audit
}

// ownedKey is a key and the states that it may be in.
type ownedKey struct {
	consumer, event string
	states          possibleStates
	unanswered      *op  // the call that got no response, if any
	touched         bool // it is in keyOwner.dirty
}

// knownState is the state of a key that has no unanswered call.
func (key *ownedKey) knownState() keyState { return key.states[0] }

func (o *keyOwner) newKey() *ownedKey {
	key := &ownedKey{consumer: regrantConsumer, event: fmt.Sprintf("%d-%d", o.number, len(o.keys)), states: possibleStates{{}}}
	if o.rng.IntN(2) == 0 {
		key.consumer = holdConsumer
	}
	o.keys = append(o.keys, key)
	return key
}

// makeCall sends one random call or batch. It returns false if there was no valid response.
func (o *keyOwner) makeCall(ctx context.Context, c claimClient, server int) bool {
	var kinds []opKind
	switch o.rng.IntN(10) {
	case 0, 1, 2:
		kinds = []opKind{claimCall, claimCall, recordCall}
	case 3, 4, 5, 6:
		kinds = []opKind{completeCall}
	case 7:
		kinds = []opKind{extendCall}
	case 8:
		kinds = []opKind{releaseCall}
	case 9:
		kinds = []opKind{lookupCall}
	}
	n := 1
	if kinds[0] != releaseCall && kinds[0] != lookupCall && o.rng.IntN(2) == 0 {
		n = 1 + o.rng.IntN(batchMax)
	}
	var keys []*ownedKey
	var ops []op
	for range n {
		key := o.pick(kinds[0])
		if key.unanswered != nil || slices.Contains(keys, key) {
			continue
		}
		keys, ops = append(keys, key), append(ops, o.nextOp(key, kinds[o.rng.IntN(len(kinds))]))
	}
	return len(keys) == 0 || o.exchange(ctx, c, server, keys, ops)
}

// pick chooses a key: mostly a new one for a claim, and a recent one otherwise.
func (o *keyOwner) pick(k opKind) *ownedKey {
	if len(o.keys) == 0 || (k == claimCall && o.rng.IntN(4) > 0) {
		return o.newKey()
	}
	recent := min(len(o.keys), 40)
	return o.keys[len(o.keys)-1-o.rng.IntN(recent)]
}

// nextOp returns a call by the current holder, by one with a wrong token, or by a new attempt.
func (o *keyOwner) nextOp(key *ownedKey, k opKind) op {
	s := key.knownState()
	next := op{kind: k, consumer: key.consumer, event: key.event, attempt: s.attempt, fence: s.fence}
	switch k {
	case claimCall, recordCall:
		next.fence = 0
		if s.attempt == "" || o.rng.IntN(3) > 0 {
			next.attempt = uuid.New().String()
		}
	case completeCall, extendCall, releaseCall:
		if s.attempt == "" {
			next.attempt = uuid.New().String()
		}
		if next.fence == 0 || o.rng.IntN(12) == 0 {
			next.fence++
		}
	case lookupCall:
		next.attempt, next.fence = "", 0
	case leaseExpiry:
	}
	if k == completeCall || k == recordCall {
		next.body = fmt.Sprintf("%s-%0*d", next.attempt[:8], o.rng.IntN(bodyMax), o.rng.IntN(100))
		if o.rng.IntN(3) == 0 {
			next.body = "the same for everybody"
		}
	}
	return next
}

// exchange sends operations on distinct keys, and updates their possible states. It returns
// false if a response was missing or wrong.
func (o *keyOwner) exchange(ctx context.Context, c claimClient, server int, keys []*ownedKey, ops []op) bool {
	call := o.history.now()
	replies := make([]reply, 1)
	var err error
	if len(ops) == 1 {
		replies[0], err = send(ctx, c, ops[0])
	} else {
		replies, err = sendBatch(ctx, c, ops)
	}
	end := o.history.now()
	if err != nil {
		o.t.Error(err)
		return false
	}
	answered := true
	for i, key := range keys {
		answered = o.applyReply(key, historyEntry{o.number, ops[i], replies[i], call, end, server}) && answered
	}
	return answered
}

// applyReply records a call, and narrows the key's possible states to those that explain its reply.
func (o *keyOwner) applyReply(key *ownedKey, e historyEntry) (answered bool) {
	answered = e.reply.verdict != unknown && e.reply.verdict != notApplied
	if e.reply.verdict == unknown {
		e.end = neverReturned
	}
	o.history.add(e)
	next := key.states.after(e.op, e.reply)
	if len(next) == 0 {
		o.t.Errorf("%s/%s: the contract does not allow that %v gets %+v in any of the states %+v", key.consumer, key.event, e.op, e.reply, key.states)
		return false
	}
	key.states, key.unanswered = next, nil
	if !answered {
		key.unanswered = &e.op
	}
	if !key.touched {
		key.touched = true
		o.dirty = append(o.dirty, key)
	}
	return answered
}

// resendUntilAnswered is for a server that is up, but may be slow.
func (o *keyOwner) resendUntilAnswered(c claimClient, server int, key *ownedKey, request op) bool {
	for start := time.Now(); time.Since(start) < waitTimeout && !o.t.Failed(); {
		if o.exchange(o.t.Context(), c, server, []*ownedKey{key}, []op{request}) {
			return true
		}
	}
	o.t.Errorf("no valid response to %v from a running server", request)
	return false
}

// checkAfterRestart resends the unanswered calls with the same attempt IDs. It then audits
// the keys that were used since the last audit, and a sample of the others.
func (o *keyOwner) checkAfterRestart(c claimClient, server int) {
	for _, key := range o.dirty {
		if key.unanswered != nil && !o.resendUntilAnswered(c, server, key, *key.unanswered) {
			return
		}
	}
	toAudit := slices.Clone(o.dirty)
	for range auditSample {
		if len(o.keys) > 0 {
			toAudit = append(toAudit, o.keys[o.rng.IntN(len(o.keys))])
		}
	}
	o.audit(c, server, toAudit)
}

// audit looks up each key, which must leave one possible state. If the key is held or
// completed, a new attempt then claims it, and the model requires a refusal.
func (o *keyOwner) audit(c claimClient, server int, keys []*ownedKey) {
	for _, key := range keys {
		if !o.resendUntilAnswered(c, server, key, o.nextOp(key, lookupCall)) {
			return
		}
		if len(key.states) != 1 {
			o.t.Errorf("%s/%s: possible states after a lookup = %+v, want exactly one", key.consumer, key.event, key.states)
			return
		}
		if p := key.knownState().phase; p == absent || p == released {
			continue
		}
		rival := o.nextOp(key, claimCall)
		rival.attempt = uuid.New().String()
		if !o.resendUntilAnswered(c, server, key, rival) {
			return
		}
	}
	for _, key := range o.dirty {
		key.touched = false
	}
	o.dirty = o.dirty[:0]
}
