package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/warifu/warifu/sdk/go/consumer"
)

const centuryMs = 100 * 365 * 24 * 3600 * 1000

func (b *broker) Inspect(ctx context.Context) (s consumer.Settings, _ error) {
	if b.cfg.Topic == "" || b.cfg.Group == "" {
		return s, consumer.ConfigError("kafka: Topic and Group are required")
	}
	if err := b.topics.Check(); err != nil {
		return s, err
	}
	client, err := b.adminClient()
	if err != nil {
		return s, err
	}
	defer client.Close()
	source, dead, parking := b.topics.Source, b.topics.DeadLetter, b.topics.Parking
	topics, err := describeTopics(ctx, client, false, source, dead, parking)
	if errors.Is(err, kerr.SaslAuthenticationFailed) || errors.Is(err, kerr.UnsupportedSaslMechanism) || errors.Is(err, kerr.IllegalSaslState) {
		return s, consumer.ConfigError("Kafka rejected the credentials; check the SASL mechanism, user and password: %w", err)
	} else if err != nil {
		return s, err
	}
	read, write := kmsg.ACLOperationRead, kmsg.ACLOperationWrite
	if err := errors.Join(topics.check(source, read), topics.check(dead, write), topics.check(parking, read, write)); err != nil {
		return s, consumer.ConfigError("%w", err)
	}
	configs, err := describeConfigs(ctx, client, source, dead)
	if err != nil {
		return s, err
	}
	s = settings(source, configs[source])
	s.Topic, s.Replay = source, true
	s.Order, s.Source, s.LimitsWaiting = consumer.OrderPerKey, source+"/"+b.cfg.Group, true
	if setting := expiry(configs[dead]); setting != "" {
		s.Warnings = append(s.Warnings, consumer.Warning{Code: consumer.WarnDeadLettersExpire, Message: fmt.Sprintf(
			"topic %s deletes dead letters (%s); set retention.ms=-1, retention.bytes=-1 and cleanup.policy=delete", dead, setting)})
	}
	for _, name := range []string{dead, parking} {
		if have, want := topics.replicas(name), topics.replicas(source); have > 0 && have < want {
			s.Warnings = append(s.Warnings, consumer.Warning{Code: consumer.WarnFewerReplicas, Message: fmt.Sprintf(
				"topic %s has replication factor %d, but %s has %d; add replicas with kafka-reassign-partitions.sh", name, have, source, want)})
		}
	}
	return s, nil
}

type topicMetadata map[string]kmsg.MetadataResponseTopic

func describeTopics(ctx context.Context, client *kgo.Client, create bool, names ...string) (topicMetadata, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation, req.IncludeTopicAuthorizedOperations = create, true
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("read topic metadata: %w", err)
	}
	topics := topicMetadata{}
	for _, t := range resp.Topics {
		if t.Topic != nil {
			topics[*t.Topic] = t
		}
	}
	return topics, nil
}

// check returns an error if the topic is missing or an operation on it is denied.
func (m topicMetadata) check(name string, operations ...kmsg.ACLOperation) error {
	err := kerr.ErrorForCode(m[name].ErrorCode)
	allows := func(op kmsg.ACLOperation) bool { return m[name].AuthorizedOperations&(1<<op) != 0 }
	for _, op := range operations {
		// Reading the metadata requires DESCRIBE. If the read succeeded but DESCRIBE is not among
		// the allowed operations, this broker does not report permissions, so skip the check.
		if errors.Is(err, kerr.TopicAuthorizationFailed) || allows(kmsg.ACLOperationDescribe) && !allows(op) {
			return fmt.Errorf("access to topic %q is denied; grant %s and DESCRIBE on it with kafka-acls.sh", name, op)
		}
	}
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return fmt.Errorf("topic %q does not exist; create it: kafka-topics.sh --create --topic %[1]s", name)
	case err != nil && !kerr.IsRetriable(err):
		return fmt.Errorf("topic %q: %w", name, err)
	}
	return nil
}

func (m topicMetadata) replicas(name string) (fewest int) {
	for _, p := range m[name].Partitions {
		fewest = min(cmp.Or(fewest, len(p.Replicas)), len(p.Replicas))
	}
	return fewest
}

// describeConfigs returns each topic's settings. They are empty if the client lacks the
// DESCRIBE_CONFIGS permission on the topic.
func describeConfigs(ctx context.Context, client *kgo.Client, topics ...string) (map[string]map[string]string, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range topics {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic})
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("describe topics: %w", err)
	}
	configs := map[string]map[string]string{}
	for _, resource := range resp.Resources {
		configs[resource.ResourceName] = map[string]string{}
		for _, c := range resource.Configs {
			if c.Value != nil {
				configs[resource.ResourceName][c.Name] = *c.Value
			}
		}
	}
	return configs, nil
}

// expiry returns the setting that deletes a topic's records, or "".
func expiry(values map[string]string) string {
	if strings.Contains(values["cleanup.policy"], "compact") {
		return "cleanup.policy=" + values["cleanup.policy"]
	}
	for _, name := range []string{"retention.ms", "retention.bytes"} {
		if n, err := strconv.ParseInt(values[name], 10, 64); err == nil && n >= 0 && (n < centuryMs || name == "retention.bytes") {
			return name + "=" + values[name]
		}
	}
	return ""
}

// settings derives the redelivery window from the topic's retention. In the worst case, the
// consumer group loses its offsets and starts again from the oldest record.
func settings(topic string, values map[string]string) (s consumer.Settings) {
	retention, err := strconv.ParseInt(values["retention.ms"], 10, 64)
	if err != nil {
		return s
	}
	segment, _ := strconv.ParseInt(values["segment.ms"], 10, 64) // 0 if the broker omits it
	if retention < 0 || retention > centuryMs || segment > centuryMs || !strings.Contains(cmp.Or(values["cleanup.policy"], "delete"), "delete") {
		s.Warnings = []consumer.Warning{{Code: consumer.WarnUnboundedWindow, Message: fmt.Sprintf(
			"topic %s keeps records without a time limit, so an offset reset can repeat events; set retention.ms, or give the consumer an event Time", topic)}}
		return s
	}
	s.Window, s.WindowBasis = time.Duration(retention+segment)*time.Millisecond, "retention.ms + segment.ms"
	return s
}
