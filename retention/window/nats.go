package window

import (
	"slices"
	"time"

	"github.com/warifu/warifu/internal/format"
)

// NATS holds the settings of a JetStream stream and its consumer that determine the redelivery
// window.
type NATS struct {
	// AckWait is the acknowledgement timeout, unless BackOff is set. Default: 30 s, as in
	// JetStream.
	AckWait time.Duration
	// MaxDeliver limits the deliveries of a message. 0 means unlimited (-1 in JetStream).
	MaxDeliver int
	// BackOff lists the acknowledgement timeout of each delivery. The last value repeats.
	BackOff []time.Duration
	// NakDelayMax is the longest delay that the consumer passes to NakWithDelay. It defaults to the
	// SDKs' maximum of 15 minutes.
	NakDelayMax time.Duration
	// MaxAge is the stream's max_age. 0 means unlimited.
	MaxAge time.Duration
	// LongestWait is the longest time that a deliverable message waits to be pulled. If it is 0
	// (unknown), MaxDeliver does not bound the window.
	LongestWait time.Duration
	// Recreated is true if the consumer may be recreated and read the stream from the start.
	Recreated bool
}

const (
	natsAckWaitDefault = 30 * time.Second

	natsConsumersURL = "https://docs.nats.io/nats-concepts/jetstream/consumers"
	natsStreamsURL   = "https://docs.nats.io/nats-concepts/jetstream/streams"
	natsBackOffURL   = "https://pkg.go.dev/github.com/nats-io/nats.go/jetstream#ConsumerConfig"
)

func (n NATS) terms(b *builder) {
	b.Upstream = "NATS JetStream"
	if len(n.BackOff) == 0 {
		n.BackOff = []time.Duration{b.orDefault("ack_wait", n.AckWait, natsAckWaitDefault)}
	} else if n.AckWait > 0 {
		b.warn("ack_wait is not counted, because backoff overrides it")
	}
	b.warn("InProgress restarts the acknowledgement timer; if the consumer sends it, give the longest total time that one delivery can take")
	processing := slices.Max(n.BackOff)
	scheduled := n.MaxDeliver > 0 && n.LongestWait > 0 && !n.Recreated
	if scheduled {
		n.NakDelayMax = b.orDefault("nak_delay_max", n.NakDelayMax, nackDelayDefault)
	}
	tries, waits := n.totalAckWait(), times(n.MaxDeliver, add(n.NakDelayMax, n.LongestWait))
	extraDelay := n.extraNakDelay()
	byAge := add(n.MaxAge, processing)
	if scheduled && (n.MaxAge == 0 || add(add(tries, waits), extraDelay) < byAge) {
		b.addTerm("deliveries", tries, natsBackOffURL, "%s, including the processing time of the last one", n.describeDeliveries())
		b.addTerm("waiting", waits, natsConsumersURL, "%d × (at most %s of NAK delay + at most %s until a consumer pulls)",
			n.MaxDeliver, Text(n.NakDelayMax), Text(n.LongestWait))
		if extraDelay > 0 {
			b.addTerm("backoff on delays", extraDelay, natsBackOffURL,
				"NATS adds each delivery's backoff, minus the first backoff value, to the consumer's NAK delay")
		}
		if n.MaxAge > 0 {
			b.addUncounted("stream max age", n.MaxAge, natsStreamsURL, "max_deliver is reached first")
		}
		b.warn("the window does not cover a consumer that is recreated and reads the stream from the start; set recreated if that can happen")
		return
	}
	b.addTerm("stream max age", n.MaxAge, natsStreamsURL, "the stream removes a message this long after it was stored, acknowledged or not")
	b.warn("a message with the header Nats-TTL: never outlives max_age and is not covered; keep the stream's allow_msg_ttl off")
	b.addTerm("processing time", processing, natsBackOffURL, "the consumer may claim the last delivery just before its acknowledgement timeout expires")
	switch {
	case n.MaxDeliver == 0:
	case n.Recreated:
		b.addUncounted("deliveries", tries, natsBackOffURL, "a recreated consumer restarts the delivery count")
	case n.LongestWait == 0:
		b.addUncounted("deliveries", tries, natsBackOffURL, "the time of %s is a bound only if the message never waits; set longest_wait to count it", n.describeDeliveries())
	default:
		b.addUncounted("deliveries", add(add(tries, waits), extraDelay), natsBackOffURL, "the stream's max age is reached first")
	}
}

func (n NATS) check(b *builder) {
	b.checkOptional("ack_wait", n.AckWait, time.Millisecond, durationMax)
	b.checkOptional("max_age", n.MaxAge, 100*time.Millisecond, durationMax)
	b.checkOptional("nak_delay_max", n.NakDelayMax, 0, durationMax)
	b.checkOptional("longest_wait", n.LongestWait, 0, durationMax)
	b.checkCount("max_deliver", n.MaxDeliver, countMax)
	b.checkList("backoff", n.BackOff, time.Millisecond)
	if n.MaxDeliver > 0 && len(n.BackOff) > n.MaxDeliver {
		b.reject("max_deliver", "%d is less than the %d values of backoff, which JetStream rejects", n.MaxDeliver, len(n.BackOff))
	}
	switch {
	case n.MaxAge > 0:
	case n.Recreated:
		b.reject("max_age", "missing; without it, a recreated consumer receives messages of any age")
	case n.MaxDeliver == 0:
		b.reject("max_deliver", "unlimited, and the stream has no max_age; set max_deliver and longest_wait, or set max_age")
	case n.LongestWait == 0:
		b.reject("longest_wait", "missing; give the longest time that a message waits for a consumer to pull it, or set the stream's max_age")
	}
}

// totalAckWait sums the acknowledgement timeouts of MaxDeliver deliveries.
func (n NATS) totalAckWait() time.Duration {
	if n.MaxDeliver <= len(n.BackOff) {
		return sum(n.BackOff[:n.MaxDeliver])
	}
	return add(sum(n.BackOff), times(n.MaxDeliver-len(n.BackOff), n.BackOff[len(n.BackOff)-1]))
}

// extraNakDelay sums, over MaxDeliver deliveries, the time that NATS adds to each requested NAK
// delay: the delivery's BackOff value minus the first BackOff value.
func (n NATS) extraNakDelay() time.Duration {
	excess := NATS{MaxDeliver: n.MaxDeliver}
	for _, b := range n.BackOff {
		excess.BackOff = append(excess.BackOff, max(b-n.BackOff[0], 0))
	}
	return excess.totalAckWait()
}

func (n NATS) describeDeliveries() string {
	if len(n.BackOff) == 1 {
		return format.Plural(n.MaxDeliver, "delivery", "deliveries") + " of " + Text(n.BackOff[0])
	}
	return format.Plural(n.MaxDeliver, "delivery", "deliveries") + " with the backoff list (the last value, " + Text(n.BackOff[len(n.BackOff)-1]) + ", repeats)"
}
