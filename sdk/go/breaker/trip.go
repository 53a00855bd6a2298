package breaker

import "time"

// Trip is one request to the other side. Whoever began it, and was not refused,
// calls exactly one of Answered, Silent and Left when it is over.
type Trip struct {
	b     *Breaker
	e     entry
	began time.Duration
}

// Refused reports that the trip must not be made; then it needs no end.
func (t Trip) Refused() bool { return t.e == refused }

// Limit is for how long the trip may take before it has to be given up as silent,
// and 0 where the breaker does not mind. It is for a probe while another one hangs.
func (t Trip) Limit() time.Duration {
	if t.e == hastens {
		return probeTimeout
	}
	return 0
}

// Answered says that the other side said something by itself.
func (t Trip) Answered() {
	t.end(func(m *machine, now time.Duration) { m.answer(now) })
}

// Silent says that nothing was heard: no connection, a reply that was lost, or a
// timeout.
func (t Trip) Silent() {
	jitter := t.b.cfg.Rand()
	t.end(func(m *machine, now time.Duration) {
		if t.e.isProbe() {
			m.probeFailed(t.began, now, jitter)
		}
		if m.fail(t.began, now, jitter) {
			t.b.opened.Add(1)
		}
	})
}

// Left says that nobody waited long enough to know, such as when the caller's
// context was cancelled.
func (t Trip) Left() { t.end(func(*machine, time.Duration) {}) }

func (t Trip) end(became func(*machine, time.Duration)) {
	now := t.b.now()
	t.b.mu.Lock()
	defer t.b.mu.Unlock()
	m := &t.b.mu.machine
	m.ended(t.e)
	became(m, now)
	t.b.open.Store(m.open)
}
