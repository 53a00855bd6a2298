package breaker

import "time"

// RoundTrip is one request guarded by the circuit breaker. Unless the breaker refuses it, the
// caller must end it with exactly one call to Answered, Silent or Left.
type RoundTrip struct {
	b         *Breaker
	admission admission
	began     time.Duration
}

// Refused reports whether the request must not be sent.
func (t RoundTrip) Refused() bool { return t.admission == refused }

// Limit returns the timeout after which the caller must give up and call Silent, or 0 for no limit.
// An open breaker lets a few requests through as probes. Only a probe that starts while another
// probe is in flight has a limit.
func (t RoundTrip) Limit() time.Duration {
	if t.admission == probeShort {
		return probeTimeout
	}
	return 0
}

// Answered records that the remote side responded.
func (t RoundTrip) Answered() {
	t.end(func(m *machine, now time.Duration) { m.succeed(now) })
}

// Silent records that there was no response because of a connection failure, a lost
// response or a timeout.
func (t RoundTrip) Silent() {
	jitter := t.b.cfg.Rand()
	t.end(func(m *machine, now time.Duration) {
		if t.admission.isProbe() {
			m.probeFailed(t.began, now, jitter)
		}
		if m.fail(t.began, now, jitter) {
			t.b.opened.Add(1)
		}
	})
}

// Left records that the caller stopped waiting, for example because its context was canceled. This
// counts as neither a success nor a failure.
func (t RoundTrip) Left() { t.end(func(*machine, time.Duration) {}) }

func (t RoundTrip) end(update func(*machine, time.Duration)) {
	now := t.b.now()
	t.b.mu.Lock()
	defer t.b.mu.Unlock()
	m := &t.b.mu.machine
	m.end(t.admission)
	update(m, now)
	t.b.open.Store(m.open)
}
