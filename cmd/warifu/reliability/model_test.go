package reliability_test

import "slices"

// This file is an independent model of the contract for one key, written from the
// documentation. It gives each call's response and next state. Leases expire only through
// the leaseExpiry operation, and records never expire. After an expiry, holdConsumer's event is
// IN_DOUBT and refuses new attempts, while another consumer's can be taken over. A record call
// is a claim that also stores its result.

type phase uint8

const (
	absent phase = iota
	held
	leaseExpired // held, but the lease has expired
	released
	completed
)

// keyState is one state that a key may be in.
type keyState struct {
	phase     phase
	attempt   string // of the latest grant
	takeover  string // why the previous attempt lost the key
	number    uint32 // of grants so far
	fence     int64  // of the latest grant; 0 if no response has shown it
	floor     int64  // no later grant's fence is at or below it
	body      string // the stored result
	expiredAt int64  // the earliest time at which the clock can have passed the lease
}

// name returns the state's name in the API.
func (s keyState) name(consumer string) string {
	switch s.phase {
	case held:
		return "IN_PROGRESS"
	case leaseExpired:
		if consumer == holdConsumer {
			return "IN_DOUBT"
		}
		return "IN_PROGRESS"
	case released:
		return "RELEASED"
	case completed:
		return "COMPLETED"
	case absent:
	}
	return "ABSENT"
}

// possibleStates are all the states that a key may be in.
type possibleStates []keyState

// after returns the possible states once o got the reply r, which may be unknown. An empty
// result means that the reply breaks the contract.
func (ts possibleStates) after(o op, r reply) possibleStates {
	var next possibleStates
	for _, s := range ts {
		for _, n := range s.step(o, r) {
			if !slices.Contains(next, n) {
				next = append(next, n)
			}
		}
	}
	return next
}

// effect is one possible outcome of an operation.
type effect struct {
	next     keyState
	response reply
}

// step returns the states that can follow s if o got the reply r.
func (s keyState) step(o op, r reply) []keyState {
	if r.verdict == notApplied {
		return []keyState{s}
	}
	var next []keyState
	for _, e := range s.effects(o, r.fence) {
		if r.verdict == unknown || e.response == r {
			next = append(next, e.next)
		}
	}
	if r.verdict == unknown {
		next = append(next, s) // it never arrived
	}
	return next
}

// effects returns the outcomes of o. replyFence is the fencing token in its reply, or 0.
func (s keyState) effects(o op, replyFence int64) []effect {
	switch o.kind {
	case claimCall, recordCall:
		return s.claim(o, replyFence)
	case completeCall, extendCall, releaseCall:
		return s.transition(o)
	case lookupCall:
		return s.lookup(o, replyFence)
	case leaseExpiry:
		if s.phase == held {
			s.phase, s.expiredAt = leaseExpired, o.called
		}
		return []effect{{next: s}}
	}
	return nil
}

func (s keyState) claim(o op, replyFence int64) []effect {
	own := s.phase != absent && s.attempt == o.attempt
	switch {
	case s.phase == completed && own && o.kind == recordCall && s.body == abbreviate(o.body):
		return s.grant(o, replyFence)
	case s.phase == completed:
		return []effect{{s, reply{verdict: "DUPLICATE", own: own, body: s.body}}}
	case s.phase == released && own:
		return []effect{{s, reply{verdict: "ATTEMPT_ENDED"}}}
	case s.phase == held && !own:
		return []effect{{s, reply{verdict: "IN_PROGRESS"}}}
	case s.phase == leaseExpired && o.consumer == holdConsumer && own && o.kind == recordCall && o.called < s.expiredAt:
		// The server may have decided before the lease expired and stored the result after it,
		// as with a holder's late completion. Or it may have decided after the expiry.
		return append(s.grant(o, replyFence), effect{s, reply{verdict: "IN_DOUBT"}})
	case s.phase == leaseExpired && o.consumer == holdConsumer:
		return []effect{{s, reply{verdict: "IN_DOUBT"}}}
	case own: // live, or to be renewed
		s.phase = held
		return s.grant(o, replyFence)
	}
	cause := map[phase]string{absent: "UNSPECIFIED", leaseExpired: "LEASE_LAPSED", released: "RELEASED"}[s.phase]
	next := keyState{phase: held, attempt: o.attempt, takeover: cause, number: s.number + 1, floor: s.floor}
	return next.grant(o, replyFence)
}

// grant responds with the grant that s holds.
func (s keyState) grant(o op, replyFence int64) []effect {
	if replyFence != 0 {
		var ok bool
		if s, ok = s.withFence(replyFence); !ok {
			return nil
		}
	}
	if o.kind == recordCall {
		s.phase, s.body = completed, abbreviate(o.body)
	}
	return []effect{{s, reply{
		verdict: "GRANTED", attempt: s.attempt, takeover: s.takeover, number: s.number, fence: s.fence, recorded: o.kind == recordCall,
	}}}
}

// withFence returns s with the fencing token f, or false if that is impossible.
func (s keyState) withFence(f int64) (keyState, bool) {
	if s.fence != 0 {
		return s, s.fence == f
	}
	if f <= s.floor {
		return s, false
	}
	s.fence, s.floor = f, f
	return s, true
}

// transition applies a completion, extension or release. If the grant's fencing token is
// still unknown, the sender may or may not be its holder, so both outcomes are possible.
func (s keyState) transition(o op) []effect {
	var all []effect
	if s.phase != absent && s.attempt == o.attempt {
		if mine, ok := s.withFence(o.fence); ok {
			all = append(all, mine.byHolder(o))
		}
	}
	if len(all) == 0 || s.fence == 0 {
		all = append(all, s.respond(o, "STALE"))
	}
	return all
}

func (s keyState) respond(o op, verdict string) effect {
	return effect{s, reply{verdict: verdict, state: s.name(o.consumer)}}
}

// byHolder applies a completion, extension or release by the holder of the latest grant.
func (s keyState) byHolder(o op) effect {
	switch {
	case o.kind == completeCall && s.phase == completed && s.body != abbreviate(o.body):
		return s.respond(o, "RESULT_CONFLICT")
	case o.kind == completeCall:
		s.phase, s.body = completed, abbreviate(o.body)
	case o.kind == extendCall && s.phase != held, o.kind == releaseCall && s.phase == completed:
		return s.respond(o, "STALE")
	case o.kind == releaseCall:
		s.phase = released
	}
	return s.respond(o, "OK")
}

func (s keyState) lookup(o op, replyFence int64) []effect {
	if s.phase != absent && replyFence != 0 {
		var ok bool
		if s, ok = s.withFence(replyFence); !ok {
			return nil
		}
	}
	return []effect{{s, reply{
		verdict: s.name(o.consumer), attempt: s.attempt, takeover: s.takeover, number: s.number, fence: s.fence, body: s.body,
	}}}
}
