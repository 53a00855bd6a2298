package window

import (
	"slices"
	"time"
)

// RabbitMQ is a queue, and the queues that dead letters wait in before they come
// back to it.
type RabbitMQ struct {
	// Classic queues have no delivery limit. Quorum queues otherwise.
	Classic bool
	// DeliveryLimit is how often a message is redelivered. 20 when 0, as in quorum
	// queues since 4.0.
	DeliveryLimit int
	// NoDeliveryLimit is x-delivery-limit -1, or a version without a default.
	NoDeliveryLimit bool
	// ConsumerTimeout is how long a delivery may stay unacknowledged. 30 min when
	// 0, as in RabbitMQ.
	ConsumerTimeout time.Duration
	// MessageTTL is x-message-ttl; 0: none.
	MessageTTL time.Duration
	// QueueTTL is x-expires; 0: none. It bounds nothing, and the window says so.
	QueueTTL time.Duration
	// LongestWait is the longest that a message which may be delivered waits for a
	// consumer. 0: not known, and then the delivery limit bounds nothing.
	LongestWait time.Duration
	// DeadLetterTTLs are the TTLs of the queues that a dead letter passes until it
	// is back, one after the other: a delay, or the parking queue that somebody
	// empties by hand.
	DeadLetterTTLs []time.Duration
	// Cycles is how often the consumer lets a message go round (x-death counts).
	// Required with DeadLetterTTLs.
	Cycles int
}

const (
	rabbitDeliveryLimitDefault   = 20
	rabbitConsumerTimeoutDefault = 30 * time.Minute
	rabbitConsumerTimeoutMin     = time.Minute
	rabbitCyclesMax              = 1000

	rabbitLimitAt   = "https://www.rabbitmq.com/docs/quorum-queues#poison-message-handling"
	rabbitTimeoutAt = "https://www.rabbitmq.com/docs/consumers#acknowledgement-timeout"
	rabbitTTLAt     = "https://www.rabbitmq.com/docs/ttl"
	rabbitCycleAt   = "https://www.rabbitmq.com/docs/dlx"
)

func (r RabbitMQ) terms(d *draft) {
	d.Upstream = "RabbitMQ, quorum queue"
	if r.Classic {
		d.Upstream = "RabbitMQ, classic queue"
	}
	r.ConsumerTimeout = d.orDefault("consumer_timeout", r.ConsumerTimeout, rabbitConsumerTimeoutDefault)
	if r.ConsumerTimeout < rabbitConsumerTimeoutMin {
		d.warn("consumer_timeout: RabbitMQ does not support less than %s, so that is counted (%s)", Text(rabbitConsumerTimeoutMin), rabbitTimeoutAt)
		r.ConsumerTimeout = rabbitConsumerTimeoutMin
	}
	d.warn("a copy that the consumer publishes to delay a message restarts the delivery count and the TTL; give such rounds in cycles and dead_letter_ttls")
	if r.Classic {
		d.warn("consumer_timeout: since RabbitMQ 4.3 only quorum queues have it; a consumer of a classic queue has to keep it by itself")
	}
	if r.QueueTTL > 0 {
		d.warn("queue_ttl (x-expires) ends a queue that nobody uses; while a consumer is there it bounds nothing, so it is not a term (%s)", rabbitTTLAt)
	}
	r.passes(d)
	if len(r.DeadLetterTTLs) > 0 {
		round := sum(r.DeadLetterTTLs)
		d.count("dead-letter queues", times(r.Cycles, round), rabbitCycleAt,
			"%s × %s, the TTLs of all these queues together", plural(r.Cycles, "round", "rounds"), Text(round))
		d.warn("dead letters go round %s because the consumer counts x-death and stops: RabbitMQ itself ends only cycles in which nothing was rejected (%s)",
			plural(r.Cycles, "time", "times"), rabbitCycleAt)
	}
}

func (r RabbitMQ) check(d *draft) {
	d.optional("consumer_timeout", r.ConsumerTimeout, time.Second, durationMax)
	d.optional("message_ttl", r.MessageTTL, 0, durationMax)
	d.optional("queue_ttl", r.QueueTTL, 0, durationMax)
	d.optional("longest_wait", r.LongestWait, 0, durationMax)
	d.atMost("delivery_limit", r.DeliveryLimit, countMax)
	d.atMost("cycles", r.Cycles, rabbitCyclesMax)
	if r.DeliveryLimit > 0 && (r.Classic || r.NoDeliveryLimit) {
		d.refuse("delivery_limit", "is given for a queue that has none")
	}
	if slices.Contains(r.DeadLetterTTLs, 0) {
		d.refuse("dead_letter_ttls", "has a queue without a TTL, which keeps dead letters for ever; set x-message-ttl there")
	}
	d.list("dead_letter_ttls", r.DeadLetterTTLs, 0)
	if len(r.DeadLetterTTLs) > 0 && r.Cycles == 0 {
		d.refuse("cycles", "missing: a consumer that rejects again and again sends dead letters round for ever; say how often it does, by x-death")
	}
	if len(r.DeadLetterTTLs) == 0 && r.Cycles > 0 {
		d.refuse("dead_letter_ttls", "missing: what goes round waits somewhere")
	}
	if (r.Classic || r.NoDeliveryLimit || r.LongestWait == 0) && r.MessageTTL == 0 {
		d.refuse("message_ttl", "missing, and nothing else ends redelivery: set it, or both a delivery limit and longest_wait")
	}
}

// passes is the time in the queue itself: once, and once more for each round.
func (r RabbitMQ) passes(d *draft) {
	n := r.Cycles + 1
	limit := r.DeliveryLimit
	limited := !r.Classic && !r.NoDeliveryLimit
	if limited && limit == 0 {
		limit = rabbitDeliveryLimitDefault
		d.warn("delivery_limit is not given: %d is assumed, which only RabbitMQ 4.0 and later have", limit)
	}
	byTTL := times(n, add(r.MessageTTL, r.ConsumerTimeout))
	byLimit := times(n, times(limit+1, add(r.ConsumerTimeout, r.LongestWait)))
	const ttlName, limitName = "message TTL", "deliveries"
	ttlWhy := "%s × (%s, which a requeue does not prolong + %s in the consumer's hands)"
	if limited && r.LongestWait > 0 && (r.MessageTTL == 0 || byLimit < byTTL) {
		d.count(limitName, byLimit, rabbitLimitAt, "%s × %d deliveries × (%s unacknowledged + at most %s until delivered)",
			plural(n, "pass", "passes"), limit+1, Text(r.ConsumerTimeout), Text(r.LongestWait))
		d.warn("since RabbitMQ 4.3 a nack that requeues does not count for the delivery limit: a consumer that does so is not bounded by it (%s)", rabbitLimitAt)
		if r.MessageTTL > 0 {
			d.compare(ttlName, byTTL, rabbitTTLAt, "the delivery limit ends earlier")
		}
		return
	}
	d.count(ttlName, byTTL, rabbitTTLAt, ttlWhy, plural(n, "pass", "passes"), Text(r.MessageTTL), Text(r.ConsumerTimeout))
	if limited && r.LongestWait > 0 {
		d.compare(limitName, byLimit, rabbitLimitAt, "the TTL ends earlier")
	} else if limited {
		d.compare(limitName, times(n, times(limit+1, r.ConsumerTimeout)), rabbitLimitAt,
			"%d deliveries of %s end a message only if it never waits; give longest_wait to have them count", limit+1, Text(r.ConsumerTimeout))
	}
}
