package conformance

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"
	"github.com/redis/go-redis/v9"

	"github.com/warifu/warifu/sdk/go/brokers/amqp10"
	"github.com/warifu/warifu/sdk/go/brokers/jetstream"
	"github.com/warifu/warifu/sdk/go/brokers/kafka"
	"github.com/warifu/warifu/sdk/go/brokers/rabbitmq"
	"github.com/warifu/warifu/sdk/go/brokers/redisstream"
	"github.com/warifu/warifu/sdk/go/brokers/sqs"
	"github.com/warifu/warifu/sdk/go/consumer"
)

const (
	// ackTimeout is how soon the brokers redeliver a dead worker's messages.
	ackTimeout = 2 * time.Second
	group      = "workers"
)

// target is one adapter on one kind of queue.
type target struct {
	adapter, variant string
	typescript       bool
}

var goTargets = []target{
	{adapter: "rabbitmq", variant: "quorum"}, {adapter: "rabbitmq", variant: "classic"}, {adapter: "amqp10", variant: "quorum"},
	{adapter: "kafka"}, {adapter: "kafka", variant: "transactional"}, {adapter: "jetstream"},
	{adapter: "sqs"}, {adapter: "sqs", variant: "fifo"}, {adapter: "redis"},
}

var targets = append([]target{
	{"rabbitmq", "quorum", true}, {"rabbitmq", "classic", true}, {"kafka", "", true}, {"jetstream", "", true}, {"sqs", "", true}, {"sqs", "fifo", true},
}, goTargets...)

// loopTargets are for scenarios that test the consumer loop and not the adapter. Those need one
// broker for each language, so only make soak runs them on every target.
func loopTargets() []target {
	if os.Getenv("WARIFU_SOAK") != "" {
		return targets
	}
	return targetsWhere(func(g target) bool { return g.adapter == "jetstream" })
}

func (g target) String() string {
	language := "go"
	if g.typescript {
		language = "ts"
	}
	return strings.TrimSuffix(language+"-"+g.adapter+"-"+g.variant, "-")
}

// ordered reports whether the broker itself keeps the order of a key's messages.
func (g target) ordered() bool { return g.adapter == "kafka" || g.variant == "fifo" }

func targetsWhere(keep func(target) bool) []target {
	return slices.DeleteFunc(slices.Clone(targets), func(g target) bool { return !keep(g) })
}

var adapters = map[string]struct {
	server func() (*server, error)
	create func(testing.TB, *queue)
}{
	"rabbitmq": {rabbitServer, createRabbit}, "amqp10": {rabbitServer, createRabbit}, "kafka": {kafkaServer, createKafka},
	"jetstream": {natsServer, createJetStream}, "sqs": {motoServer, createSQS}, "redis": {redisServer, createRedis},
	"artemis": {artemisServer, createArtemis}, "servicebus": {serviceBusServer, createServiceBus},
}

// forEachTarget runs the test on every target, in parallel.
func forEachTarget(t *testing.T, targets []target, test func(*testing.T, target)) {
	t.Helper()
	t.Parallel()
	for _, g := range targets {
		t.Run(g.String(), func(t *testing.T) {
			t.Parallel()
			test(t, g)
		})
	}
}

// source is what a worker needs to open its adapter.
type source struct {
	Adapter, URL, Name string
	Group              string
	TransactionalID    string
	AckTimeout         time.Duration
	DeliveryLimit      int // passed to the AMQP adapters
}

func (s source) open() (_ consumer.Broker, closeClient func(), _ error) {
	switch s.Adapter {
	case "rabbitmq":
		return rabbitmq.New(rabbitmq.URL(s.URL), rabbitmq.Config{Queue: s.Name, DeliveryLimit: s.DeliveryLimit}), func() {}, nil
	case "amqp10":
		return amqp10.New(amqp10URL(s.URL), amqp10.Config{Address: "/queues/" + s.Name, DeliveryLimit: s.DeliveryLimit}), func() {}, nil
	case "artemis", "servicebus":
		return amqp10.New(amqp10URL(s.URL), amqp10.Config{Address: s.Name}), func() {}, nil
	case "kafka":
		return kafka.New(kafka.Config{Topic: s.Name, Group: s.Group, TransactionalID: s.TransactionalID}, kafkaOptions(s.URL, s.AckTimeout)...), func() {}, nil
	case "jetstream":
		js, err := connectNATS(s.URL)
		return jetstream.New(js, jetstream.Config{Stream: s.Name, Consumer: s.Group}), func() { js.Conn().Close() }, err
	case "sqs":
		return sqs.New(connectSQS(s.URL), sqs.Config{QueueURL: s.Name, WaitTime: time.Second}), func() {}, nil
	case "redis":
		client := connectRedis(s.URL)
		return redisstream.New(client, redisstream.Config{Stream: s.Name, Group: s.Group, ClaimAfter: s.AckTimeout}), func() { _ = client.Close() }, nil
	}
	return nil, nil, fmt.Errorf("unknown adapter %q", s.Adapter)
}

func amqp10URL(url string) amqp10.Dial {
	if !strings.Contains(url, "@") {
		url = strings.Replace(url, "://", "://guest:guest@", 1)
	}
	return amqp10.URL(url)
}

func connectNATS(url string) (natsjs.JetStream, error) {
	conn, err := nats.Connect(url, nats.MaxReconnects(-1), nats.ReconnectWait(200*time.Millisecond), nats.Timeout(time.Minute))
	if err != nil {
		return nil, err
	}
	return natsjs.New(conn, natsjs.WithDefaultTimeout(time.Minute))
}

// connectSQS has a fixed endpoint and dummy credentials, so it contacts nothing else.
func connectSQS(url string) *awssqs.Client {
	return awssqs.New(awssqs.Options{
		Region: "us-east-1", BaseEndpoint: &url, HTTPClient: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}},
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "test", SecretAccessKey: "test"}, nil
		}),
	})
}

func connectRedis(url string) *redis.Client {
	options, err := redis.ParseURL(url)
	if err != nil {
		panic(err)
	}
	options.ReadTimeout = cmp.Or(options.ReadTimeout, time.Minute)
	return redis.NewClient(options)
}

var names atomic.Int64

func uniqueName() string { return fmt.Sprint("q", names.Add(1)) }
