package window_test

import (
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/window"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/storage/claim"
)

const day = 24 * time.Hour

// The redelivery window is how long after its first delivery an event can arrive again. Where
// several settings each limit that time, Of counts only the shortest limit. LongestWait is the
// longest time that a message waits in the queue for a delivery.

// want is the expected result of window.Of: the terms that add up to the redelivery
// window, by name, or else the names of the rejected settings.
type want struct {
	terms    map[string]time.Duration
	rejected []string
	warns    string // substring of a warning
}

type windowCase struct {
	name string
	in   window.Settings
	want want
}

func runWindowCases(t *testing.T, rows []windowCase) {
	t.Helper()
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			w, err := window.Of(r.in)
			if got := rejectedSettings(t, err); !slices.Equal(got, r.want.rejected) {
				t.Fatalf("rejected settings = %v, want %v (%v)", got, r.want.rejected, err)
			}
			if err != nil {
				return
			}
			counted, total := map[string]time.Duration{}, time.Duration(0)
			for _, term := range w.Terms {
				if term.Counted {
					counted[term.Name] = term.Value
					total += term.Value
				}
				if term.Why == "" || !term.Counted && !strings.HasPrefix(term.Why, "not counted: ") {
					t.Errorf("term %s: explanation %q is empty or does not mark an uncounted term", term.Name, term.Why)
				}
			}
			if !maps.Equal(counted, r.want.terms) {
				t.Errorf("counted: %v, want %v", counted, r.want.terms)
			}
			if w.Total != total {
				t.Errorf("total = %v, want the sum of the terms, %v", w.Total, total)
			}
			if all := strings.Join(w.Warnings, "\n"); !strings.Contains(all, r.want.warns) {
				t.Errorf("warnings:\n%s\nwant %q", all, r.want.warns)
			}
		})
	}
}

// rejectedSettings returns the sorted names of the settings that err rejects.
func rejectedSettings(t *testing.T, err error) (out []string) {
	t.Helper()
	if err == nil {
		return nil
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		t.Fatalf("%v is not joined", err)
	}
	for _, err := range joined.Unwrap() {
		e, ok := errors.AsType[*window.SettingError](err)
		if !ok || e.Why == "" {
			t.Fatalf("error = %#v, want a SettingError with a reason", err)
		}
		out = append(out, e.Setting)
	}
	slices.Sort(out)
	return out
}

// Each redrive from the dead-letter queue (DLQ) adds the DLQ's retention: 3 × 14 = 42 days in Redrives.
// A FIFO queue restarts the retention in the DLQ, so the queue's own counts too: 4 + 14 = 18 days.
func TestSQSWindowIsDerivedFromQueueAndRedriveSettings(t *testing.T) {
	t.Parallel()
	visibility := 30 * time.Second
	runWindowCases(t, []windowCase{
		{"NoSettings", window.SQS{}, want{rejected: []string{"message_retention"}}},
		{"MinimumRetention", window.SQS{VisibilityTimeout: visibility, MessageRetention: time.Minute}, want{terms: map[string]time.Duration{"queue retention": time.Minute, "processing time": visibility}}},
		{"DefaultVisibility", window.SQS{MessageRetention: day}, want{terms: map[string]time.Duration{"queue retention": day, "processing time": visibility}, warns: "visibility_timeout is not set; assuming 30s"}},
		{"ReceivesAloneBoundNothing", window.SQS{VisibilityTimeout: visibility, MaxReceives: 5, MessageRetention: 4 * day},
			want{terms: map[string]time.Duration{"queue retention": 4 * day, "processing time": visibility}, warns: "dlq_retention is not set"}},
		{"ReceivesAndWait", window.SQS{VisibilityTimeout: visibility, MaxReceives: 5, MessageRetention: 4 * day, LongestWait: time.Hour},
			want{terms: map[string]time.Duration{"receives": 5 * (time.Hour + visibility + warifu.NackDelayMax), "processing time": visibility}, warns: "can redeliver a deleted message"}},
		{"NackDelay", window.SQS{VisibilityTimeout: visibility, MaxReceives: 5, MessageRetention: 4 * day, LongestWait: time.Hour, NackDelayMax: time.Second},
			want{terms: map[string]time.Duration{"receives": 5 * (time.Hour + visibility + time.Second), "processing time": visibility}}},
		{"ProducerResend", window.WithResend{Settings: window.SQS{MessageRetention: day}, Resend: time.Hour},
			want{terms: map[string]time.Duration{"queue retention": day, "processing time": visibility, "producer resend": time.Hour}}},
		{"NoProducerResend", window.WithResend{Settings: window.SQS{MessageRetention: day}},
			want{terms: map[string]time.Duration{"queue retention": day, "processing time": visibility}, warns: "producer_resend"}},
		{"NegativeProducerResend", window.WithResend{Settings: window.SQS{MessageRetention: day}, Resend: -1}, want{rejected: []string{"producer_resend"}}},
		{"RetentionEndsEarlier", window.SQS{VisibilityTimeout: time.Hour, MaxReceives: 24, MessageRetention: 2 * day, LongestWait: time.Hour},
			want{terms: map[string]time.Duration{"queue retention": 2 * day, "processing time": time.Hour}}},
		{"StandardRedriveCountsFromSending", window.SQS{VisibilityTimeout: visibility, MaxReceives: 5, MessageRetention: 4 * day, DLQRetention: 14 * day},
			want{terms: map[string]time.Duration{"queue retention": 4 * day, "dead-letter queue": 14 * day, "processing time": visibility}}},
		{"FIFORedriveRestartsRetention", window.SQS{FIFO: true, VisibilityTimeout: visibility, MaxReceives: 5, MessageRetention: 4 * day, DLQRetention: 14 * day},
			want{terms: map[string]time.Duration{"queue retention": 4 * day, "dead-letter queue": 18 * day, "processing time": visibility}}},
		{"Redrives", window.SQS{VisibilityTimeout: visibility, MaxReceives: 5, MessageRetention: 4 * day, DLQRetention: 14 * day, Redrives: 3},
			want{terms: map[string]time.Duration{"queue retention": 4 * day, "dead-letter queue": 42 * day, "processing time": visibility}, warns: "at most 3 times"}},
		{"DLQRetentionNotLongerThanQueueRetention", window.SQS{VisibilityTimeout: visibility, MaxReceives: 5, MessageRetention: 4 * day, DLQRetention: 4 * day},
			want{terms: map[string]time.Duration{"queue retention": 4 * day, "dead-letter queue": 4 * day, "processing time": visibility}, warns: "expire on arrival"}},
		{"DLQWithoutPolicy", window.SQS{MessageRetention: day, DLQRetention: day}, want{terms: map[string]time.Duration{"queue retention": day, "dead-letter queue": day, "processing time": visibility}}},
		{"RedrivesWithoutDLQ", window.SQS{MessageRetention: day, MaxReceives: 1, Redrives: 1}, want{rejected: []string{"dlq_retention"}}},
		{"AllTooLarge", window.SQS{VisibilityTimeout: 12*time.Hour + 1, MaxReceives: 1001, MessageRetention: 14*day + 1, DLQRetention: 14*day + 1, Redrives: 101, LongestWait: -1},
			want{rejected: []string{"dlq_retention", "longest_wait", "max_receives", "message_retention", "redrives", "visibility_timeout"}}},
		{"Largest", window.SQS{VisibilityTimeout: 12 * time.Hour, MaxReceives: 1000, MessageRetention: 14 * day, DLQRetention: 14 * day, Redrives: 27},
			want{terms: map[string]time.Duration{"queue retention": 14 * day, "dead-letter queue": 27 * 14 * day, "processing time": 12 * time.Hour}}},
		{"OverAYear", window.SQS{VisibilityTimeout: visibility, MaxReceives: 5, MessageRetention: 14 * day, DLQRetention: 14 * day, Redrives: 28}, want{rejected: []string{"window"}}},
	})
}

// A delivery limit of n allows n+1 deliveries. Likewise, 3 dead-letter cycles mean 4 stays in the
// queue, and 3 × (1 + 10) = 33 minutes in the dead-letter queues.
func TestRabbitMQWindowIsBoundedByTTLOrDeliveryLimit(t *testing.T) {
	t.Parallel()
	timeout := 30 * time.Minute
	runWindowCases(t, []windowCase{
		{"UnsupportedTimeout", window.RabbitMQ{MessageTTL: day, ConsumerTimeout: time.Second},
			want{terms: map[string]time.Duration{"message TTL": day + time.Minute}, warns: "the delivery count and the TTL restart"}},
		{"NoSettings", window.RabbitMQ{}, want{rejected: []string{"message_ttl"}}},
		{"TTL", window.RabbitMQ{MessageTTL: day, ConsumerTimeout: timeout}, want{terms: map[string]time.Duration{"message TTL": day + timeout}, warns: "delivery_limit is not set; assuming 20"}},
		{"DefaultTimeout", window.RabbitMQ{MessageTTL: day}, want{terms: map[string]time.Duration{"message TTL": day + timeout}, warns: "consumer_timeout is not set; assuming 30m"}},
		{"Deliveries", window.RabbitMQ{ConsumerTimeout: timeout, DeliveryLimit: 3, LongestWait: time.Hour},
			want{terms: map[string]time.Duration{"deliveries": 4 * (time.Hour + timeout)}, warns: "a nack with requeue"}},
		{"DefaultLimit", window.RabbitMQ{ConsumerTimeout: timeout, LongestWait: time.Hour}, want{terms: map[string]time.Duration{"deliveries": 21 * (time.Hour + timeout)}}},
		{"TTLEndsEarlier", window.RabbitMQ{ConsumerTimeout: timeout, DeliveryLimit: 3, LongestWait: time.Hour, MessageTTL: 5*time.Hour + timeout}, want{terms: map[string]time.Duration{"message TTL": 6 * time.Hour}}},
		{"LimitEndsEarlier", window.RabbitMQ{ConsumerTimeout: timeout, DeliveryLimit: 3, LongestWait: time.Hour, MessageTTL: 5*time.Hour + timeout + 1}, want{terms: map[string]time.Duration{"deliveries": 6 * time.Hour}}},
		{"LimitWithoutWait", window.RabbitMQ{ConsumerTimeout: timeout, DeliveryLimit: 3}, want{rejected: []string{"message_ttl"}}},
		{"NoLimit", window.RabbitMQ{NoDeliveryLimit: true, LongestWait: time.Hour}, want{rejected: []string{"message_ttl"}}},
		{"Classic", window.RabbitMQ{Classic: true, LongestWait: time.Hour}, want{rejected: []string{"message_ttl"}}},
		{"ClassicTTL", window.RabbitMQ{Classic: true, MessageTTL: day, ConsumerTimeout: timeout}, want{terms: map[string]time.Duration{"message TTL": day + timeout}, warns: "only to quorum queues"}},
		{"ClassicLimit", window.RabbitMQ{Classic: true, MessageTTL: day, DeliveryLimit: 3}, want{rejected: []string{"delivery_limit"}}},
		{"QueueTTLBoundsNothing", window.RabbitMQ{QueueTTL: time.Hour}, want{rejected: []string{"message_ttl"}}},
		{"QueueTTLIsNoTerm", window.RabbitMQ{QueueTTL: time.Hour, MessageTTL: day, ConsumerTimeout: timeout}, want{terms: map[string]time.Duration{"message TTL": day + timeout}, warns: "x-expires"}},
		{"DeadLetterChain", window.RabbitMQ{MessageTTL: time.Hour, ConsumerTimeout: timeout, DeadLetterTTLs: []time.Duration{time.Minute, 10 * time.Minute}, Cycles: 3},
			want{terms: map[string]time.Duration{"message TTL": 4 * (time.Hour + timeout), "dead-letter queues": 33 * time.Minute}, warns: "dead-lettered 3 times"}},
		{"CycleWithoutEnd", window.RabbitMQ{MessageTTL: time.Hour, DeadLetterTTLs: []time.Duration{time.Minute}}, want{rejected: []string{"cycles"}}},
		{"CyclesWithoutChain", window.RabbitMQ{MessageTTL: time.Hour, Cycles: 1}, want{rejected: []string{"dead_letter_ttls"}}},
		{"HopWithoutTTL", window.RabbitMQ{MessageTTL: time.Hour, DeadLetterTTLs: []time.Duration{time.Minute, 0}, Cycles: 1}, want{rejected: []string{"dead_letter_ttls"}}},
		{"TooManyHops", window.RabbitMQ{MessageTTL: time.Hour, DeadLetterTTLs: slices.Repeat([]time.Duration{1}, 101), Cycles: 1}, want{rejected: []string{"dead_letter_ttls"}}},
		{"LoopOverflows", window.RabbitMQ{DeliveryLimit: 1_000_000, LongestWait: 400 * day, ConsumerTimeout: 400 * day, DeadLetterTTLs: []time.Duration{400 * day}, Cycles: 1000},
			want{rejected: []string{"window"}}},
	})
}

func TestKafkaWindowIsBoundedByRetentionLagOrReplayHorizon(t *testing.T) {
	t.Parallel()
	seg, poll, checkInterval := 7*day, 5*time.Minute, 5*time.Minute
	runWindowCases(t, []windowCase{
		{"NoSettings", window.Kafka{}, want{rejected: []string{"offset_reset", "topic_retention"}}},
		{"Earliest", window.Kafka{Retention: 7 * day, Segment: day, MaxPollInterval: poll, OffsetReset: window.ResetEarliest},
			want{terms: map[string]time.Duration{"topic retention": 7 * day, "segment": day, "retention check": checkInterval, "processing time": poll}}},
		{"Defaults", window.Kafka{Retention: 7 * day, OffsetReset: window.ResetEarliest},
			want{terms: map[string]time.Duration{"topic retention": 7 * day, "segment": seg, "retention check": checkInterval, "processing time": poll}, warns: "segment is not set; assuming 7d"}},
		{"EarliestIgnoresLag", window.Kafka{Retention: 7 * day, OffsetReset: window.ResetEarliest, LagMax: time.Hour},
			want{terms: map[string]time.Duration{"topic retention": 7 * day, "segment": seg, "retention check": checkInterval, "processing time": poll}}},
		{"LatestWithLag", window.Kafka{Retention: 7 * day, OffsetReset: window.ResetLatest, LagMax: time.Hour},
			want{terms: map[string]time.Duration{"lag": time.Hour, "processing time": poll}, warns: "set replay_horizon"}},
		{"NoneWithLag", window.Kafka{Retention: 7 * day, OffsetReset: window.ResetNone, LagMax: time.Hour},
			want{terms: map[string]time.Duration{"lag": time.Hour, "processing time": poll}, warns: "manual offset rewinds"}},
		{"LatestWithoutLag", window.Kafka{Retention: day, Segment: day, OffsetReset: window.ResetLatest},
			want{terms: map[string]time.Duration{"topic retention": day, "segment": day, "retention check": checkInterval, "processing time": poll}}},
		{"LogEndsBeforeLag", window.Kafka{Retention: day, Segment: day, OffsetReset: window.ResetLatest, LagMax: 2*day + checkInterval},
			want{terms: map[string]time.Duration{"topic retention": day, "segment": day, "retention check": checkInterval, "processing time": poll}}},
		{"Unlimited", window.Kafka{Retention: -1, OffsetReset: window.ResetLatest, LagMax: time.Hour}, want{rejected: []string{"topic_retention"}}},
		{"Compacted", window.Kafka{Retention: day, Compacted: true, OffsetReset: window.ResetLatest, LagMax: time.Hour}, want{rejected: []string{"replay_horizon"}}},
		{"CompactedWithHorizon", window.Kafka{Compacted: true, OffsetReset: window.ResetEarliest, ReplayHorizon: 30 * day},
			want{terms: map[string]time.Duration{"replay horizon": 30 * day, "processing time": poll}}},
		{"UnlimitedWithHorizon", window.Kafka{Retention: -1, OffsetReset: window.ResetLatest, ReplayHorizon: 30 * day, LagMax: time.Hour},
			want{terms: map[string]time.Duration{"replay horizon": 30 * day, "processing time": poll}}},
		{"HorizonBeyondLog", window.Kafka{Retention: day, Segment: day, OffsetReset: window.ResetLatest, ReplayHorizon: 30 * day, LagMax: time.Hour},
			want{terms: map[string]time.Duration{"topic retention": day, "segment": day, "retention check": checkInterval, "processing time": poll}}},
		{"LagBeyondHorizon", window.Kafka{Retention: 9 * day, OffsetReset: window.ResetLatest, ReplayHorizon: day, LagMax: day + 1}, want{rejected: []string{"replay_horizon"}}},
		{"AllTooLarge", window.Kafka{Retention: 401 * day, Segment: 401 * day, MaxPollInterval: 401 * day, LagMax: 401 * day, ReplayHorizon: 402 * day, OffsetReset: 4},
			want{rejected: []string{"lag_max", "max_poll_interval", "offset_reset", "replay_horizon", "segment", "topic_retention"}}},
	})
}

// With BackOff, "deliveries" is the sum of its values, and the last value repeats: 1 + 4 × 5 = 21 s
// for 5 deliveries. The NATS server also lengthens a delayed nak by the current value minus the first.
// That is "backoff on delays": 4 × (5 − 1) = 16 s.
func TestNATSWindowIsBoundedByMaxAgeOrMaxDeliver(t *testing.T) {
	t.Parallel()
	s := time.Second
	runWindowCases(t, []windowCase{
		{"NoSettings", window.NATS{}, want{rejected: []string{"max_deliver"}}},
		{"MaxAge", window.NATS{MaxAge: day}, want{terms: map[string]time.Duration{"stream max age": day, "processing time": 30 * s}, warns: "ack_wait is not set; assuming 30s"}},
		{"Deliveries", window.NATS{AckWait: 10 * s, MaxDeliver: 4, LongestWait: time.Minute}, want{terms: map[string]time.Duration{"deliveries": 40 * s, "waiting": 4 * (time.Minute + warifu.NackDelayMax)}, warns: "nak_delay_max"}},
		{"NoWait", window.NATS{AckWait: 10 * s, MaxDeliver: 4}, want{rejected: []string{"longest_wait"}}},
		{"BackOffOverridesAckWait", window.NATS{AckWait: time.Hour, BackOff: []time.Duration{s, 5 * s}, MaxDeliver: 2, LongestWait: s, NakDelayMax: s},
			want{terms: map[string]time.Duration{"deliveries": 6 * s, "waiting": 4 * s, "backoff on delays": 4 * s}, warns: "backoff overrides it"}},
		{"LastValueRepeats", window.NATS{BackOff: []time.Duration{s, 5 * s}, MaxDeliver: 5, LongestWait: s, NakDelayMax: s},
			want{terms: map[string]time.Duration{"deliveries": 21 * s, "waiting": 10 * s, "backoff on delays": 16 * s}}},
		{"NakDelay", window.NATS{AckWait: s, MaxDeliver: 3, LongestWait: s, NakDelayMax: time.Minute},
			want{terms: map[string]time.Duration{"deliveries": 3 * s, "waiting": 3 * (time.Minute + s)}}},
		{"AgeEndsEarlier", window.NATS{AckWait: time.Minute, MaxDeliver: 100, LongestWait: time.Hour, MaxAge: day}, want{terms: map[string]time.Duration{"stream max age": day, "processing time": time.Minute}}},
		{"DeliveriesEndEarlier", window.NATS{AckWait: time.Minute, MaxDeliver: 2, LongestWait: time.Hour, MaxAge: day}, want{terms: map[string]time.Duration{"deliveries": 2 * time.Minute, "waiting": 2 * (time.Hour + warifu.NackDelayMax)}}},
		{"Recreated", window.NATS{AckWait: time.Minute, MaxDeliver: 2, LongestWait: time.Hour, MaxAge: day, Recreated: true}, want{terms: map[string]time.Duration{"stream max age": day, "processing time": time.Minute}}},
		{"RecreatedWithoutAge", window.NATS{MaxDeliver: 2, LongestWait: time.Hour, Recreated: true}, want{rejected: []string{"max_age"}}},
		{"ProcessingTimeIsTheLongestBackOff", window.NATS{MaxAge: day, BackOff: []time.Duration{time.Hour, s}}, want{terms: map[string]time.Duration{"stream max age": day, "processing time": time.Hour}, warns: "Nats-TTL"}},
		{"MoreBackOffThanDeliveries", window.NATS{MaxAge: day, MaxDeliver: 1, BackOff: []time.Duration{s, s}}, want{rejected: []string{"max_deliver"}}},
		{"AllTooLarge", window.NATS{AckWait: 401 * day, MaxDeliver: 1_000_001, BackOff: slices.Repeat([]time.Duration{s}, 101), NakDelayMax: -1, MaxAge: 401 * day, LongestWait: 401 * day},
			want{rejected: []string{"ack_wait", "backoff", "longest_wait", "max_age", "max_deliver", "nak_delay_max"}}},
		{"LoopOverflows", window.NATS{AckWait: 400 * day, MaxDeliver: 1_000_000, LongestWait: 400 * day, NakDelayMax: 400 * day}, want{rejected: []string{"window"}}},
	})
}

// "attempts" is the number of attempts times their timeout. The delays are 1 + 2 + 4 + 8 = 15 s in
// Doubling, and 1 + 10 + 20 + 20 = 51 s in Capped.
func TestWebhookWindowSumsTheRetrySchedule(t *testing.T) {
	t.Parallel()
	s := time.Second
	runWindowCases(t, []windowCase{
		{"NoSettings", window.Webhook{}, want{rejected: []string{"delays"}}},
		{"List", window.Webhook{Delays: []time.Duration{5 * s, time.Minute}, AttemptTimeout: 10 * s},
			want{terms: map[string]time.Duration{"delays": 65 * s, "attempts": 30 * s}, warns: "resend is not set"}},
		{"Resend", window.Webhook{Delays: []time.Duration{5 * s}, AttemptTimeout: 10 * s, Resend: 30 * day},
			want{terms: map[string]time.Duration{"delays": 5 * s, "attempts": 20 * s, "manual resend": 30 * day}}},
		{"Once", window.Webhook{Attempts: 1}, want{terms: map[string]time.Duration{"delays": 0, "attempts": 30 * s}, warns: "attempt_timeout is not set; assuming 30s"}},
		{"Doubling", window.Webhook{Initial: s, Attempts: 5, AttemptTimeout: s}, want{terms: map[string]time.Duration{"delays": 15 * s, "attempts": 5 * s}}},
		{"Capped", window.Webhook{Initial: s, Factor: 10, DelayMax: 20 * s, Attempts: 5, AttemptTimeout: s}, want{terms: map[string]time.Duration{"delays": 51 * s, "attempts": 5 * s}}},
		{"Constant", window.Webhook{Initial: s, Factor: 1, Attempts: 1000, AttemptTimeout: s}, want{terms: map[string]time.Duration{"delays": 999 * s, "attempts": 1000 * s}}},
		{"BothListAndFormula", window.Webhook{Delays: []time.Duration{s}, Initial: s, Attempts: 2}, want{rejected: []string{"delays"}}},
		{"NeverStops", window.Webhook{Initial: s}, want{rejected: []string{"attempts"}}},
		{"NoInitial", window.Webhook{Attempts: 2}, want{rejected: []string{"initial"}}},
		{"NaN", window.Webhook{Initial: s, Factor: math.NaN(), Attempts: 3}, want{rejected: []string{"factor"}}},
		{"Shrinking", window.Webhook{Initial: s, Factor: 0.5, Attempts: 3}, want{rejected: []string{"factor"}}},
		{"FormulaOverflows", window.Webhook{Initial: 400 * day, Factor: 1000, Attempts: 1000}, want{rejected: []string{"window"}}},
		{"AllTooLarge", window.Webhook{Initial: 401 * day, Factor: 1001, DelayMax: 401 * day, Attempts: 1001, AttemptTimeout: time.Hour + 1, Resend: 401 * day},
			want{rejected: []string{"attempt_timeout", "attempts", "delay_max", "factor", "initial", "resend"}}},
	})
}

func TestExplicitWindowMustBeWithinTheLimits(t *testing.T) {
	t.Parallel()
	runWindowCases(t, []windowCase{
		{"Least", window.Explicit(claim.WindowMin), want{terms: map[string]time.Duration{"declared window": time.Second}}},
		{"Most", window.Explicit(claim.WindowMax), want{terms: map[string]time.Duration{"declared window": 400 * day}}},
		{"Under", window.Explicit(claim.WindowMin - 1), want{rejected: []string{"duration"}}},
		{"Over", window.Explicit(claim.WindowMax + 1), want{rejected: []string{"duration"}}},
		{"Zero", window.Explicit(0), want{rejected: []string{"duration"}}},
	})
}

func TestComputedWindowIsRaisedToTheMinimum(t *testing.T) {
	t.Parallel()
	ms := time.Millisecond
	runWindowCases(t, []windowCase{
		{"Under", window.Webhook{Delays: []time.Duration{ms}, AttemptTimeout: ms}, want{
			terms: map[string]time.Duration{"delays": ms, "attempts": 2 * ms, "shortest window": time.Second - 3*ms}, warns: "minimum window of 1s",
		}},
		{"Exactly", window.Webhook{Delays: []time.Duration{998 * ms}, AttemptTimeout: ms}, want{terms: map[string]time.Duration{"delays": 998 * ms, "attempts": 2 * ms}}},
	})
}

// The skew allowance is how far event times may be ahead of the store's clock. It is half of
// retention − window, at most 5 minutes. Retain warns if it is less.
func TestRetentionDefaultsToTwiceTheWindowAndLimitsSkew(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                    string
		window, requested       time.Duration
		wantRetention, wantSkew time.Duration
		rejected, warnsOfSkew   bool
	}{
		{"DefaultIsTwiceTheWindow", 4 * time.Hour, 0, 8 * time.Hour, 5 * time.Minute, false, false},
		{"Longest", claim.WindowMax, 0, 800 * day, 5 * time.Minute, false, false},
		{"Shortest", time.Second, 0, 2 * time.Second, time.Second / 2, false, true},
		{"EqualToTheWindow", time.Hour, time.Hour, time.Hour, 0, false, true},
		{"BelowTheWindow", time.Hour, time.Hour - 1, 0, 0, true, false},
		{"Negative", time.Hour, -1, 0, 0, true, false},
		{"SkewJustFits", time.Hour, time.Hour + 10*time.Minute, 70 * time.Minute, 5 * time.Minute, false, false},
		{"SkewDoesNotFit", time.Hour, time.Hour + 10*time.Minute - 2, 70*time.Minute - 2, 5*time.Minute - 1, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			got, err := window.Retain(c.window, c.requested)
			if e, ok := errors.AsType[*window.SettingError](err); ok != c.rejected || ok && e.Setting != "retention" {
				t.Fatalf("error = %v, want retention rejected: %v", err, c.rejected)
			}
			if got.Value != c.wantRetention || got.Skew != c.wantSkew || len(got.Warnings) > 0 != c.warnsOfSkew {
				t.Fatalf("Retain = %+v, want retention %v, skew %v, warning %v", got, c.wantRetention, c.wantSkew, c.warnsOfSkew)
			}
		})
	}
}

func TestTextFormatsDurationsWithDays(t *testing.T) {
	t.Parallel()
	for d, want := range map[time.Duration]string{
		0: "0s", 1: "1ns", 250 * time.Millisecond: "250ms", 90 * time.Second: "1m 30s", 4 * time.Hour: "4h", 36 * time.Hour: "1d 12h",
		8*day + 1: "8d 1ns", -time.Minute: "-1m", math.MinInt64: "-106751d 23h 47m 16.854775807s",
	} {
		if got := window.Text(d); got != want {
			t.Errorf("Text(%d) = %q, want %q", d, got, want)
		}
	}
}
