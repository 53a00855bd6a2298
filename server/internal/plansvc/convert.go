package plansvc

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/size"
	"github.com/warifu/warifu/retention/window"
)

func sqs(m *warifuv1.SqsUpstream) window.SQS {
	return window.SQS{
		VisibilityTimeout: m.GetVisibilityTimeout().AsDuration(), MaxReceives: int(m.GetMaxReceives()),
		MessageRetention: m.GetMessageRetention().AsDuration(), FIFO: m.GetFifo(),
		DLQRetention: m.GetDlqRetention().AsDuration(), Redrives: int(m.GetRedrives()), LongestWait: m.GetLongestWait().AsDuration(),
		NackDelayMax: m.GetNackDelayMax().AsDuration(),
	}
}

func rabbitMQ(m *warifuv1.RabbitmqUpstream) window.RabbitMQ {
	return window.RabbitMQ{
		Classic: m.GetClassic(), DeliveryLimit: int(m.GetDeliveryLimit()), NoDeliveryLimit: m.GetNoDeliveryLimit(),
		ConsumerTimeout: m.GetConsumerTimeout().AsDuration(), MessageTTL: m.GetMessageTtl().AsDuration(), QueueTTL: m.GetQueueTtl().AsDuration(),
		LongestWait: m.GetLongestWait().AsDuration(), DeadLetterTTLs: durations(m.GetDeadLetterTtls()), Cycles: int(m.GetCycles()),
	}
}

var offsetResets = map[warifuv1.KafkaOffsetReset]window.OffsetReset{
	warifuv1.KafkaOffsetReset_KAFKA_OFFSET_RESET_EARLIEST: window.ResetEarliest,
	warifuv1.KafkaOffsetReset_KAFKA_OFFSET_RESET_LATEST:   window.ResetLatest,
	warifuv1.KafkaOffsetReset_KAFKA_OFFSET_RESET_NONE:     window.ResetNone,
}

func kafka(m *warifuv1.KafkaUpstream) window.Kafka {
	return window.Kafka{
		Retention: m.GetTopicRetention().AsDuration(), Segment: m.GetSegment().AsDuration(), Compacted: m.GetCompacted(),
		OffsetReset: offsetResets[m.GetOffsetReset()], LagMax: m.GetLagMax().AsDuration(),
		MaxPollInterval: m.GetMaxPollInterval().AsDuration(), ReplayHorizon: m.GetReplayHorizon().AsDuration(),
	}
}

func nats(m *warifuv1.NatsUpstream) window.NATS {
	return window.NATS{
		AckWait: m.GetAckWait().AsDuration(), MaxDeliver: int(m.GetMaxDeliver()), BackOff: durations(m.GetBackoff()),
		NakDelayMax: m.GetNakDelayMax().AsDuration(), MaxAge: m.GetMaxAge().AsDuration(),
		LongestWait: m.GetLongestWait().AsDuration(), Recreated: m.GetRecreated(),
	}
}

func webhook(m *warifuv1.WebhookUpstream) window.Webhook {
	return window.Webhook{
		Delays: durations(m.GetDelays()), Initial: m.GetInitial().AsDuration(), Factor: m.GetFactor(),
		DelayMax: m.GetDelayMax().AsDuration(), Attempts: int(m.GetAttempts()),
		AttemptTimeout: m.GetAttemptTimeout().AsDuration(), Resend: m.GetResend().AsDuration(),
	}
}

// load converts a PlanSize request. The chosen store determines the default record size and
// replication factor. record_bytes overrides only the size.
func load(m *warifuv1.PlanSizeRequest) size.Load {
	l := size.Load{
		EventsPerSecond: m.GetEventsPerSecond(), Retention: m.GetRetention().AsDuration(), SweepGrace: m.GetSweepGrace().AsDuration(),
		ResultBytes: m.GetResultBytes(), Replication: int(m.GetReplication()), Overhead: m.GetOverhead(), FalsePositives: m.GetFalsePositives(),
	}
	switch m.GetStore() {
	case warifuv1.PlanStore_PLAN_STORE_UNSPECIFIED: // record_bytes has to be given
	case warifuv1.PlanStore_PLAN_STORE_EMBEDDED:
		l.Record = size.Embedded()
	case warifuv1.PlanStore_PLAN_STORE_POSTGRESQL:
		l.Record = size.PostgreSQL()
	case warifuv1.PlanStore_PLAN_STORE_COCKROACHDB:
		l.Record = size.CockroachDB()
		l.Replication = cmp.Or(l.Replication, size.CockroachReplication)
	}
	if given := m.GetRecordBytes(); given != 0 {
		l.Record = size.Given(given)
	}
	return l
}

// upstream returns the settings of the broker or other source that delivers the events, and their
// field path in the request. The settings are nil if the request has none.
func upstream(m *warifuv1.PlanWindowRequest) (s window.Settings, fieldPrefix string) {
	switch u := m.GetUpstream().(type) {
	case *warifuv1.PlanWindowRequest_Sqs:
		return sqs(u.Sqs), "sqs."
	case *warifuv1.PlanWindowRequest_Rabbitmq:
		return rabbitMQ(u.Rabbitmq), "rabbitmq."
	case *warifuv1.PlanWindowRequest_Kafka:
		return kafka(u.Kafka), "kafka."
	case *warifuv1.PlanWindowRequest_Nats:
		return nats(u.Nats), "nats."
	case *warifuv1.PlanWindowRequest_Webhook:
		return webhook(u.Webhook), "webhook."
	case *warifuv1.PlanWindowRequest_Duration:
		return window.Explicit(u.Duration.AsDuration()), ""
	}
	return nil, ""
}

func durations(ds []*durationpb.Duration) []time.Duration {
	out := make([]time.Duration, len(ds))
	for i, d := range ds {
		out[i] = d.AsDuration()
	}
	return out
}
