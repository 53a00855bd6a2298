package delivery

import "github.com/warifu/warifu/sdk/go/shared/backoff"

// The loop moves a message by publishing a copy, and acknowledges the original only after the broker has
// confirmed that. If the confirmation is lost, it publishes again, so the broker may hold two copies. Both
// have the same lineage. A worker publishes for only one of them at a time, and drops the other once a
// copy of the next generation is confirmed (Input.Superseded).

func (m *machine) afterPublish() {
	switch {
	case m.in.Kind == Confirmed:
		m.logCopy()
		m.finish(Acknowledge)
	case m.in.Kind == Interrupted:
		m.giveUp()
	case m.in.Kind == TooLarge && m.mayShrink():
		m.Copy.Headers++
		m.publish()
	case m.in.Kind == TooLarge:
		m.afterTooLarge()
	default: // the copy or its confirmation is lost
		wait := Effect{Kind: Wait, Delay: backoff.EqualJitter(PauseDelayMin, PauseDelayMax, int(m.Copy.failures), m.in.Random)}
		if m.AtLimit() || m.Copy.Purpose == ForCompletion || m.Copy.Purpose == ForReport {
			wait.Kind = WaitInDrain // a requeue now would lose the message, or the outcome that the copy carries
		}
		m.Copy.failures++
		m.signal(Yield)
		m.await(CopyDelayed, wait)
	}
}

// mayShrink reports whether a copy with fewer headers would still be handled correctly.
func (m *machine) mayShrink() bool {
	switch c := &m.Copy; {
	case c.Headers == NoHeaders:
		return false
	case c.Headers == AllHeaders, !c.Purpose.parks():
		return true
	case c.Purpose == ForCompletion, c.Purpose == ForReport: // it would carry nothing
		return false
	case c.Reason == restored, c.Reason == crashed, c.Purpose == ForRetry: // without a retry time, it would not wait
		return false
	case c.Reason == handlerFailed && m.Schedule.Failures > 0: // without a schedule, its retries might never end
		return false
	}
	return m.in.Portable
}

func (m *machine) afterTooLarge() {
	switch purpose := m.Copy.Purpose; {
	case !purpose.parks():
		m.Copy.Headers = AllHeaders
		m.signal(LogTooLarge | Yield)
		m.wait(CopyDelayed, RetryDelayMax)
	case purpose == ForDeliveryLimit && !m.AtLimit() && !m.MovesUnread():
		m.queue()
	case purpose == ForRoom:
		m.retryExcused()
	case purpose == ForReport, purpose == ForCompletion:
		m.giveUp()
	case purpose == ForRetry:
		m.unparkable = true
		m.waitInPlace()
	case purpose == ForRestoreMark:
		m.unparkable = true
		m.awaitRestoreMark()
	case purpose == ForLastTry:
		m.unparkable = true
		m.signal(LogAwaitsLastTry)
		m.waitInPlace()
	default:
		m.beginCopy(Copy{Purpose: InsteadOfParking, Reason: parkReasons[purpose]})
	}
}

func (m *machine) logCopy() {
	c, again := &m.Copy, m.Origin == Parking
	if c.Headers != AllHeaders && (!c.Purpose.parks() || !again) {
		m.signal(LogHeadersDropped)
	}
	forOperator := c.Purpose == ForDoubt || c.Purpose == ForRestoreMark
	switch {
	case c.Purpose == ToPutBack && m.NearLimit():
		m.signal(LogPutBack)
	case c.Purpose == ToPutBack:
	case !c.Purpose.parks():
		m.signal(LogDeadLettered)
	case again && forOperator && !m.Ran, again && m.Schedule.Next.After(m.in.Now): // it only goes on waiting
	case c.Purpose == ForDoubt:
		m.signal(LogParkedInDoubt)
	default:
		m.signal(LogParked)
	}
}
