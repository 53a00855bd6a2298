// Package kafka connects package consumer and the outbox to Apache Kafka through
// franz-go. It reads committed records, and commits each partition's offset only up to
// the first unfinished record. Message.Raw is a *kgo.Record.
package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// Config names the topic and the consumer group.
type Config struct {
	Topic, Group string
	// DeadLetter and Parking default to "TOPIC.GROUP.dead" and "TOPIC.GROUP.parked".
	// Both must exist. The group Group + ".parked" reads Parking.
	DeadLetter, Parking string
	// OrderByPartition runs a partition's records one at a time. By default only
	// records with the same key do.
	OrderByPartition bool
	// TransactionalID commits offsets, copies and [Output] records in one transaction
	// per batch. Each running worker needs a different ID.
	TransactionalID string
}

// New returns the adapter for a topic. opts are the client's connection options, such
// as kgo.SeedBrokers. The adapter sets the group, topic, isolation level, commit mode
// and rebalance callbacks.
func New(cfg Config, opts ...kgo.Opt) consumer.Broker {
	prefix := cfg.Topic + "." + cfg.Group
	return &broker{cfg, slices.Clone(opts), adapter.Names{
		Source: cfg.Topic, DeadLetter: cmp.Or(cfg.DeadLetter, prefix+".dead"), Parking: cmp.Or(cfg.Parking, prefix+".parked"),
	}}
}

type broker struct {
	cfg    Config
	opts   []kgo.Opt
	topics adapter.Names
}

func (b *broker) Inspect(ctx context.Context) (consumer.Settings, error) {
	if b.cfg.Topic == "" || b.cfg.Group == "" {
		return consumer.Settings{}, consumer.ConfigError("kafka: Topic and Group are required")
	}
	client, err := kgo.NewClient(slices.Concat(b.opts, []kgo.Opt{kgo.ConsumerGroup(b.cfg.Group)})...)
	if err != nil {
		return consumer.Settings{}, consumer.ConfigError("kafka: %w", err)
	}
	defer client.Close()
	if err := errors.Join(b.topics.Check(), b.checkTopics(ctx, client)); err != nil {
		return consumer.Settings{}, err
	}
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: b.cfg.Topic}}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return consumer.Settings{}, fmt.Errorf("describe topic %s: %w", b.cfg.Topic, err)
	}
	// Without the DescribeConfigs permission, there are no values and the window is unknown.
	values := map[string]string{}
	for _, resource := range resp.Resources {
		for _, c := range resource.Configs {
			if c.Value != nil {
				values[c.Name] = *c.Value
			}
		}
	}
	return settings(b.cfg.Topic, values), nil
}

func (b *broker) checkTopics(ctx context.Context, client *kgo.Client) error {
	req := kmsg.NewPtrMetadataRequest()
	for _, topic := range []string{b.topics.Source, b.topics.DeadLetter, b.topics.Parking} {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return fmt.Errorf("read topic metadata: %w", err)
	}
	var errs []error
	for _, t := range resp.Topics {
		switch err := kerr.ErrorForCode(t.ErrorCode); {
		case errors.Is(err, kerr.UnknownTopicOrPartition):
			errs = append(errs, consumer.ConfigError("topic %q does not exist; create it: kafka-topics.sh --create --topic %[1]s", *t.Topic))
		case err != nil && !kerr.IsRetriable(err):
			errs = append(errs, consumer.ConfigError("topic %q: %w", *t.Topic, err))
		}
	}
	return errors.Join(errs...)
}

// settings assumes a replay from the oldest record, which follows lost offsets.
func settings(topic string, values map[string]string) (s consumer.Settings) {
	retention, err := strconv.ParseInt(values["retention.ms"], 10, 64)
	if err != nil {
		return s
	}
	segment, _ := strconv.ParseInt(values["segment.ms"], 10, 64) // 0 if the broker omits it
	const centuryMs = 100 * 365 * 24 * 3600 * 1000
	if retention < 0 || retention > centuryMs || segment > centuryMs || !strings.Contains(cmp.Or(values["cleanup.policy"], "delete"), "delete") {
		s.Warnings = []consumer.Warning{{Code: consumer.WarnUnboundedWindow, Message: fmt.Sprintf(
			"topic %s keeps records without a time limit, so an offset reset can repeat events; set retention.ms, or give the consumer an event Time", topic)}}
		return s
	}
	s.Window, s.WindowBasis = time.Duration(retention+segment)*time.Millisecond, "retention.ms + segment.ms"
	return s
}
