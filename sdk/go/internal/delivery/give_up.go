package delivery

// giveUp ends a delivery without an outcome, because the worker stops or the broker has taken the message
// back. The messages behind it give up too, so none overtakes it. It runs again if a final copy is interrupted.
func (m *machine) giveUp() {
	switch {
	case m.leaving && m.Copy.Purpose == ForCompletion:
		if m.in.Stopping { // or else the client goes on resending it
			m.signal(LogUnrecorded)
		}
		m.release()
		return
	case m.leaving && m.Copy.Purpose == ForRestart:
		m.release()
		return
	case m.leaving:
		m.finish(Release)
		return
	}
	m.leaving = true
	stopping := m.in.Stopping || m.Phase == StoppingWorker
	switch {
	case m.in.Finished && m.copyable:
		// Even an ordered message may lose its place now, because its handler has finished.
		m.Schedule = Schedule{}
		m.park(ForCompletion)
		return
	case stopping && m.completion == unrecorded:
		m.signal(LogUnrecorded)
	case stopping && m.completion == interrupted:
		m.signal(LogInterrupted)
	case m.in.Revoked && m.started && m.policy.RetryPeriod > 0 && !m.Schedule.Next.IsZero():
		m.signal(KeepSchedule)
	}
	if stopping && m.outlivedLastTry() {
		m.parkAfterLastTry()
		return
	}
	m.release()
}

// release returns the message to the broker. A last delivery is copied instead, or the broker would drop it.
func (m *machine) release() {
	switch {
	case m.AtLimit() && m.Origin == DeadLetters:
		m.beginCopy(Copy{Purpose: ToPutBack})
	case m.AtLimit() && m.copyable:
		m.park(ForDeliveryLimit)
	default:
		m.finish(Release)
	}
}

// outlivedLastTry reports whether a parked copy has had its last try without a crash. An outage may have
// kept the worker from releasing the marker, and the next worker would then dead-letter the message.
func (m *machine) outlivedLastTry() bool {
	return m.Origin == Parking && m.CrashCopy && m.copyable && m.crashes.survived > 0 && m.crashes.level <= SecondCrash
}

func (m *machine) parkAfterLastTry() {
	m.Schedule.Attempt = m.crashes.survived
	if m.Schedule.Next.IsZero() {
		m.Schedule.Next = m.in.Now
	}
	c := m.parkedCopy(ForRestart)
	if m.policy.RetryPeriod == 0 {
		c.Reason = handlerFailed // the next worker ignores the schedule, so the copy must lose its reason instead
	}
	m.beginCopy(c)
}

// deadLetter begins a dead letter. If the shutdown has cancelled the handler, the broker redelivers the message instead.
func (m *machine) deadLetter(reason string) {
	if m.in.Cancelled {
		m.giveUp()
		return
	}
	m.beginCopy(Copy{Purpose: ToDeadLetter, Reason: reason})
}
