package window

import "time"

// OffsetReset is auto.offset.reset, which sets where a group without a valid offset starts.
type OffsetReset uint8

// The values of auto.offset.reset.
const (
	ResetUnknown OffsetReset = iota
	ResetEarliest
	ResetLatest
	ResetNone
)

// Kafka describes a topic and the consumer group that reads it.
type Kafka struct {
	// Retention is retention.ms. It must be positive unless ReplayHorizon is set.
	Retention time.Duration
	// Segment is segment.ms. Kafka deletes whole segments, so a record can outlive Retention by
	// this much. Default: 7 d, as in Kafka.
	Segment time.Duration
	// Compacted is cleanup.policy=compact without delete. Such a topic keeps each key's latest
	// record forever, so ReplayHorizon is required.
	Compacted   bool
	OffsetReset OffsetReset
	// LagMax is the group's worst commit lag, including time stuck on a record. 0 means unknown.
	LagMax time.Duration
	// MaxPollInterval is max.poll.interval.ms. Default: 5 min, as in Kafka.
	MaxPollInterval time.Duration
	// ReplayHorizon, if set, is the operator's guarantee that the group never reads a record older
	// than this, even after lag, an offset reset or a manual rewind.
	ReplayHorizon time.Duration
}

const (
	kafkaSegmentDefault = 7 * 24 * time.Hour
	kafkaPollDefault    = 5 * time.Minute
	// kafkaCheck is log.retention.check.interval.ms.
	kafkaCheck = 5 * time.Minute

	kafkaTopicURL    = "https://kafka.apache.org/documentation/#topicconfigs"
	kafkaConsumerURL = "https://kafka.apache.org/documentation/#consumerconfigs"
	kafkaBrokerURL   = "https://kafka.apache.org/documentation/#brokerconfigs"
)

func (k Kafka) terms(b *builder) {
	b.Upstream = "Kafka"
	k.MaxPollInterval = b.orDefault("max_poll_interval", k.MaxPollInterval, kafkaPollDefault)
	k.addReplayTerms(b)
	b.addTerm("processing time", k.MaxPollInterval, kafkaConsumerURL,
		"the consumer may claim a record up to max.poll.interval.ms after it polled the record")
	if k.OffsetReset != ResetEarliest && k.ReplayHorizon == 0 {
		b.warn("the window does not cover manual offset rewinds; set replay_horizon to the furthest rewind that you allow")
	}
}

func (k Kafka) check(b *builder) {
	b.checkOptional("segment", k.Segment, time.Millisecond, durationMax)
	b.checkOptional("max_poll_interval", k.MaxPollInterval, time.Millisecond, durationMax)
	b.checkOptional("lag_max", k.LagMax, time.Second, durationMax)
	b.checkOptional("replay_horizon", k.ReplayHorizon, time.Second, durationMax)
	if k.Retention > durationMax {
		b.checkRange("topic_retention", k.Retention, 0, durationMax)
	}
	if k.OffsetReset == ResetUnknown || k.OffsetReset > ResetNone {
		b.reject("offset_reset",
			"missing; give earliest, latest or none (Java and librdkafka default to latest, franz-go and Warifu's adapters to earliest)")
	}
	if k.ReplayHorizon > 0 && k.LagMax > k.ReplayHorizon {
		b.reject("replay_horizon", "%s is shorter than lag_max; a group with that much lag receives older records", Text(k.ReplayHorizon))
	}
	switch {
	case k.ReplayHorizon > 0:
	case k.Compacted:
		b.reject("replay_horizon", "missing; a compacted topic keeps the latest record of each key forever, "+
			"so give the age of the oldest record that the group may read")
	case k.Retention <= 0:
		b.reject("topic_retention",
			"missing or unlimited; give the topic's retention.ms, or set replay_horizon to the age of the oldest record that "+
				"the group may read")
	}
}

// addReplayTerms extends the redelivery window, which is a sum of terms, by the age of the oldest
// Kafka record that the group can read again.
func (k Kafka) addReplayTerms(b *builder) {
	lifetime := k.lifetimeTerms(b)
	why := "topic retention or replay_horizon sets the bound"
	switch {
	case k.ReplayHorizon > 0 && (len(lifetime) == 0 || k.ReplayHorizon < sumOf(lifetime)):
		b.addTerm("replay horizon", k.ReplayHorizon, "declared",
			"you guarantee that the group never reads an older record; Kafka does not enforce this")
		for _, t := range lifetime {
			b.addUncounted(t.Name, t.Value, t.Source, "replay_horizon is shorter than the time the topic keeps records")
		}
	case k.OffsetReset != ResetEarliest && k.ReplayHorizon == 0 && k.LagMax > 0 && k.LagMax < sumOf(lifetime):
		b.warn("lag_max is a bound only if the client does not reset to earliest, which franz-go and Warifu's adapters do by default")
		b.addTerm("lag", k.LagMax, kafkaConsumerURL,
			"a record can be redelivered until the group commits past it, at most this long after it was written")
		for _, t := range lifetime {
			b.addUncounted(t.Name, t.Value, t.Source, "lag_max is shorter, and the group never resets to the oldest record automatically")
		}
		return
	default:
		for _, t := range lifetime {
			b.addTerm(t.Name, t.Value, t.Source, "%s", t.Why)
		}
		if k.OffsetReset == ResetEarliest {
			why = "a group whose offsets are lost or expired restarts at the oldest record (auto.offset.reset=earliest)"
		}
	}
	if k.LagMax > 0 {
		b.addUncounted("lag", k.LagMax, kafkaConsumerURL, "%s", why)
	}
}

// lifetimeTerms returns the parts of a record's lifetime, or nil if it is unbounded.
func (k Kafka) lifetimeTerms(b *builder) []Term {
	if k.Compacted || k.Retention <= 0 {
		return nil
	}
	segment := b.orDefault("segment", k.Segment, kafkaSegmentDefault)
	return []Term{
		{Name: "topic retention", Value: k.Retention, Source: kafkaTopicURL, Why: "retention.ms, counted from the newest record in a segment"},
		{Name: "segment", Value: segment, Source: kafkaTopicURL, Why: "segment.ms; the oldest record in a segment can be this much older than the newest"},
		{Name: "retention check", Value: kafkaCheck, Source: kafkaBrokerURL, Why: "brokers check for expired segments at this interval (default log.retention.check.interval.ms)"},
	}
}

func sumOf(terms []Term) (total time.Duration) {
	for _, t := range terms {
		total = add(total, t.Value)
	}
	return total
}
