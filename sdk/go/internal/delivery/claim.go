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

func (m *machine) claim() {
	m.evidence = evidence{}
	switch {
	case m.in.Superseded && m.completion != unrecorded && !m.in.Finished:
		m.finish(Acknowledge)
	case m.in.Stopping, m.in.Revoked:
		m.giveUp()
	default:
		m.await(Claiming, Effect{Kind: m.claimKind(), Counted: m.mayHaveCrashed()})
	}
}

func (m *machine) claimKind() EffectKind {
	switch {
	case m.crashes.alone && m.lastTry():
		return ClaimLastTry
	case m.crashes.alone:
		return ClaimAlone
	}
	return Claim
}

// mayHaveCrashed reports whether an earlier delivery may have crashed a worker. Some brokers do not count deliveries.
func (m *machine) mayHaveCrashed() bool {
	redelivered := m.Origin == Parking || m.Count > 1 || m.Count == 0 && m.in.Fresh
	return !m.Ran && (m.crashes.alone || redelivered)
}

func (m *machine) poll() {
	if m.backoff.waits >= yieldAfterPolls {
		m.signal(Yield)
	}
	delay := backoff.EqualJitter(PollDelayMin, pollDelayMax, int(m.backoff.waits), m.in.Random)
	if m.pollUsesPeriod() {
		m.Schedule = m.Schedule.yielded(m.in.At, m.in.Now.Add(delay))
	}
	m.wait(Backoff, delay)
	m.backoff.waits++
}

// pollUsesPeriod reports whether the wait for another attempt counts towards the retry period. If it never
// did, duplicates of a slow message would multiply the period. After a costly run, the message may be
// waiting for that run's own lease.
func (m *machine) pollUsesPeriod() bool {
	postponed := m.evidence.grant != Arrived
	inOutage := postponed || m.in.Outage || m.failure.excused
	return !m.Schedule.Since.IsZero() && m.Schedule.Costly == 0 && !inOutage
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
