package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"

	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/warifu/warifu/cmd/internal/appdb"
	"github.com/warifu/warifu/sdk/go/brokers/amqp10"
	"github.com/warifu/warifu/sdk/go/brokers/jetstream"
	"github.com/warifu/warifu/sdk/go/brokers/kafka"
	"github.com/warifu/warifu/sdk/go/brokers/rabbitmq"
	"github.com/warifu/warifu/sdk/go/brokers/sqs"
	"github.com/warifu/warifu/sdk/go/outbox"
)

const brokerSchemes = "amqp, amqps, amqp10, amqp10+tls, kafka, kafka+tls, nats, nats+tls, redis, rediss, sqs or sqs+http"

var errScheme = errors.New("the URL's scheme must be " + brokerSchemes)

type publisher struct {
	outbox.Publisher
	close func()
}

// newPublisher selects the adapter by the URL's scheme. It succeeds while the broker is down.
func newPublisher(ctx context.Context, address string, log *slog.Logger) (*publisher, error) {
	u, err := parseBrokerURL(address)
	if err != nil {
		return nil, err
	}
	switch u.Scheme {
	case "kafka", "kafka+tls":
		return newKafka(ctx, u, log)
	case "nats", "nats+tls":
		return newJetStream(u, log)
	}
	if len(u.hosts) > 1 {
		return nil, errors.New("only Kafka and NATS URLs can list several hosts")
	}
	switch u.Scheme {
	case "amqp", "amqps":
		return newRabbitMQ(u)
	case "amqp10", "amqp10+tls":
		u.Scheme = map[string]string{"amqp10": "amqp", "amqp10+tls": "amqps"}[u.Scheme]
		p := amqp10.NewPublisher(amqp10.URL(u.String()))
		return &publisher{p, p.Close}, u.allow()
	case "redis", "rediss":
		return newRedis(u)
	case "sqs", "sqs+http":
		return newSQS(ctx, u)
	}
	return nil, errScheme
}

func newKafka(ctx context.Context, u brokerURL, log *slog.Logger) (*publisher, error) {
	codec, err := kafkaCompression(u)
	if err != nil {
		return nil, err
	}
	mechanisms, err := kafkaSASL(ctx, u)
	if err != nil {
		return nil, err
	}
	// Only the client's log has the cause of a failed login or TLS handshake.
	warnings := kgo.BasicLogger(slog.NewLogLogger(log.Handler(), slog.LevelWarn).Writer(), kgo.LogLevelWarn, nil)
	options := []kgo.Opt{kgo.SeedBrokers(u.hosts...), kgo.ClientID("warifu-relay"), kgo.WithLogger(warnings), kgo.SASL(mechanisms...), kgo.ProducerBatchCompression(codec)}
	if u.Scheme == "kafka+tls" {
		options = append(options, kgo.DialTLSConfig(&tls.Config{MinVersion: tls.VersionTLS12}))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	return &publisher{kafka.NewPublisher(client), client.Close}, nil
}

// kafkaCompression defaults to none for Azure Event Hubs, which rejects snappy.
func kafkaCompression(u brokerURL) (kgo.CompressionCodec, error) {
	switch name := u.take("compression"); {
	case name == "none", name == "" && strings.Contains(u.Hostname(), ".servicebus."):
		return kgo.NoCompression(), nil
	case name == "snappy", name == "":
		return kgo.SnappyCompression(), nil
	default:
		return kgo.NoCompression(), fmt.Errorf("compression %q: use snappy or none", name)
	}
}

func newJetStream(u brokerURL, log *slog.Logger) (*publisher, error) {
	if err := u.allow("creds"); err != nil {
		return nil, err
	}
	warn := func(_ *nats.Conn, err error) { log.Warn("NATS connection failed", "error", err) }
	options := []nats.Option{
		// By default, the client closes for good after 60 failed connections or two rejected logins.
		nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1), nats.IgnoreAuthErrorAbort(),
		nats.ReconnectBufSize(-1), // the outbox is the buffer
		nats.ReconnectErrHandler(warn),
		nats.ErrorHandler(func(conn *nats.Conn, _ *nats.Subscription, err error) { warn(conn, err) }),
	}
	if u.Scheme == "nats+tls" {
		options = append(options, nats.Secure())
	}
	if file := u.take("creds"); file != "" {
		if _, err := os.Stat(file); err != nil {
			return nil, fmt.Errorf("creds: %w", err)
		}
		options = append(options, nats.UserCredentials(file))
	}
	var servers []string
	for _, host := range u.hosts {
		server := url.URL{Scheme: "nats", User: u.User, Host: host}
		servers = append(servers, strings.ReplaceAll(server.String(), ",", "%2C")) // a password can contain the separator
	}
	conn, err := nats.Connect(strings.Join(servers, ","), options...)
	if err != nil {
		return nil, err
	}
	js, err := natsjs.New(conn)
	if err != nil {
		conn.Close()
		return nil, err
	}
	return &publisher{jetstream.NewPublisher(js), conn.Close}, nil
}

func newRabbitMQ(u brokerURL) (*publisher, error) {
	err := u.allow("exchange", "heartbeat", "connection_timeout", "auth_mechanism", "cacertfile", "certfile", "keyfile", "server_name_indication")
	if err != nil {
		return nil, err
	}
	exchange := u.take("exchange")
	if _, err := amqp.ParseURI(u.String()); err != nil {
		return nil, appdb.ErrInvalid
	}
	p := rabbitmq.NewPublisher(rabbitmq.URL(u.String()), exchange)
	return &publisher{p, p.Close}, nil
}

func newSQS(ctx context.Context, u brokerURL) (*publisher, error) {
	if err := u.allow("region"); err != nil {
		return nil, err
	}
	account := strings.Trim(u.Path, "/")
	if account == "" || strings.Contains(account, "/") || u.User != nil {
		return nil, errors.New("an SQS URL has the form sqs://HOST/ACCOUNT; each event's topic names its queue")
	}
	cfg, err := awsconfig.LoadDefaultConfig(ctx, awsconfig.WithRegion(u.take("region")))
	if err != nil {
		return nil, err
	}
	if cfg.Region == "" {
		return nil, errors.New("set the region parameter or AWS_REGION")
	}
	cfg.BaseEndpoint = new(map[string]string{"sqs": "https://", "sqs+http": "http://"}[u.Scheme] + u.Host)
	return &publisher{sqs.NewPublisher(awssqs.NewFromConfig(cfg), *cfg.BaseEndpoint+"/"+account+"/"), func() {}}, nil
}
