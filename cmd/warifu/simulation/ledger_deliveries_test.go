package simulation

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// This file is the part of the ledger that traces a broker's deliveries, and the copies that carry an outcome.

// delivery is one time that the broker handed a message to a worker.
type delivery struct {
	at        time.Duration
	process   *process
	queue     queue
	count     int
	previous  *delivery // of the same message
	carries   string    // see carriedAttempt
	copyError bool      // a copy of the message was lost or too large
	discarded bool      // the broker then dropped the message at its delivery limit
}

// handover is a worker's effort to park a message with the outcome of a run, which Warifu has not confirmed.
type handover struct {
	tried    time.Duration // last
	parked   time.Duration // first
	tooLarge bool
}

// carriedAttempt returns the ID of the attempt whose completion or failure a copy carries, if any.
func carriedAttempt(headers map[string]string) string {
	fields, _ := url.ParseQuery(headers[consumer.HeaderIdentity])
	attempt, _, _ := strings.Cut(cmp.Or(fields.Get("done"), fields.Get("failed")), ".")
	return attempt
}

func (l *ledger) delivered(m *message) *delivery {
	d := &delivery{at: l.now(), process: m.holder, queue: m.queue, count: m.deliveries, previous: m.latest, carries: carriedAttempt(m.Headers)}
	l.record(m.event, fmt.Sprintf("delivery %d of message %d to %s", d.count, m.sequence, d.process.id), func(h *history) {
		h.deliveries = append(h.deliveries, d)
	})
	return d
}

func (l *ledger) discarded(m *message) {
	l.record(m.event, fmt.Sprintf("the broker discards message %d at its delivery limit", m.sequence), func(h *history) {
		m.latest.discarded, h.leftOrder = true, min(h.leftOrder, l.now())
	})
}

// dropped records that a worker has acknowledged a message that has neither an outcome nor a copy.
func (l *ledger) dropped(m *message) {
	l.record(m.event, fmt.Sprintf("message %d is acknowledged without an outcome or a copy", m.sequence), func(h *history) { h.dropped = true })
}

// handling records which delivery an attempt runs.
func (l *ledger) handling(e *event, attempt string, d *delivery) {
	l.locked(func() { l.byName[e.name].runFrom[attempt] = d })
}

func (l *ledger) copyFailed(d *delivery) { l.locked(func() { d.copyError = true }) }

// handOver changes the handover that a copy with these headers belongs to, if it carries an outcome.
func (l *ledger) handOver(e *event, headers map[string]string, text string, change func(*handover)) {
	attempt := carriedAttempt(headers)
	if attempt == "" {
		return
	}
	l.record(e, text, func(h *history) {
		h.handovers[attempt] = cmp.Or(h.handovers[attempt], &handover{parked: never})
		change(h.handovers[attempt])
	})
}

// source returns the delivery whose message the run handles. It is empty outside a queue.
func (r *run) source() *delivery { return cmp.Or(r.history.runFrom[r.attempt], &delivery{}) }
