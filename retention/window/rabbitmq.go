package window

import (
	"slices"
	"time"

	"github.com/warifu/warifu/internal/format"
)

// RabbitMQ holds the settings from which a redelivery window is calculated, for a queue and any
// dead-letter queues that feed back into it.
type RabbitMQ struct {
	// Classic selects a classic queue, which has no delivery limit, instead of a quorum queue.
	Classic bool
	// DeliveryLimit is the maximum number of redeliveries. Default: 20, as in RabbitMQ 4.0.
	DeliveryLimit int
	// NoDeliveryLimit means x-delivery-limit=-1, or no limit set before RabbitMQ 4.0.
	NoDeliveryLimit bool
	// ConsumerTimeout is how long a delivery may stay unacknowledged. Default: 30 min, as in
	// RabbitMQ.
	ConsumerTimeout time.Duration
	// MessageTTL is x-message-ttl, or 0 if unset.
	MessageTTL time.Duration
	// QueueTTL is x-expires. It does not bound the window and only produces a warning.
	QueueTTL time.Duration
	// LongestWait is the longest time that a ready message waits for a consumer. If it is 0
	// (unknown), the delivery limit does not bound the window.
	LongestWait time.Duration
	// DeadLetterTTLs are the TTLs of the delay or parking queues that a dead letter passes through
	// before it returns.
	DeadLetterTTLs []time.Duration
	// Cycles is how many times the consumer lets a message go through those queues and return, as
	// counted by the x-death header. Required with DeadLetterTTLs.
	Cycles int
}

const (
	rabbitDeliveryLimitDefault   = 20
	rabbitConsumerTimeoutDefault = 30 * time.Minute
	rabbitConsumerTimeoutMin     = time.Minute
	rabbitCyclesMax              = 1000

	rabbitLimitURL   = "https://www.rabbitmq.com/docs/quorum-queues#poison-message-handling"
	rabbitTimeoutURL = "https://www.rabbitmq.com/docs/consumers#acknowledgement-timeout"
	rabbitTTLURL     = "https://www.rabbitmq.com/docs/ttl"
	rabbitCycleURL   = "https://www.rabbitmq.com/docs/dlx"
)

func (r RabbitMQ) terms(b *builder) {
	b.Upstream = "RabbitMQ, quorum queue"
	if r.Classic {
		b.Upstream = "RabbitMQ, classic queue"
	}
	r.ConsumerTimeout = b.orDefault("consumer_timeout", r.ConsumerTimeout, rabbitConsumerTimeoutDefault)
	if r.ConsumerTimeout < rabbitConsumerTimeoutMin {
		b.warn("consumer_timeout is raised to %s, the shortest value that RabbitMQ supports (%s)",
			Text(rabbitConsumerTimeoutMin), rabbitTimeoutURL)
		r.ConsumerTimeout = rabbitConsumerTimeoutMin
	}
	b.warn("if the consumer republishes a message to delay it, the delivery count and the TTL restart; " +
		"describe such retries with cycles and dead_letter_ttls")
	if r.Classic {
		b.warn("since RabbitMQ 4.3, consumer_timeout applies only to quorum queues; " +
			"the consumer of a classic queue must enforce the timeout itself")
	}
	if r.QueueTTL > 0 {
		b.warn("queue_ttl (x-expires) is not counted, because it deletes only unused queues and has no effect while a consumer is "+
			"attached (%s)", rabbitTTLURL)
	}
	r.addQueueTerms(b)
	if len(r.DeadLetterTTLs) > 0 {
		round := sum(r.DeadLetterTTLs)
		b.addTerm("dead-letter queues", times(r.Cycles, round), rabbitCycleURL,
			"%s × %s, the sum of the dead-letter queues' TTLs", format.Plural(r.Cycles, "round", "rounds"), Text(round))
		b.warn("the consumer must check x-death and stop after a message is dead-lettered %s; "+
			"RabbitMQ only breaks cycles that contain no rejection (%s)",
			format.Plural(r.Cycles, "time", "times"), rabbitCycleURL)
	}
}

func (r RabbitMQ) check(b *builder) {
	b.checkOptional("consumer_timeout", r.ConsumerTimeout, time.Second, durationMax)
	b.checkOptional("message_ttl", r.MessageTTL, 0, durationMax)
	b.checkOptional("queue_ttl", r.QueueTTL, 0, durationMax)
	b.checkOptional("longest_wait", r.LongestWait, 0, durationMax)
	b.checkCount("delivery_limit", r.DeliveryLimit, countMax)
	b.checkCount("cycles", r.Cycles, rabbitCyclesMax)
	if r.DeliveryLimit > 0 && (r.Classic || r.NoDeliveryLimit) {
		b.reject("delivery_limit", "cannot be set for a classic queue or together with no_delivery_limit")
	}
	if slices.Contains(r.DeadLetterTTLs, 0) {
		b.reject("dead_letter_ttls", "a queue without a TTL keeps dead letters forever; set x-message-ttl on every queue in the cycle")
	}
	b.checkList("dead_letter_ttls", r.DeadLetterTTLs, 0)
	if len(r.DeadLetterTTLs) > 0 && r.Cycles == 0 {
		b.reject("cycles",
			"missing; give the number of dead-letter cycles after which the consumer stops retrying (it can count them with x-death)")
	}
	if len(r.DeadLetterTTLs) == 0 && r.Cycles > 0 {
		b.reject("dead_letter_ttls", "missing; cycles requires the TTLs of the queues that dead letters wait in")
	}
	if (r.Classic || r.NoDeliveryLimit || r.LongestWait == 0) && r.MessageTTL == 0 {
		b.reject("message_ttl", "missing, so redelivery is unbounded; set it, or set both a delivery limit and longest_wait")
	}
}

// addQueueTerms adds to the window the time spent in the main queue, which a message passes through
// Cycles+1 times.
func (r RabbitMQ) addQueueTerms(b *builder) {
	n := r.Cycles + 1
	limit := r.DeliveryLimit
	limited := !r.Classic && !r.NoDeliveryLimit
	if limited && limit == 0 {
		limit = rabbitDeliveryLimitDefault
		b.warn("delivery_limit is not set; assuming %d, the default since RabbitMQ 4.0 (earlier versions have no default limit)", limit)
	}
	byTTL := times(n, add(r.MessageTTL, r.ConsumerTimeout))
	byLimit := times(n, times(limit+1, add(r.ConsumerTimeout, r.LongestWait)))
	const ttlName, limitName = "message TTL", "deliveries"
	ttlWhy := "%s × (%s TTL, which a requeue does not extend + %s consumer timeout)"
	if limited && r.LongestWait > 0 && (r.MessageTTL == 0 || byLimit < byTTL) {
		b.addTerm(limitName, byLimit, rabbitLimitURL, "%s × %s × (%s unacknowledged + at most %s until delivered)",
			format.Plural(n, "pass", "passes"), format.Plural(limit+1, "delivery", "deliveries"), Text(r.ConsumerTimeout), Text(r.LongestWait))
		b.warn("since RabbitMQ 4.3, a nack with requeue does not count toward the delivery limit, "+
			"so this window does not cover consumers that use it (%s)", rabbitLimitURL)
		if r.MessageTTL > 0 {
			b.addUncounted(ttlName, byTTL, rabbitTTLURL, "the delivery limit is reached first")
		}
		return
	}
	b.addTerm(ttlName, byTTL, rabbitTTLURL, ttlWhy, format.Plural(n, "pass", "passes"), Text(r.MessageTTL), Text(r.ConsumerTimeout))
	if limited && r.LongestWait > 0 {
		b.addUncounted(limitName, byLimit, rabbitLimitURL, "the TTL expires first")
	} else if limited {
		b.addUncounted(limitName, times(n, times(limit+1, r.ConsumerTimeout)), rabbitLimitURL,
			"%s × %s is a bound only if the message never waits; set longest_wait to count it",
			format.Plural(limit+1, "delivery", "deliveries"), Text(r.ConsumerTimeout))
	}
}
