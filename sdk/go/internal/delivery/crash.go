package delivery

import "time"

// A crash interrupts every running handler, so it does not show which event caused it. The worker
// therefore runs each interrupted event alone, and moves one only if it keeps crashing alone.
//
// The event's record counts the crashes, so all duplicates share them. An ordinary claim accepts none. After a
// crash it is deferred, which writes nothing, and afterCrashes decides.

const (
	// ParkAtCrashes is the number of crashes after which an event waits for its last try.
	ParkAtCrashes = 3
	// SettleTime lets the broker store earlier acknowledgements before a run that is likely to crash.
	SettleTime = time.Second
)

func (m *machine) afterCrashes() {
	m.crashes = m.in.Crashes
	// A copy can outlast its record, as after a clock jump. Every grant of the new record has then crashed. The record
	// of a copy from release 0.2.0 has no count. Otherwise a lower count means that a failure has reset it.
	countLost := m.crashes < ParkAtCrashes && (m.in.Attempt == m.crashes || !m.Schedule.OnRecord)
	lastTryCrashed := m.crashes > ParkAtCrashes || m.lastTry && countLost
	// Healthy events look like the cause while something else keeps killing the worker, so the last try comes late.
	untilLastTry := m.policy.RetryPeriod - m.in.Age

	switch {
	case lastTryCrashed && !m.sentAgain():
		m.signal(DelayIsolation)
		m.deadLetter(crashed)
	case m.crashes == ParkAtCrashes && untilLastTry > 0:
		m.awaitLastTry(untilLastTry)
	default:
		m.claimThrough(Gate{CrashesMax: m.crashes})
	}
}

// awaitLastTry parks even a message with an order key, which would otherwise block its key for the whole period.
func (m *machine) awaitLastTry(wait time.Duration) {
	m.lastTry = true
	m.Schedule = Schedule{Next: m.in.Now.Add(wait), OnRecord: true}
	if m.unparkable {
		m.waitInPlace()
		return
	}
	if !m.CrashCopy {
		m.signal(DelayIsolation)
	}
	m.park(ForLastTry)
}

// isolation returns how far a claim through the gate must keep other handlers out.
func (m *machine) isolation(gate Gate) Isolation {
	// The record does not announce this last try: it is a replay, or a copy from release 0.2.0.
	unannounced := m.lastTry && !m.Schedule.OnRecord && (!m.claimed || gate.Restart)
	switch {
	case gate.CrashesMax >= ParkAtCrashes, unannounced:
		return LastTry
	case gate.CrashesMax > 1:
		return Alone
	case gate.CrashesMax == 1:
		return Briefly
	}
	return Shared
}
