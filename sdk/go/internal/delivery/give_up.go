package delivery

// giveUp ends a delivery without an outcome, because the worker stops or the broker has taken the message
// back. The messages behind it give up too, so none overtakes it. It runs again if a final copy is interrupted.
func (m *machine) giveUp() {
	switch {
	case m.leaving && m.Copy.Purpose == ForCompletion:
		if m.in.Stopping { // or else the client goes on resending it
			m.signal(LogUnrecorded)
		}
		m.requeue()
		return
	case m.leaving && m.Copy.Purpose == ForReport:
		m.requeue()
		return
	case m.leaving:
		m.finish(Requeue)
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
	case m.in.Revoked && m.started && m.policy.RetryPeriod > 0 && !m.Schedule.Next.IsZero() && !m.Schedule.OnRecord:
		m.signal(KeepSchedule)
	}
	if stopping && m.in.Unreported && m.copyable && (m.Origin == Parking || !m.keepsPlace()) {
		m.park(ForReport) // a redelivery would count the failure as a crash
		return
	}
	m.requeue()
}

// requeue returns the message to the broker. A last delivery is copied instead, or the broker would drop it.
func (m *machine) requeue() {
	switch {
	case m.AtLimit() && m.Origin == DeadLetters:
		m.beginCopy(Copy{Purpose: ToPutBack})
	case m.AtLimit() && m.copyable:
		m.park(ForDeliveryLimit)
	default:
		m.finish(Requeue)
	}
}

// deadLetter begins a dead letter. If the shutdown has cancelled the handler, the broker redelivers the message instead.
func (m *machine) deadLetter(reason string) {
	if m.in.Cancelled {
		m.giveUp()
		return
	}
	m.beginCopy(Copy{Purpose: ToDeadLetter, Reason: reason})
}
