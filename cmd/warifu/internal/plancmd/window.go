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
	"github.com/warifu/warifu/server"
)

func newPlanWindow(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "window", Short: "From the settings of an upstream to a redelivery window", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `Works out for how long after its first delivery an upstream can deliver an event
again, term by term, and how long to remember it: twice as long by default, and
never shorter. Where the settings give no bound, it says which one is missing.

Durations are like 30s, 36h, 7d or 1d12h. Every term is explained in
docs/retention.md.`,
	}
	cmd.AddCommand(newPlanSQS(sys), newPlanRabbitMQ(sys), newPlanKafka(sys), newPlanNATS(sys), newPlanWebhook(sys), newPlanDuration(sys))
	return cmd
}

// planWindow makes one command; bind adds the flags of the upstream.
func planWindow(sys *system.System, cmd *cobra.Command, m *warifuv1.PlanWindowRequest) *cobra.Command {
	var out output.Flag
	out.Bind(cmd)
	cmd.Flags().Var(spanFlag{&m.Retention}, "retention", "a retention to check; default: twice the window")
	cmd.Flags().Var(spanFlag{&m.ProducerResend}, "producer-resend", "how long after its first send a producer, such as an outbox relay, can send an event again; default: never")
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
		return planned(sys, cmd, &out, func() (*warifuv1.PlanWindowResponse, error) { return server.PlanWindow(m) }, tableOfWindow)
	}
	return cmd
}

func tableOfWindow(w io.Writer, res *warifuv1.PlanWindowResponse) {
	output.Row(w, res.GetUpstream())
	output.Row(w, "")
	output.Row(w, "TERM", "TIME", "WHY")
	for _, t := range res.GetTerms() {
		time := spanText(t.GetValue())
		if !t.GetCounted() {
			time = "(" + time + ")"
		}
		output.Row(w, t.GetName(), time, t.GetWhy())
	}
	output.Row(w, "")
	output.Row(w, "redelivery window", spanText(res.GetWindow()), "the sum of the terms that count")
	output.Row(w, "retention", spanText(res.GetRetention()), res.GetRetentionWhy())
	output.Row(w, "skew allowance", spanText(res.GetSkewAllowance()), "how far ahead of the store's clock event times may be")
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
	cmd := &cobra.Command{Use: "sqs", Short: "Amazon SQS"}
	f := cmd.Flags()
	f.Var(spanFlag{&m.VisibilityTimeout}, "visibility-timeout", "of the queue, or the longest that consumers extend it to; default 30s")
	f.Uint32Var(&m.MaxReceives, "max-receives", 0, "maxReceiveCount of the redrive policy; 0: there is none")
	f.Var(spanFlag{&m.MessageRetention}, "message-retention", "MessageRetentionPeriod of the queue; required")
	f.Var(spanFlag{&m.NackDelayMax}, "nack-delay-max", "the longest that a consumer hides a message for a later retry; default 15m")
	f.BoolVar(&m.Fifo, "fifo", false, "a FIFO queue")
	f.Var(spanFlag{&m.DlqRetention}, "dlq-retention", "MessageRetentionPeriod of the dead-letter queue; default: nothing is moved back from it")
	f.Uint32Var(&m.Redrives, "redrives", 0, "how often one message is moved back at most; 0: once")
	f.Var(spanFlag{&m.LongestWait}, "longest-wait", "the longest that a message waits for a consumer; without it --max-receives bounds nothing")
	return planWindow(sys, cmd, &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Sqs{Sqs: m}})
}

func newPlanRabbitMQ(sys *system.System) *cobra.Command {
	m := &warifuv1.RabbitmqUpstream{}
	cmd := &cobra.Command{Use: "rabbitmq", Short: "RabbitMQ"}
	f := cmd.Flags()
	f.BoolVar(&m.Classic, "classic", false, "a classic queue, which has no delivery limit; default: a quorum queue")
	f.Uint32Var(&m.DeliveryLimit, "delivery-limit", 0, "how often a message is redelivered; 0: 20")
	f.BoolVar(&m.NoDeliveryLimit, "no-delivery-limit", false, "there is none")
	f.Var(spanFlag{&m.ConsumerTimeout}, "consumer-timeout", "how long a delivery may stay unacknowledged; default 30m")
	f.Var(spanFlag{&m.MessageTtl}, "message-ttl", "x-message-ttl; default: none")
	f.Var(spanFlag{&m.QueueTtl}, "queue-ttl", "x-expires; default: none")
	f.Var(spanFlag{&m.LongestWait}, "longest-wait", "the longest that a message waits for a consumer; without it --delivery-limit bounds nothing")
	f.Var(spansFlag{&m.DeadLetterTtls}, "dead-letter-ttls", "TTLs of the queues that a dead letter passes until it is back: 1m,10m")
	f.Uint32Var(&m.Cycles, "cycles", 0, "how often the consumer lets a message go round; required with --dead-letter-ttls")
	return planWindow(sys, cmd, &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Rabbitmq{Rabbitmq: m}})
}

func newPlanKafka(sys *system.System) *cobra.Command {
	m := &warifuv1.KafkaUpstream{}
	var reset string
	cmd := &cobra.Command{Use: "kafka", Short: "Apache Kafka"}
	f := cmd.Flags()
	f.Var(spanFlag{&m.TopicRetention}, "topic-retention", "retention.ms; required, unless there is --replay-horizon")
	f.Var(spanFlag{&m.Segment}, "segment", "segment.ms; default 7d")
	f.BoolVar(&m.Compacted, "compacted", false, "cleanup.policy=compact, without delete")
	f.StringVar(&reset, "offset-reset", "", "auto.offset.reset: earliest, latest or none; required; franz-go and Warifu's adapters default to earliest")
	f.Var(spanFlag{&m.LagMax}, "lag-max", "how far the group's commits are ever behind; default: not known")
	f.Var(spanFlag{&m.MaxPollInterval}, "max-poll-interval", "max.poll.interval.ms; default 5m")
	f.Var(spanFlag{&m.ReplayHorizon}, "replay-horizon", "a promise: no older record is ever delivered to the group")
	_ = cmd.RegisterFlagCompletionFunc("offset-reset", cobra.FixedCompletions([]string{"earliest", "latest", "none"}, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(*cobra.Command, []string) error {
		if reset == "" {
			return nil // what is missing is said with all the rest
		}
		value, known := warifuv1.KafkaOffsetReset_value["KAFKA_OFFSET_RESET_"+strings.ToUpper(reset)]
		if m.OffsetReset = warifuv1.KafkaOffsetReset(value); !known || value == 0 {
			return exit.Usagef("--offset-reset %q: it is one of earliest, latest, none", reset)
		}
		return nil
	}
	return planWindow(sys, cmd, &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Kafka{Kafka: m}})
}

func newPlanNATS(sys *system.System) *cobra.Command {
	m := &warifuv1.NatsUpstream{}
	cmd := &cobra.Command{Use: "nats", Short: "NATS JetStream"}
	f := cmd.Flags()
	f.Var(spanFlag{&m.AckWait}, "ack-wait", "how long an acknowledgement may take; default 30s; --backoff overrides it")
	f.Uint32Var(&m.MaxDeliver, "max-deliver", 0, "deliveries in all; 0: without end")
	f.Var(spansFlag{&m.Backoff}, "backoff", "how long each delivery waits for its acknowledgement, the last value repeated: 1s,5s,1m")
	f.Var(spanFlag{&m.NakDelayMax}, "nak-delay-max", "the longest delay of the consumer's NAKs; default 15m")
	f.Var(spanFlag{&m.MaxAge}, "max-age", "of the stream; default: without end")
	f.Var(spanFlag{&m.LongestWait}, "longest-wait", "the longest that a message waits until somebody pulls; without it --max-deliver bounds nothing")
	f.BoolVar(&m.Recreated, "recreated", false, "the consumer may be made anew from the beginning of the stream")
	return planWindow(sys, cmd, &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Nats{Nats: m}})
}

func newPlanWebhook(sys *system.System) *cobra.Command {
	m := &warifuv1.WebhookUpstream{}
	cmd := &cobra.Command{Use: "webhook", Short: "Whoever posts events over HTTP"}
	f := cmd.Flags()
	f.Var(spansFlag{&m.Delays}, "delays", "from each failure to the next attempt: 5s,5m,30m")
	f.Var(spanFlag{&m.Initial}, "initial", "in place of --delays: the first delay")
	f.Float64Var(&m.Factor, "factor", 0, "what each delay is multiplied with; 0: 2")
	f.Var(spanFlag{&m.DelayMax}, "delay-max", "the longest delay; default: no limit")
	f.Uint32Var(&m.Attempts, "attempts", 0, "all of them, with --initial")
	f.Var(spanFlag{&m.AttemptTimeout}, "attempt-timeout", "how long the sender waits for an answer; default 30s")
	f.Var(spanFlag{&m.Resend}, "resend", "how long after an event somebody can have it sent again by hand; default: nobody can")
	return planWindow(sys, cmd, &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Webhook{Webhook: m}})
}

func newPlanDuration(sys *system.System) *cobra.Command {
	m := &warifuv1.PlanWindowRequest{}
	cmd := &cobra.Command{Use: "duration WINDOW", Short: "A window that is known already", Args: cobra.ExactArgs(1)}
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		d, err := cmdline.ParseDuration(args[0])
		if err != nil {
			return exit.Usagef("%w", err)
		}
		m.Upstream = &warifuv1.PlanWindowRequest_Duration{Duration: durationpb.New(d)}
		return nil
	}
	return planWindow(sys, cmd, m)
}
