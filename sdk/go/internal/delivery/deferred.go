package delivery

// A claim is deferred if the event's record holds it back. The record has the crashes and the retry schedule that
// all deliveries of the event share.

func (m *machine) afterDeferral() {
	m.Attempt = m.in.Attempt
	restart := Gate{Restart: true, ExpectedAttempt: m.in.Attempt} // a duplicate may restart the event first
	switch {
	case m.restartsReplay():
		m.claimThrough(restart)
	case m.in.GivenUp && m.sentAgain():
		m.Schedule = m.recordedSchedule()
		m.claimThrough(restart)
	case m.in.GivenUp:
		m.deadLetter(handlerFailed)
	case m.in.Delay > 0, m.in.Crashes == 0:
		m.crashes, m.lastTry = 0, false
		m.Schedule = m.recordedSchedule()
		m.Schedule.Next, m.Schedule.OnRecord = m.in.Now.Add(m.in.Delay), true
		m.awaitSchedule()
	default:
		m.afterCrashes()
	}
}

// restartsReplay reports whether a dead letter may drop its event's progress. It keeps the crashes of earlier
// replays, or else one that kills the replay would stop every later one too.
func (m *machine) restartsReplay() bool {
	crashed := m.in.Crashes > 0 && !m.in.GivenUp && m.in.Delay == 0
	ranSince := m.in.Attempt != m.DeadAttempt && !m.Headerless
	onWorkers := m.CrashCopy && m.in.Crashes > ParkAtCrashes // its replays stop at the first crash
	return m.Origin == DeadLetters && (!crashed || !ranSince || onWorkers)
}

// sentAgain reports whether the message was published after its event had been given up. A person may have done
// that after a fix, so it gets a run. A redelivery does not, because it may be what has just killed the worker.
func (m *machine) sentAgain() bool {
	arrivedLater := m.in.Age > m.in.Now.Sub(m.arrivedAt)
	firstDelivery := m.Count == 1 || m.Count == 0 && m.in.GivenUp // some brokers do not count deliveries
	// Each crash after the last try doubles that time, or restarts that outlast the period would never end.
	doublings := max(int(m.in.Crashes)-(ParkAtCrashes+1), 0)
	longAfter := m.policy.RetryPeriod > 0 && m.in.Age>>doublings >= m.policy.RetryPeriod
	movedDeadLetter := m.DeadAttempt > 0 && m.DeadAttempt == m.in.Attempt // it has had no run since
	return m.Origin == Source && (movedDeadLetter || arrivedLater && (firstDelivery || longAfter))
}

// recordedSchedule returns the record's schedule. One that has ended a whole period ago no longer counts.
func (m *machine) recordedSchedule() Schedule {
	if m.in.GivenUp && m.in.Age >= m.policy.RetryPeriod {
		return Schedule{}
	}
	s := m.in.Schedule
	s.OnRecord = false // until the caller knows that the record keeps it
	return s
}
