package delivery

import (
	"fmt"
	"slices"
	"time"
)

// stopGrace is how long the worker keeps running after a configuration error, so that it can still
// park prefetched messages that are near the delivery limit.
const stopGrace = 500 * time.Millisecond

// Step returns the delivery after an input, and what the runner must do next. It panics unless the
// input is a result of the previous step's effect. Step changes none of its arguments.
func Step(p *Policy, s *State, in *Input) (State, Effects) {
	if !slices.Contains(results[s.awaited], in.Kind) {
		panic(fmt.Sprintf("delivery: input %d cannot follow effect %d in phase %d", in.Kind, s.awaited, s.Phase))
	}
	m := machine{State: *s, policy: p, in: *in}
	m.step()
	return m.State, m.out
}

// machine is one call of Step. Every path through its methods ends in one call of await.
type machine struct {
	State
	policy *Policy
	in     Input
	out    Effects
}

func (m *machine) await(phase Phase, e Effect) {
	m.Phase, m.awaited = phase, e.Kind
	m.out.Next = e
}

func (m *machine) wait(phase Phase, d time.Duration) { m.await(phase, Effect{Kind: Wait, Delay: d}) }

func (m *machine) signal(s Signal) { m.out.Signals |= s }

func (m *machine) step() {
	switch m.Phase {
	case New:
		m.arrive()
	case Reading:
		m.afterRead()
	case Queued:
		m.afterTurn()
	case Claiming:
		m.afterAttempt()
	case CheckingOutage:
		m.countFailure(!m.in.Outage)
	case Saving:
		m.afterFailure()
	case Copying:
		m.afterPublish()
	case StoppingWorker:
		m.signal(StopWorker)
		m.giveUp()
	case AwaitingFunction, CheckingIDs, Delayed, Backoff, CopyDelayed:
		m.afterWait()
	case Done: // no input follows its effects
	}
}

func (m *machine) afterWait() {
	switch {
	case m.in.Kind == Interrupted:
		m.giveUp()
	case m.in.Kind == Misconfigured:
		m.wait(StoppingWorker, stopGrace)
	case m.Phase == AwaitingFunction:
		m.await(Reading, Effect{Kind: Read})
	case m.Phase == CheckingIDs:
		m.deadLetter(refusals[m.identity])
	case m.Phase == Delayed:
		m.start()
	case m.Phase == Backoff:
		m.claimUnlessOutage()
	default:
		m.publish()
	}
}

func (m *machine) arrive() {
	m.arrivedAt, m.lastTry = m.in.Now, m.CrashCopy
	switch {
	case m.PutsBack():
		m.copyInTurn(Copy{Purpose: ToPutBack})
	case m.killsReaders():
		m.beginCopy(Copy{Purpose: ToDeadLetter, Reason: crashed})
	case m.MovesUnread():
		m.park(ForDeliveryLimit)
	default:
		m.await(Reading, Effect{Kind: Read})
	}
}

func (m *machine) afterRead() {
	first := m.identity == 0
	m.identity, m.ordered, m.copyable = m.in.Kind, m.in.Ordered, m.in.Copyable
	m.continueSchedule()
	switch {
	case m.identity == Skipped:
		m.finish(Acknowledge)
	case first && m.copyable && m.ReadsAlone():
		m.park(ForDeliveryLimit)
	case first && m.copyable && m.NearLimit():
		m.copyInTurn(m.parkedCopy(ForDeliveryLimit))
	default:
		m.queue()
	}
}

func (m *machine) afterTurn() {
	m.continueSchedule() // the delivery that this one replaces may have ended only now
	switch {
	case m.identity == Misconfigured:
		m.wait(StoppingWorker, stopGrace)
	case m.in.Stopping, m.in.Revoked:
		m.giveUp()
	case m.identity == Unavailable:
		m.await(Reading, Effect{Kind: Read})
	case m.identity != Identified && m.Tombstone:
		m.deadLetter(refusals[m.identity])
	case m.identity != Identified:
		m.await(CheckingIDs, Effect{Kind: CheckIDs})
	case m.in.Delay > 0:
		m.wait(Delayed, m.in.Delay)
	default:
		m.start()
	}
}

func (m *machine) continueSchedule() {
	if m.Schedule.Next.IsZero() {
		m.Schedule = m.in.Schedule
	}
}

// start handles a message that is due. A parked copy is due every ParkDelay, long before its next run,
// so that it does not hold up the copies behind it. It then asks the record, which an operator or a
// duplicate may have changed.
func (m *machine) start() {
	m.started = true
	m.backoff = backoffState{}
	if m.early() && !m.Schedule.OnRecord {
		m.awaitSchedule()
		return
	}
	m.claimUnlessOutage()
}

func (m *machine) finish(kind EffectKind) {
	m.resumeFetching()
	m.await(Done, Effect{Kind: kind})
}
