package conformance

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	natsjs "github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/warifu/warifu/sdk/go/brokers/amqp10"
	"github.com/warifu/warifu/sdk/go/brokers/jetstream"
	"github.com/warifu/warifu/sdk/go/brokers/rabbitmq"
	"github.com/warifu/warifu/sdk/go/brokers/redisstream"
	"github.com/warifu/warifu/sdk/go/brokers/sqs"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// queue is a source with its destinations, set up with the broker's own client. The destinations are
// the dead-letter queue, and the parking queue for messages that a worker sets aside to retry later.
// Each create function declares them on one broker, and sets the publisher and the two counters.
type queue struct {
	target
	source
	queueOptions

	dead      source
	publisher outbox.Publisher
	topic     string
	// backlog counts the source's unsettled messages. RabbitMQ omits those that a worker holds.
	backlog     func() int
	deadLetters func() int
}

type queueOptions struct {
	name, group     string
	deliveryLimit   int
	deadLimit       int // the delivery limit of a quorum dead-letter queue
	ackTimeout      time.Duration
	noDeadLetter    bool
	exists          bool                    // the test has created it on Kafka, RabbitMQ or Redis
	server          func() (*server, error) // replaces the shared one
	sizeLimit       int                     // bytes; 0 is the broker's default
	maxAckPending   int                     // of a JetStream source
	rabbitArguments amqp.Table              // of the source
}

func newQueue(t testing.TB, g target, o queueOptions) *queue {
	t.Helper()
	a := adapters[g.adapter]
	if o.server != nil {
		a.server = o.server
	}
	o.name, o.deliveryLimit, o.ackTimeout = cmp.Or(o.name, uniqueName()), cmp.Or(o.deliveryLimit, 50), cmp.Or(o.ackTimeout, ackTimeout)
	q := &queue{target: g, queueOptions: o, topic: o.name}
	q.source = source{Adapter: g.adapter, URL: must(a.server())(t).url, Name: o.name, Group: group, AckTimeout: o.ackTimeout}
	q.dead = q.source
	a.create(t, q)
	return q
}

// publish resends like the outbox relay, until the broker has confirmed every message.
func (q *queue) publish(t testing.TB, messages ...outbox.Message) {
	t.Helper()
	poll.EventuallyNoError(t, "the broker's confirmations", func() (last error) {
		var failed []outbox.Message
		for i := range messages {
			messages[i].Topic = q.topic
		}
		for i, err := range q.publisher.Publish(t.Context(), messages) {
			if err != nil {
				failed, last = append(failed, messages[i]), err
			}
		}
		messages = failed
		return last
	})
}

func (q *queue) broker(t testing.TB) consumer.Broker {
	t.Helper()
	return openBroker(t, q.source)
}

func openBroker(t testing.TB, s source) consumer.Broker {
	t.Helper()
	b, closeClient, err := s.open()
	check(t, err)
	t.Cleanup(closeClient)
	return b
}

// withRetries repeats a query until it succeeds, because a broker may still be recovering from a restart.
func withRetries(t testing.TB, query func() (int, error)) func() int {
	t.Helper()
	return func() (n int) {
		poll.EventuallyNoError(t, "the broker", func() (err error) { n, err = query(); return err })
		return n
	}
}

// withChannel calls use on a new RabbitMQ connection, and returns the resulting queue's message count.
func withChannel(url string, use func(*amqp.Channel) (amqp.Queue, error)) (int, error) {
	conn, err := amqp.Dial(url)
	if err != nil {
		return 0, err
	}
	defer conn.Close() //nolint:errcheck // nothing is pending
	ch, err := conn.Channel()
	if err != nil {
		return 0, err
	}
	q, err := use(ch)
	return q.Messages, err
}

func createRabbit(t testing.TB, q *queue) {
	t.Helper()
	q.dead.Name = q.name + ".dead"
	for _, name := range []string{q.name, q.name + ".parked", q.dead.Name} {
		args := amqp.Table{"x-queue-type": q.variant}
		if name == q.name && q.variant == "quorum" {
			args["x-delivery-limit"], args["x-dead-letter-exchange"], args["x-dead-letter-routing-key"] = q.deliveryLimit, "", q.dead.Name
		}
		if name == q.name {
			maps.Copy(args, q.rabbitArguments)
		}
		if name == q.dead.Name && q.deadLimit > 0 {
			args["x-delivery-limit"] = q.deadLimit
		}
		if !q.exists && (name != q.dead.Name || !q.noDeadLetter) {
			must(withChannel(q.URL, func(ch *amqp.Channel) (amqp.Queue, error) {
				return ch.QueueDeclare(name, true, false, false, false, args)
			}))(t)
		}
	}
	count := func(name string) func() int {
		return withRetries(t, func() (int, error) {
			return withChannel(q.URL, func(ch *amqp.Channel) (amqp.Queue, error) {
				return ch.QueueDeclarePassive(name, true, false, false, false, nil)
			})
		})
	}
	q.backlog, q.deadLetters = count(q.name), count(q.dead.Name)
	if q.adapter == "amqp10" {
		p := amqp10.NewPublisher(amqp10URL(q.URL))
		t.Cleanup(p.Close)
		q.publisher, q.topic = p, "/queues/"+q.name
		return
	}
	p := rabbitmq.NewPublisher(rabbitmq.URL(q.URL), "")
	t.Cleanup(p.Close)
	q.publisher = p
}

func createJetStream(t testing.TB, q *queue) {
	t.Helper()
	js := must(connectNATS(q.URL))(t)
	t.Cleanup(js.Conn().Close)
	create := func(stream natsjs.StreamConfig, c natsjs.ConsumerConfig) func() int {
		c.Durable, c.AckWait, stream.MaxMsgSize = group, q.ackTimeout, int32(q.sizeLimit)
		pull := must(must(js.CreateStream(t.Context(), stream))(t).CreateConsumer(t.Context(), c))(t)
		return withRetries(t, func() (int, error) {
			info, err := pull.Info(t.Context())
			if err != nil {
				return 0, err
			}
			return int(info.NumPending) + info.NumAckPending, nil
		})
	}
	q.publisher, q.dead.Name = jetstream.NewPublisher(js), q.name+"-copies"
	q.backlog = create(natsjs.StreamConfig{Name: q.name, Subjects: []string{q.name}, MaxAge: 7 * 24 * time.Hour},
		natsjs.ConsumerConfig{MaxDeliver: q.deliveryLimit, MaxAckPending: q.maxAckPending})
	dead := "warifu.dead." + q.name + "." + group
	subjects := []string{"warifu.parked." + q.name + "." + group, dead}
	if q.noDeadLetter {
		subjects = subjects[:1]
	}
	q.deadLetters = create(natsjs.StreamConfig{Name: q.dead.Name, Subjects: subjects, Retention: natsjs.WorkQueuePolicy}, natsjs.ConsumerConfig{FilterSubject: dead})
}

func createSQS(t testing.TB, q *queue) {
	t.Helper()
	client, suffix := connectSQS(q.URL), ""
	attributes := map[string]string{"VisibilityTimeout": strconv.Itoa(int(q.ackTimeout.Seconds()))}
	if q.sizeLimit > 0 {
		attributes["MaximumMessageSize"] = strconv.Itoa(q.sizeLimit)
	}
	if q.variant == "fifo" {
		suffix, attributes["FifoQueue"] = ".fifo", "true"
	}
	create := func(name string) string {
		return *must(client.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: new(name + suffix), Attributes: attributes}))(t).QueueUrl
	}
	create(q.name + "-parked")
	if !q.noDeadLetter {
		q.dead.Name = create(q.name + "-dead")
	}
	if !q.noDeadLetter && q.deliveryLimit > 0 {
		attributes["RedrivePolicy"] = fmt.Sprintf(`{"deadLetterTargetArn":"arn:aws:sqs:us-east-1:123456789012:%s-dead%s","maxReceiveCount":%d}`, q.name, suffix, q.deliveryLimit)
	}
	q.Name, q.topic = create(q.name), q.name+suffix
	q.publisher = sqs.NewPublisher(client, q.Name[:len(q.Name)-len(q.topic)])
	count := func(url string) func() int {
		return withRetries(t, func() (int, error) {
			out, err := client.GetQueueAttributes(t.Context(), &awssqs.GetQueueAttributesInput{QueueUrl: &url, AttributeNames: []types.QueueAttributeName{"All"}})
			if err != nil {
				return 0, err
			}
			visible, _ := strconv.Atoi(out.Attributes["ApproximateNumberOfMessages"])
			hidden, err := strconv.Atoi(out.Attributes["ApproximateNumberOfMessagesNotVisible"])
			return visible + hidden, err
		})
	}
	q.backlog, q.deadLetters = count(q.Name), count(q.dead.Name)
}

func createRedis(t testing.TB, q *queue) {
	t.Helper()
	client := connectRedis(q.URL)
	t.Cleanup(func() { _ = client.Close() })
	create := func(stream string) func() int {
		if !q.exists {
			check(t, client.XGroupCreateMkStream(t.Context(), stream, group, "0").Err())
		}
		return withRetries(t, func() (int, error) {
			groups, err := client.XInfoGroups(t.Context(), stream).Result()
			if err != nil {
				return 0, err
			}
			return int(groups[0].Pending + groups[0].Lag), nil
		})
	}
	q.publisher, q.dead.Name, q.backlog = redisstream.NewPublisher(client, ""), q.name+":"+group+":dead", create(q.name)
	if q.noDeadLetter { // the adapter creates a missing stream, but cannot use another type of key
		check(t, client.Set(t.Context(), q.dead.Name, "taken", 0).Err())
		return
	}
	create(q.dead.Name)
	q.deadLetters = withRetries(t, func() (int, error) {
		n, err := client.XLen(t.Context(), q.dead.Name).Result()
		return int(n), err
	})
}
