package delivery

import (
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// The bounds of the backoff while another attempt holds the lease, and after a failed call.
const (
	PollDelayMin  = 20 * time.Millisecond
	pollDelayMax  = 2 * time.Second
	PauseDelayMin = 250 * time.Millisecond
	PauseDelayMax = 5 * time.Second
)

const (
	// yieldAfterPolls is about a second, by which time the other attempt has usually finished.
	yieldAfterPolls = 6
	// yieldAfterPauses is how many claims must fail before the event, and not an outage, may be the cause.
	yieldAfterPauses = 3
)

// backoffState covers the waits between claims that do not run the handler.
type backoffState struct {
	accepted int64 // the worker's count when this delivery paused fetching
	waits    int32
	failing  bool // this event's claims fail although others succeed
}

func (m *machine) claim() { m.claimThrough(Gate{}) }

func (m *machine) claimThrough(gate Gate) {
	switch {
	case m.in.Superseded && m.completion != unrecorded && !m.in.Finished:
		m.finish(Acknowledge)
		return
	case m.in.Stopping, m.in.Revoked:
		m.giveUp()
		return
	}
	claim := Effect{Kind: Claim, Gate: gate, Isolation: m.isolation(gate), FailClosed: m.mustFailClosed(), Counted: m.MayHaveProgress(m.in.Fresh)}
	if claim.Isolation >= Alone {
		m.signal(LogRunsAlone)
	}
	m.claimed = true
	m.await(Claiming, claim)
}

// early reports whether the next run is not due. Only a record's gate can then keep a claim from running it.
func (m *machine) early() bool { return m.Schedule.Next.After(m.in.Now) }

func (m *machine) mustFailClosed() bool {
	return m.early() && m.Schedule.OnRecord || m.crashes > 1 || m.lastTry
}

// MayHaveProgress reports whether the event may have failed or crashed before. Some brokers do not count
// deliveries. fresh is Situation.Fresh.
func (s *State) MayHaveProgress(fresh bool) bool {
	redelivered := s.Origin != Source || s.Count > 1 || s.Count == 0 && fresh
	return redelivered || s.Ran || s.Attempt > 0 || s.crashes > 0
}

// MayRunAhead reports whether the delivery waits for its turn, and would then make a claim with the zero [Gate].
// A batch that keeps the order by itself may run its event earlier.
func (s *State) MayRunAhead() bool {
	return s.Phase == Queued && s.identity == Identified && s.Origin == Source && s.Schedule.Next.IsZero()
}

// poll waits for another attempt, or for Warifu while other messages may run unprotected.
func (m *machine) poll() {
	if m.backoff.waits >= yieldAfterPolls {
		m.signal(Yield)
	}
	m.wait(Backoff, backoff.EqualJitter(PollDelayMin, pollDelayMax, int(m.backoff.waits), m.in.Random))
	m.backoff.waits++
}

// pause waits after a failed claim, or for an unavailable function. It assumes an outage and stops fetching,
// until other events succeed while this one keeps failing.
func (m *machine) pause(phase Phase) {
	b := &m.backoff
	switch {
	case b.failing:
	case !m.in.Paused:
		*b = backoffState{accepted: m.in.Accepted}
		m.signal(PauseFetching)
	case b.waits < yieldAfterPauses, m.in.Delay > 0:
	case m.in.Accepted > b.accepted:
		b.failing = true
		m.signal(ResumeFetching | Yield | LogFailingEvent)
	case !m.in.Unreachable:
		m.signal(AllowProbe)
	}
	m.wait(phase, max(m.in.Delay, backoff.EqualJitter(PauseDelayMin, PauseDelayMax, int(b.waits), m.in.Random)))
	b.waits++
}

func (m *machine) resumeFetching() {
	if m.in.Paused {
		m.signal(ResumeFetching)
	}
}

func (m *machine) awaitRestoreMark() {
	if !m.restored {
		m.restored = true
		m.signal(LogAwaitsRestoreMark)
	}
	m.signal(Yield)
	m.wait(Backoff, max(m.in.Delay, PauseDelayMax))
}

// queue waits for the message's turn. Only the first message of each key tests an unavailable function.
func (m *machine) queue() {
	if m.identity == Unavailable && !m.in.Behind {
		m.pause(AwaitingFunction)
		return
	}
	m.resumeFetching()
	m.await(Queued, Effect{Kind: AwaitTurn})
}
