package plancmd

import (
	"io"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
	"github.com/warifu/warifu/server"
)

func newPlanWindow(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "window", Short: "Calculate a redelivery window from broker or sender settings", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `Calculate the redelivery window: how long after its first delivery a broker or
webhook sender can deliver an event again. The output explains each term of the
sum and recommends a retention of twice the window. If the settings allow
unlimited redelivery, the command fails and names the missing setting.

Write durations as 30s, 36h, 7d or 1d12h. See docs/operate/retention.md.`,
		Example: `  warifu plan window sqs --message-retention 4d --dlq-retention 14d
  warifu plan window kafka --topic-retention 7d --offset-reset earliest`,
	}
	cmd.AddCommand(newPlanSQS(sys), newPlanRabbitMQ(sys), newPlanKafka(sys), newPlanNATS(sys), newPlanWebhook(sys), newPlanDuration(sys))
	return cmd
}

// planWindow adds the shared flags to a `plan window` subcommand, and makes it print the plan for
// the request m. An existing cmd.RunE runs first, to finish building m.
func planWindow(sys *system.System, cmd *cobra.Command, m *warifuv1.PlanWindowRequest) *cobra.Command {
	var out output.Flag
	out.Bind(cmd)
	cmd.Flags().Var(durationFlag{&m.Retention}, "retention", "retention to check against the window (default: twice the window)")
	cmd.Flags().Var(durationFlag{&m.ProducerResend}, "producer-resend",
		"how long after the first send a producer, such as an outbox relay, can resend an event (default: no resends)")
	if cmd.Args == nil {
		cmd.Args = cobra.NoArgs
	}
	before := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if before != nil {
			if err := before(cmd, args); err != nil {
				return err
			}
		}
		return printPlan(sys, cmd, &out, func() (*warifuv1.PlanWindowResponse, error) { return server.PlanWindow(m) }, tableOfWindow)
	}
	return cmd
}

func tableOfWindow(w io.Writer, res *warifuv1.PlanWindowResponse) {
	output.Row(w, res.GetUpstream())
	output.Row(w, "")
	output.Row(w, "TERM", "TIME", "EXPLANATION")
	for _, t := range res.GetTerms() {
		time := formatDuration(t.GetValue())
		if !t.GetCounted() {
			time = "(" + time + ")"
		}
		output.Row(w, t.GetName(), time, t.GetWhy())
	}
	output.Row(w, "")
	output.Row(w, "redelivery window", formatDuration(res.GetWindow()), "the sum of the counted terms")
	output.Row(w, "retention", formatDuration(res.GetRetention()), res.GetRetentionWhy())
	output.Row(w, "skew allowance", formatDuration(res.GetSkewAllowance()), "how far event times may be ahead of the store's clock")
	for i, warning := range res.GetWarnings() {
		if i == 0 {
			output.Row(w, "")
		}
		output.Row(w, "note: "+warning)
	}
	output.Row(w, "")
	for _, t := range res.GetTerms() {
		if t.GetSource() != "" {
			output.Row(w, "source of "+t.GetName()+": "+t.GetSource())
		}
	}
}

func newPlanSQS(sys *system.System) *cobra.Command {
	m := &warifuv1.SqsUpstream{}
	cmd := &cobra.Command{
		Use: "sqs", Short: "Calculate the window of an Amazon SQS queue",
		Example: `  warifu plan window sqs --message-retention 4d --max-receives 5 --dlq-retention 14d`,
	}
	f := cmd.Flags()
	f.Var(durationFlag{&m.VisibilityTimeout}, "visibility-timeout",
		"visibility timeout of the queue, or the longest that consumers extend it to (default 30s)")
	f.Uint32Var(&m.MaxReceives, "max-receives", 0, "maxReceiveCount of the redrive policy (default: no limit)")
	f.Var(durationFlag{&m.MessageRetention}, "message-retention", "MessageRetentionPeriod of the queue (required)")
	f.Var(durationFlag{&m.NackDelayMax}, "nack-delay-max", "longest retry delay that the consumer sets on a message (default 15m)")
	f.BoolVar(&m.Fifo, "fifo", false, "the queue is a FIFO queue")
	f.Var(durationFlag{&m.DlqRetention}, "dlq-retention", "MessageRetentionPeriod of the dead-letter queue (default: messages are never redriven)")
	f.Uint32Var(&m.Redrives, "redrives", 0, "maximum number of times that one message is redriven (default 1)")
	f.Var(durationFlag{&m.LongestWait}, "longest-wait", "longest time that a message waits for a consumer; --max-receives counts only if this is set")
	return planWindow(sys, cmd, &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Sqs{Sqs: m}})
}

func newPlanRabbitMQ(sys *system.System) *cobra.Command {
	m := &warifuv1.RabbitmqUpstream{}
	cmd := &cobra.Command{
		Use: "rabbitmq", Short: "Calculate the window of a RabbitMQ queue",
		Example: `  warifu plan window rabbitmq --message-ttl 1h --dead-letter-ttls 1m,10m --cycles 3`,
	}
	f := cmd.Flags()
	f.BoolVar(&m.Classic, "classic", false, "the queue is a classic queue, which has no delivery limit (default: quorum queue)")
	f.Uint32Var(&m.DeliveryLimit, "delivery-limit", 0, "maximum number of redeliveries of a message (default 20)")
	f.BoolVar(&m.NoDeliveryLimit, "no-delivery-limit", false, "the queue has no delivery limit")
	f.Var(durationFlag{&m.ConsumerTimeout}, "consumer-timeout", "how long a delivery may stay unacknowledged (default 30m)")
	f.Var(durationFlag{&m.MessageTtl}, "message-ttl", "x-message-ttl of the queue (default: none)")
	f.Var(durationFlag{&m.QueueTtl}, "queue-ttl", "x-expires of the queue (default: none)")
	f.Var(durationFlag{&m.LongestWait}, "longest-wait",
		"longest time that a message waits for a consumer; --delivery-limit counts only if this is set")
	f.Var(durationsFlag{&m.DeadLetterTtls}, "dead-letter-ttls",
		"TTLs of the queues that a dead letter passes through before it returns, such as 1m,10m")
	f.Uint32Var(&m.Cycles, "cycles", 0, "maximum number of dead-letter cycles that the consumer allows (required with --dead-letter-ttls)")
	return planWindow(sys, cmd, &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Rabbitmq{Rabbitmq: m}})
}

func newPlanKafka(sys *system.System) *cobra.Command {
	m := &warifuv1.KafkaUpstream{}
	var reset string
	cmd := &cobra.Command{
		Use: "kafka", Short: "Calculate the window of a Kafka topic",
		Example: `  warifu plan window kafka --topic-retention 7d --offset-reset earliest
  warifu plan window kafka --compacted --replay-horizon 3d --offset-reset none`,
	}
	f := cmd.Flags()
	f.Var(durationFlag{&m.TopicRetention}, "topic-retention", "retention.ms of the topic (required unless --replay-horizon is set)")
	f.Var(durationFlag{&m.Segment}, "segment", "segment.ms of the topic (default 7d)")
	f.BoolVar(&m.Compacted, "compacted", false, "the topic has cleanup.policy=compact without delete")
	f.StringVar(&reset, "offset-reset", "",
		"auto.offset.reset: earliest, latest or none (required; franz-go and Warifu's adapters default to earliest)")
	f.Var(durationFlag{&m.LagMax}, "lag-max", "maximum lag of the group's committed offsets (default: unknown)")
	f.Var(durationFlag{&m.MaxPollInterval}, "max-poll-interval", "max.poll.interval.ms of the consumer (default 5m)")
	f.Var(durationFlag{&m.ReplayHorizon}, "replay-horizon", "age of the oldest record that the group may ever read; you must enforce this limit")
	_ = cmd.RegisterFlagCompletionFunc("offset-reset", cobra.FixedCompletions([]string{"earliest", "latest", "none"}, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(*cobra.Command, []string) error {
		if reset == "" {
			return nil // PlanWindow reports the missing flag together with any other errors
		}
		value, known := warifuv1.KafkaOffsetReset_value["KAFKA_OFFSET_RESET_"+strings.ToUpper(reset)]
		if m.OffsetReset = warifuv1.KafkaOffsetReset(value); !known || value == 0 {
			return exit.Usagef("invalid --offset-reset %q; use one of earliest, latest, none", reset)
		}
		return nil
	}
	return planWindow(sys, cmd, &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Kafka{Kafka: m}})
}

func newPlanNATS(sys *system.System) *cobra.Command {
	m := &warifuv1.NatsUpstream{}
	cmd := &cobra.Command{
		Use: "nats", Short: "Calculate the window of a NATS JetStream consumer",
		Example: `  warifu plan window nats --max-age 3d --ack-wait 1m`,
	}
	f := cmd.Flags()
	f.Var(durationFlag{&m.AckWait}, "ack-wait", "acknowledgement timeout; --backoff overrides it (default 30s)")
	f.Uint32Var(&m.MaxDeliver, "max-deliver", 0, "maximum number of deliveries of a message (default: no limit)")
	f.Var(durationsFlag{&m.Backoff}, "backoff", "acknowledgement timeout of each delivery, such as 1s,5s,1m; the last value repeats")
	f.Var(durationFlag{&m.NakDelayMax}, "nak-delay-max", "longest delay that the consumer sets on a NAK (default 15m)")
	f.Var(durationFlag{&m.MaxAge}, "max-age", "max age of the stream (default: no limit)")
	f.Var(durationFlag{&m.LongestWait}, "longest-wait",
		"longest time that a message waits for a consumer to pull it; --max-deliver counts only if this is set")
	f.BoolVar(&m.Recreated, "recreated", false, "the consumer may be recreated and read the stream from the start")
	return planWindow(sys, cmd, &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Nats{Nats: m}})
}

func newPlanWebhook(sys *system.System) *cobra.Command {
	m := &warifuv1.WebhookUpstream{}
	cmd := &cobra.Command{
		Use: "webhook", Short: "Calculate the window of a webhook sender",
		Example: `  warifu plan window webhook --delays 5s,5m,30m,2h
  warifu plan window webhook --initial 1s --attempts 10 --resend 30d`,
	}
	f := cmd.Flags()
	f.Var(durationsFlag{&m.Delays}, "delays", "delays between a failed attempt and the next one, such as 5s,5m,30m")
	f.Var(durationFlag{&m.Initial}, "initial", "first delay of an exponential backoff (alternative to --delays)")
	f.Float64Var(&m.Factor, "factor", 0, "backoff multiplier (default 2)")
	f.Var(durationFlag{&m.DelayMax}, "delay-max", "longest backoff delay (default: no limit)")
	f.Uint32Var(&m.Attempts, "attempts", 0, "total number of attempts (required with --initial)")
	f.Var(durationFlag{&m.AttemptTimeout}, "attempt-timeout", "how long the sender waits for a response (default 30s)")
	f.Var(durationFlag{&m.Resend}, "resend", "how long after an event a user can resend it manually (default: no manual resends)")
	return planWindow(sys, cmd, &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Webhook{Webhook: m}})
}

func newPlanDuration(sys *system.System) *cobra.Command {
	m := &warifuv1.PlanWindowRequest{}
	cmd := &cobra.Command{
		Use: "duration WINDOW", Short: "Calculate or check the retention for a known window", Args: cobra.ExactArgs(1),
		Example: `  warifu plan window duration 4h
  warifu plan window duration 4h --retention 6h`,
	}
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		d, err := input.Duration(args[0])
		if err != nil {
			return exit.Usagef("%w", err)
		}
		m.Upstream = &warifuv1.PlanWindowRequest_Duration{Duration: durationpb.New(d)}
		return nil
	}
	return planWindow(sys, cmd, m)
}
