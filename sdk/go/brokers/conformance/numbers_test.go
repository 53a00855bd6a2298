package conformance

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// The worker takes each event ID from the header "id". The bodies are equal, so events whose IDs were
// rounded to the same value would be acknowledged as duplicates. A last message has all the values as
// headers and always fails. Its dead-letter copy must keep them. A target's true means TypeScript.
func TestNumericAMQPHeadersKeepFullPrecisionInIDsAndCopies(t *testing.T) {
	forEachTarget(t, []target{{"rabbitmq", "quorum", false}, {"rabbitmq", "quorum", true}, {"amqp10", "quorum", false}}, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.idSource = "header"
		ids := []any{
			int8(-1), uint8(200), int16(2), uint16(3), int32(4), uint32(5), int64(6), int64(math.MinInt64 + 1), int64(math.MaxInt64 - 1),
			float32(0.1), 1e6, 0.3, math.Nextafter(0.3, 1), time.Unix(1e9, 0), time.Unix(1e9+1, 0), true,
		}
		for n := range int64(8) {
			ids = append(ids, 1<<53+n, 1<<60+n)
			if g.adapter == "rabbitmq" { // the conversion to AMQP 1.0 does not preserve these
				ids = append(ids, amqp.Decimal{Scale: 2, Value: int32(n - 4)}, time.Unix(1<<55+n, 0), []any{nil, []byte("bytes"), amqp.Table{"!": 1<<60 + n}})
			}
		}
		all := amqp.Table{"id": "poison"}
		for n, id := range ids {
			all[fmt.Sprint("h", n)] = id
			// The padding spreads frames over several socket reads.
			s.publishTyped(`{"id":"same"}`, amqp.Table{"id": id, "padding": strings.Repeat("x", 30_000)})
		}
		s.publishTyped(`{"poison":true}`, all)
		s.startWorker("")
		s.awaitSettled()

		granted := s.ledger("granted", "")
		if n := len(s.ledger("effect", "")); n != len(ids) {
			t.Errorf("%d effects of %d events, want one each; granted: %v", n, len(ids), granted)
		}
		s.dead.Adapter = "rabbitmq"
		copied := fetch(t, s.dead, 1)[0].Raw.(*amqp.Delivery).Headers
		for name, want := range all {
			if n, ok := want.(int64); ok && !slices.Contains(granted, fmt.Sprint(s.operator.Prefix, n)) {
				t.Errorf("no event has the ID %d", n)
			}
			// go-amqp uses the shortest encoding, and RabbitMQ converts between the protocols.
			if got := copied[name]; fmt.Sprint(got) != fmt.Sprint(want) || g.adapter == "rabbitmq" && !reflect.DeepEqual(got, want) {
				t.Errorf("the copy has %T %[1]v, want %T %[2]v", got, want)
			}
		}
	})
}

func (s *scenario) publishTyped(body string, headers amqp.Table) {
	headers[consumer.HeaderEventID] = s.message("", event{}).ID
	must(withChannel(s.URL, func(ch *amqp.Channel) (amqp.Queue, error) {
		check(s.t, ch.Confirm(false))
		m := amqp.Publishing{ContentType: "application/json", ContentEncoding: "identity", Headers: headers, Body: []byte(body)}
		_, err := must(ch.PublishWithDeferredConfirm("", s.name, false, false, m))(s.t).WaitContext(timeoutContext(s.t))
		return amqp.Queue{}, err
	}))(s.t)
}

func TestLargeSQSNumberKeepsItsDigitsInIDsAndCopies(t *testing.T) {
	const id = "12345678901234567890123456789012345678"
	forEachTarget(t, []target{{adapter: "sqs"}, {"sqs", "", true}}, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		s.idSource = "header"
		attributes := map[string]types.MessageAttributeValue{}
		for name := range strings.FieldsSeq("id a b c d e f g h i") { // with the dead-letter headers, too many for SQS, so the copy packs them into one
			attributes[name] = types.MessageAttributeValue{DataType: new("Number"), StringValue: new(id)}
		}
		must(connectSQS(s.URL).SendMessage(t.Context(), &awssqs.SendMessageInput{
			QueueUrl: &s.Name, MessageBody: new(`{"poison":true}`), MessageAttributes: attributes,
		}))(t)
		s.startWorker("")
		if m := fetch(t, s.dead, 1)[0]; m.Header("id") != id || !strings.HasPrefix(m.Header(consumer.HeaderIdentity), "id="+s.operator.Prefix+id+"&") {
			t.Errorf("dead letter headers = %v, want all 38 digits in the id header and the identity", m.Headers)
		}
	})
}
