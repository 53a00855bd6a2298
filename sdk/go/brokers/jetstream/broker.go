// Package jetstream connects package consumer and the outbox to NATS JetStream.
// Message.Raw is a jetstream.Msg of nats.go.
package jetstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// Config names a durable pull consumer and the subjects for dead-lettered and parked messages.
type Config struct {
	Stream, Consumer string
	// DeadLetter and Parking default to "warifu.dead.STREAM.CONSUMER" and
	// "warifu.parked.STREAM.CONSUMER". A stream other than Stream must store them. The
	// adapter creates its own durable consumer for Parking.
	DeadLetter, Parking string
}

// New returns the adapter for a consumer. Connect with nats.MaxReconnects(-1), because
// Run stops once the client has closed its connection.
func New(js natsjs.JetStream, cfg Config) consumer.Broker {
	suffix := cfg.Stream + "." + cfg.Consumer
	return &broker{js, cfg, adapter.Names{
		Source: cfg.Stream, DeadLetter: cmp.Or(cfg.DeadLetter, "warifu.dead."+suffix), Parking: cmp.Or(cfg.Parking, "warifu.parked."+suffix),
	}}
}

const (
	// pullWait is short, so that a pause or a shutdown leaves no pull request open for long.
	pullWait       = time.Second
	connectTimeout = 10 * time.Second
	// savedPrefix renames Nats-* headers on a copy. The server would otherwise act on
	// them: it would drop a copy with a known Nats-Msg-Id, for example.
	savedPrefix = "Warifu-Saved-"
)

type broker struct {
	js       natsjs.JetStream
	cfg      Config
	subjects adapter.Names
}

func (b *broker) Inspect(ctx context.Context) (s consumer.Settings, err error) {
	if b.js == nil || b.cfg.Stream == "" || b.cfg.Consumer == "" {
		return s, consumer.ConfigError("jetstream: the client, Stream and Consumer are required")
	}
	stream, err := b.js.Stream(ctx, b.cfg.Stream)
	var source natsjs.Consumer
	if err == nil {
		source, err = stream.Consumer(ctx, b.cfg.Consumer)
	}
	if errors.Is(err, natsjs.ErrStreamNotFound) || errors.Is(err, natsjs.ErrConsumerNotFound) || errors.Is(err, natsjs.ErrNotPullConsumer) {
		return s, consumer.ConfigError("%w; create it: nats consumer add %s %s --pull --ack explicit --defaults", err, b.cfg.Stream, b.cfg.Consumer)
	} else if err != nil {
		return s, fatalIfClosed(err)
	}
	s, err = settings(&stream.CachedInfo().Config, &source.CachedInfo().Config)
	errs := []error{err, b.subjects.Check()}
	for _, subject := range []string{b.subjects.DeadLetter, b.subjects.Parking} {
		name, err := b.js.StreamNameBySubject(ctx, subject)
		if errors.Is(err, natsjs.ErrStreamNotFound) || name == b.cfg.Stream {
			err = consumer.ConfigError("no separate stream stores %q; create one: nats stream add WARIFU --subjects %s,%s --retention work --defaults",
				subject, b.subjects.DeadLetter, b.subjects.Parking)
		}
		errs = append(errs, err)
	}
	return s, errors.Join(errs...)
}

func settings(stream *natsjs.StreamConfig, c *natsjs.ConsumerConfig) (s consumer.Settings, err error) {
	if c.AckPolicy != natsjs.AckExplicitPolicy {
		return s, consumer.ConfigError("the consumer's AckPolicy is %s; recreate it with explicit acknowledgements", c.AckPolicy)
	}
	if len(c.BackOff) > 0 {
		return s, consumer.ConfigError("the consumer's BackOff replaces AckWait, which the keep-alive depends on; remove it and set RetryDelay")
	}
	if c.MaxDeliver > 0 {
		s.Warnings = append(s.Warnings, consumer.Warning{Code: consumer.WarnDeliveryLimit, Message: fmt.Sprintf(
			"JetStream abandons a message without a dead letter after %d deliveries, and each worker restart can use one; set MaxDeliver to -1", c.MaxDeliver)})
	}
	if stream.MaxAge == 0 {
		s.Warnings = append(s.Warnings, consumer.Warning{Code: consumer.WarnUnboundedWindow, Message: fmt.Sprintf(
			"stream %s can redeliver a message after any retention has ended; set its MaxAge", stream.Name)})
		return s, nil
	}
	s.Window, s.WindowBasis = stream.MaxAge+c.AckWait, "MaxAge + AckWait"
	return s, nil
}

func fatalIfClosed(err error) error {
	if errors.Is(err, nats.ErrConnectionClosed) {
		return consumer.ConfigError("%w; connect with nats.MaxReconnects(-1), and close only after Run returns", err)
	}
	return err
}

func (b *broker) Connect(ctx context.Context, sub consumer.Subscription) (consumer.Session, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	pull, err := b.js.Consumer(ctx, b.cfg.Stream, b.cfg.Consumer)
	if err == nil && sub.Parked {
		pull, err = b.parkingConsumer(ctx, pull.CachedInfo().Config.AckWait)
	}
	if err != nil {
		return nil, fatalIfClosed(err)
	}
	return &session{b, pull, pull.CachedInfo().Config}, nil
}

func (b *broker) parkingConsumer(ctx context.Context, ackWait time.Duration) (natsjs.Consumer, error) {
	stream, err := b.js.StreamNameBySubject(ctx, b.subjects.Parking)
	if err != nil {
		return nil, err
	}
	return b.js.CreateOrUpdateConsumer(ctx, stream, natsjs.ConsumerConfig{
		Durable: b.cfg.Stream + "-" + b.cfg.Consumer + "-parked", FilterSubject: b.subjects.Parking, AckPolicy: natsjs.AckExplicitPolicy, AckWait: ackWait,
	})
}

type session struct {
	*broker
	pull   natsjs.Consumer
	limits natsjs.ConsumerConfig
}

// Fetch lets the pull request end by itself. Messages sent to an abandoned one would
// stay unacknowledged for AckWait.
func (s *session) Fetch(_ context.Context, limit int, deliver func(consumer.Delivery)) error {
	batch, err := s.pull.Fetch(min(limit, cmp.Or(s.limits.MaxRequestBatch, limit)), natsjs.FetchMaxWait(min(pullWait, cmp.Or(s.limits.MaxRequestExpires, pullWait))))
	if err != nil {
		return fatalIfClosed(err)
	}
	for m := range batch.Messages() {
		headers := restoreHeaders(m.Headers())
		deliver(consumer.Delivery{
			Message: consumer.Message{Topic: m.Subject(), ID: headers[natsjs.MsgIDHeader], Headers: headers, Body: m.Data(), Raw: m},
			Receipt: receipt{s.broker, m}, AckTimeout: s.limits.AckWait,
		})
	}
	return batch.Error()
}

// restoreHeaders undoes the renaming of Nats-* headers. It never hides another header.
func restoreHeaders(received nats.Header) map[string]string {
	headers := make(map[string]string, len(received))
	for name := range received {
		restored := strings.TrimPrefix(name, savedPrefix)
		if !strings.HasPrefix(restored, "Nats-") || received[restored] != nil {
			restored = name
		}
		headers[restored] = received.Get(name)
	}
	return headers
}

// Close flushes the acknowledgements.
func (s *session) Close(ctx context.Context) error {
	if conn := s.js.Conn(); conn.IsConnected() {
		return conn.FlushWithContext(ctx)
	}
	return nil
}

type receipt struct {
	broker *broker
	msg    natsjs.Msg
}

func (r receipt) KeepAlive(context.Context) error { return r.msg.InProgress() }

// Ack does not wait for the server: a lost acknowledgement only causes a duplicate.
func (r receipt) Ack(context.Context, *warifu.Stored) error { return r.msg.Ack() }

func (r receipt) Release(context.Context) error { return r.msg.Nak() }

func (r receipt) Forward(ctx context.Context, to consumer.Destination, extra map[string]string) error {
	copied := &nats.Msg{Subject: r.broker.subjects.To(to), Header: nats.Header{}, Data: r.msg.Data()}
	for name, values := range r.msg.Headers() {
		if strings.HasPrefix(name, "Nats-") {
			name = savedPrefix + name
		}
		copied.Header[name] = values
	}
	for name, value := range extra {
		copied.Header.Set(name, value)
	}
	_, err := r.broker.js.PublishMsg(ctx, copied)
	return err
}
