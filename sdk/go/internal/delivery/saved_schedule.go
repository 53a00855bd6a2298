package delivery

// A run with an unknown outcome leaves its lease to expire. To the next worker that looks like a crash,
// and a message that waits in place has no copy to say otherwise, so each restart would add a run. The
// worker therefore saves the schedule under the number of the grant. The next delivery reads it under its
// own first grant, and gives that grant back if the run is not due.

// staysInPlace reports whether no copy will carry the message's schedule.
func (m *machine) staysInPlace() bool { return m.policy.RetryPeriod > 0 && !m.mayPark() }

// saveSchedule follows a failure that does not end the delivery.
func (m *machine) saveSchedule() {
	costly := m.failure.costly
	limitsRuns := m.staysInPlace() && (costly || m.Schedule.Costly > 0)
	resemblesSecondCrash := costly && m.evidence.attempt > 1
	if m.evidence.grant == Granted && m.Origin != DeadLetters && (limitsRuns || resemblesSecondCrash) {
		m.await(SavingSchedule, Effect{Kind: SaveSchedule, Number: int(m.evidence.attempt)})
		return
	}
	m.retry()
}

// mayHaveSavedSchedule applies to a delivery's first grant.
func (m *machine) mayHaveSavedSchedule() bool {
	retriedByOperator := m.DoubtCopy && !m.in.Lapsed // that starts a new period
	if m.in.Attempt < 2 || m.crashes.explained || retriedByOperator || m.lastTry() || m.Origin == DeadLetters {
		return false
	}
	return m.staysInPlace() || m.crashes.level == SecondCrash
}

// addSavedSchedule applies the result of ReadSchedule. A message that can be parked keeps its own schedule,
// because the saved one may be a duplicate's.
func (m *machine) addSavedSchedule() {
	e := &m.evidence
	e.schedule = scheduleSettled
	if m.in.Kind == Found {
		m.crashes.explained, m.crashes.level = true, NoCrash
	}
	if m.in.Kind == Found && m.staysInPlace() {
		m.Schedule = m.in.Schedule
		m.Schedule.Attempt = e.attempt
		if m.Schedule.Next.After(m.in.Now) {
			e.schedule = scheduleEarly
		}
	}
	m.addMemory()
}

// scheduleCheck is how far a grant has been compared with the saved schedule.
type scheduleCheck uint8

const (
	scheduleSettled scheduleCheck = iota // nothing was saved, or the run is due
	scheduleUnread
	scheduleEarly   // the run is not due
	scheduleResaved // the same, and the next delivery will find the schedule under this grant
)
