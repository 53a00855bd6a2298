package window

import (
	"time"

	"github.com/warifu/warifu/internal/format"
)

// SQS describes an Amazon SQS queue and its dead-letter queue. The redelivery window is calculated
// from these settings, as a sum of named durations ("terms").
type SQS struct {
	// VisibilityTimeout includes any extensions by consumers. It defaults to 30 s, as in SQS, and
	// is at most 12 h.
	VisibilityTimeout time.Duration
	// MaxReceives is the redrive policy's maxReceiveCount, or 0 without a policy.
	MaxReceives int
	// MessageRetention is the queue's MessageRetentionPeriod, 1 min-14 d.
	// Required: nothing else bounds how long a message waits.
	MessageRetention time.Duration
	FIFO             bool
	// DLQRetention is the dead-letter queue's MessageRetentionPeriod. 0 means that dead letters are
	// never redriven or consumed.
	DLQRetention time.Duration
	// Redrives is the most times that one message is moved back from the dead-letter queue.
	// Default: 1.
	Redrives int
	// LongestWait is the longest time that a visible message waits for a consumer, including
	// backlogs and outages. If it is 0 (unknown), MaxReceives does not bound the window.
	LongestWait time.Duration
	// NackDelayMax is the longest time that a consumer hides a message before a retry. It defaults
	// to the SDKs' maximum of 15 minutes, and is at most 12 h.
	NackDelayMax time.Duration
}

// The limits and the default of SQS.
const (
	sqsVisibilityDefault = 30 * time.Second
	sqsVisibilityMax     = 12 * time.Hour
	sqsRetentionMin      = time.Minute
	sqsRetentionMax      = 14 * 24 * time.Hour
	sqsReceivesMax       = 1000
	sqsRedrivesMax       = 100

	sqsGuide         = "https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/"
	sqsVisibilityURL = sqsGuide + "sqs-visibility-timeout.html"
	sqsQueuesURL     = sqsGuide + "sqs-dead-letter-queues.html"
	sqsDLQURL        = sqsGuide + "setting-up-dead-letter-queue-retention.html"
	sqsRedriveURL    = sqsGuide + "sqs-configure-dead-letter-queue-redrive.html"
	sqsQuotasURL     = "https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SetQueueAttributes.html"
)

func (s SQS) terms(b *builder) {
	b.Upstream = "Amazon SQS, standard queue"
	if s.FIFO {
		b.Upstream = "Amazon SQS, FIFO queue"
	}
	s.VisibilityTimeout = b.orDefault("visibility_timeout", s.VisibilityTimeout, sqsVisibilityDefault)
	queueTime := s.addQueueTerms(b)
	s.addRedriveTerms(b, queueTime)
	b.addTerm("processing time", s.VisibilityTimeout, sqsVisibilityURL,
		"the consumer may claim the last delivery just before its visibility timeout expires")
}

func (s SQS) check(b *builder) {
	b.checkOptional("visibility_timeout", s.VisibilityTimeout, time.Second, sqsVisibilityMax)
	if s.MessageRetention == 0 {
		b.reject("message_retention", "missing; give the queue's MessageRetentionPeriod (the SQS default is 4d)")
	}
	b.checkOptional("message_retention", s.MessageRetention, sqsRetentionMin, sqsRetentionMax)
	b.checkOptional("dlq_retention", s.DLQRetention, sqsRetentionMin, sqsRetentionMax)
	b.checkOptional("longest_wait", s.LongestWait, 0, durationMax)
	b.checkCount("max_receives", s.MaxReceives, sqsReceivesMax)
	b.checkCount("redrives", s.Redrives, sqsRedrivesMax)
	b.checkOptional("nack_delay_max", s.NackDelayMax, 0, sqsVisibilityMax)
	if s.Redrives > 0 && s.DLQRetention == 0 {
		b.reject("dlq_retention", "missing; redrives requires the dead-letter queue's MessageRetentionPeriod")
	}
}

// addQueueTerms adds a term for the time that a message can spend in the source queue, and returns
// that time.
func (s SQS) addQueueTerms(b *builder) time.Duration {
	const age, receives = "queue retention", "receives"
	ageWhy := "SQS deletes a message this long after it was sent, regardless of its receive count"
	if s.MaxReceives > 0 && s.LongestWait > 0 {
		s.NackDelayMax = b.orDefault("nack_delay_max", s.NackDelayMax, nackDelayDefault)
	}
	tries := times(s.MaxReceives, add(add(s.VisibilityTimeout, s.NackDelayMax), s.LongestWait))
	switch {
	case s.MaxReceives == 0:
		b.addTerm(age, s.MessageRetention, sqsQuotasURL, "%s; max_receives is not set", ageWhy)
	case s.LongestWait == 0:
		b.addTerm(age, s.MessageRetention, sqsQuotasURL, "%s", ageWhy)
		b.addUncounted(receives, tries, sqsQueuesURL,
			"%s × %s is a bound only if the message never waits; set longest_wait to count it",
			format.Plural(s.MaxReceives, "receive", "receives"), Text(s.VisibilityTimeout))
	case tries >= s.MessageRetention:
		b.addTerm(age, s.MessageRetention, sqsQuotasURL, "%s", ageWhy)
		b.addUncounted(receives, tries, sqsQueuesURL, "the queue's retention expires first")
	default:
		b.addTerm(receives, tries, sqsQueuesURL,
			"%s × (%s visibility timeout + at most %s of retry delay + at most %s until the next receive)",
			format.Plural(s.MaxReceives, "receive", "receives"), Text(s.VisibilityTimeout), Text(s.NackDelayMax), Text(s.LongestWait))
		b.addUncounted(age, s.MessageRetention, sqsQuotasURL, "max_receives is reached first")
		if !s.FIFO {
			b.warn("a standard queue can redeliver a deleted message, which a window based on max_receives does not cover; " +
				"omit longest_wait to cover it")
		}
		return tries
	}
	return s.MessageRetention
}

// addRedriveTerms adds terms for the time up to the last redrive. Each redrive resets the message's
// age, so it can spend another queueTime in the source queue.
func (s SQS) addRedriveTerms(b *builder, queueTime time.Duration) {
	if s.DLQRetention == 0 {
		b.warn("dlq_retention is not set, so the window does not cover messages redriven from a dead-letter queue")
		return
	}
	n := max(1, s.Redrives)
	if s.FIFO {
		b.addTerm("dead-letter queue", times(n, add(queueTime, s.DLQRetention)), sqsDLQURL,
			"%d × (%s in the source queue + %s); moving a message to a FIFO dead-letter queue restarts its retention period",
			n, Text(queueTime), Text(s.DLQRetention))
		if n > 1 && queueTime < s.MessageRetention { // queueTime is based on MaxReceives and omits the wait after the last receive
			b.addTerm("redrive waits", times(n-1, s.LongestWait), sqsRedriveURL,
				"%d × %s; between two redrives, a message waits before each receive and once more after the last", n-1, Text(s.LongestWait))
		}
	} else {
		b.addTerm("dead-letter queue", times(n, s.DLQRetention), sqsDLQURL,
			"%d × %s, including the time in the source queue; a standard dead-letter queue counts from the original send time",
			n, Text(s.DLQRetention))
		if s.DLQRetention <= queueTime {
			b.warn("the dead-letter queue's retention is no longer than the time a message can spend in the source queue, " +
				"so some messages expire on arrival")
		}
	}
	b.warn("the window assumes that a message is redriven at most %s; a redrive resets the message's age (%s), "+
		"so each further one extends the window", format.Plural(n, "time", "times"), sqsRedriveURL)
}
