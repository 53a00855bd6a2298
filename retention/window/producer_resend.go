package window

import "time"

// WithResend extends a window to cover a producer's late resends. A resend is a new message with an
// old event ID, so it restarts the broker's redelivery window.
type WithResend struct {
	Settings
	// Resend is how long after its first send a producer can send an event again.
	Resend time.Duration
}

func (r WithResend) check(b *builder) {
	r.Settings.check(b)
	b.checkOptional("producer_resend", r.Resend, 0, durationMax)
}

func (r WithResend) terms(b *builder) {
	r.Settings.terms(b)
	if r.Resend > 0 {
		b.addTerm("producer resend", r.Resend, "declared", "a producer, such as an outbox relay, can send the event again this long after its first send")
		return
	}
	switch r.Settings.(type) {
	case SQS, RabbitMQ, Kafka, NATS:
		b.warn("producer_resend is not set, so the window does not cover events that a producer sends again later, " +
			"as an outbox relay does after an outage")
	}
}
