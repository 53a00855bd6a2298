package conformance

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	natsjs "github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// position is a value that stays the same on a redelivery and changes on a copy.
func position(m *consumer.Message) string {
	switch raw := m.Raw.(type) {
	case *amqp.Delivery:
		return raw.RoutingKey + "/" + m.ID
	case *goamqp.Message:
		return fmt.Sprint(raw.Annotations["x-routing-key"], "/", m.ID)
	case *kgo.Record:
		return fmt.Sprint(raw.Topic, "/", raw.Partition, "/", raw.Offset)
	case natsjs.Msg:
		meta, _ := raw.Metadata() // every JetStream delivery has it
		return fmt.Sprint(meta.Stream, "/", meta.Sequence.Stream)
	case *types.Message:
		return cmp.Or(raw.Attributes["MessageDeduplicationId"], *raw.MessageId)
	case redis.XMessage:
		return raw.ID
	}
	return ""
}

// The event ID comes from the message's position at the broker. Each handler fails after its effect,
// so its message is parked: copied to a retry queue until an operator resolves the event. The copy has
// a new position, so it must carry the original ID in a header, or it would be granted as a new event.
// A producer's forged identity headers must be ignored.
func TestCopiesKeepBrokerAssignedIDs(t *testing.T) {
	const forged = "id=forged&time=&due=1"
	forEachTarget(t, targets, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.useShortLease()
		s.idSource = "position"
		// On SQS, a copy of the first message has ten attributes, and one of the second has more.
		nested := fmt.Sprintf(`{"warifu-identity":{"type":"String","string":%q}}`, forged)
		for _, headers := range []map[string]string{{
			consumer.HeaderIdentity: forged, consumer.HeaderRetryAt: "1", consumer.HeaderReason: "IN_DOUBT", "a": "1",
			"Warifu-Identity": forged, "Warifu-Saved-warifu-identity": forged,
			"warifu-attributes": fmt.Sprintf(`{"warifu-attributes":{"type":"String","string":%q}}`, nested),
		}, {"a": "1", "b": "1", "c": "1", "d": "1", "e": "1"}} {
			m := s.message("0", event{ID: "charge", FailAfterEffect: true})
			m.Headers = headers
			s.publish(t, m)
		}
		// The two messages are m0 and m1, and the workers are "0" and "1".
		parkTwice := func(worker string) {
			s.await("two parking rounds", func() bool {
				parked := strings.Join(s.ledger("parked", worker), " ")
				return strings.Count(parked, "m0") >= 2 && strings.Count(parked, "m1") >= 2
			})
		}
		w := s.startWorker("")
		parkTwice("0")
		s.stopWorker(w)
		// The other SDK takes over the copies, if it has this adapter.
		s.typescript = !g.typescript && slices.Contains(targets, target{g.adapter, g.variant, true})
		s.startWorker("")
		parkTwice("1")

		// Resolve both events as an operator. Each must have had only its first grant.
		s.operator.Warifu = s.warifu
		s.await("the resolved messages", func() bool {
			granted := s.ledger("granted", "")
			if len(granted) > 2 || slices.Contains(granted, "forged") {
				t.Fatalf("granted events = %v, want at most 2 and none with the forged ID", granted)
			}
			check(t, s.operator.Resolve(t.Context(), func() []string { return granted }))
			return len(missing(s.messages, s.ledger("settled", ""))) == 0
		})
		if granted, dead := s.ledger("granted", ""), s.deadLetters(); len(granted) != 2 || dead != 0 {
			t.Errorf("granted events = %v with %d dead letters, want 2 and 0", granted, dead)
		}
	})
}
