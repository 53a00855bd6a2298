// Package jetstream connects package consumer and the outbox to NATS JetStream.
// Message.Raw is a jetstream.Msg of nats.go.
//
// A parked or dead-lettered copy has its Nats-* headers renamed to Warifu-Saved-Nats-*, so that the
// server does not drop it as a duplicate. Without room for the longer names, they become Wrfu-*.
package jetstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// Config names a durable pull consumer and the subjects for dead-lettered and parked messages.
type Config struct {
	Stream, Consumer string
	// DeadLetter and Parking default to "warifu.dead.STREAM.CONSUMER" and
	// "warifu.parked.STREAM.CONSUMER". These subjects must belong to a stream other than
	// Config.Stream. The adapter creates its own durable consumers for them.
	DeadLetter, Parking string
}

// New returns the adapter for a JetStream consumer. Connect with nats.MaxReconnects(-1). Otherwise
// the NATS client closes its connection during a long outage, which stops the consumer's Run.
func New(js natsjs.JetStream, cfg Config) consumer.Broker {
	suffix := cfg.Stream + "." + cfg.Consumer
	return &broker{js: js, cfg: cfg, subjects: adapter.Names{
		Source: cfg.Stream, DeadLetter: cmp.Or(cfg.DeadLetter, "warifu.dead."+suffix), Parking: cmp.Or(cfg.Parking, "warifu.parked."+suffix),
	}}
}

const (
	// pullWait is short, so that a pause or a shutdown leaves no pull request open for long.
	pullWait       = time.Second
	connectTimeout = 10 * time.Second
	// savedPrefix renames the Nats-* headers of a parked or dead-lettered copy. The server would
	// otherwise act on them, for example by dropping a copy with a known Nats-Msg-Id.
	savedPrefix = "Warifu-Saved-Nats-"
	// shortPrefix replaces savedPrefix for a message at the size limit. It has the same length as
	// natsPrefix, so renaming the headers does not enlarge the message.
	shortPrefix = "Wrfu-"
	natsPrefix  = "Nats-"

	errCodeMessageTooLarge natsjs.ErrorCode = 10054
	errCodeHeadersTooLarge natsjs.ErrorCode = 10097
)

type broker struct {
	js       natsjs.JetStream
	cfg      Config
	subjects adapter.Names
	access   adapter.Access

	unacked       unacked
	limitReported atomic.Pointer[time.Time]
}

func (b *broker) Inspect(ctx context.Context) (s consumer.Settings, err error) {
	if b.js == nil || b.cfg.Stream == "" || b.cfg.Consumer == "" {
		return s, consumer.ConfigError("jetstream: the client, Stream and Consumer are required")
	}
	err = b.permitted(ctx, func(ctx context.Context) (err error) {
		s, err = b.inspect(ctx)
		return err
	})
	if errors.Is(err, nats.ErrPermissionViolation) {
		return s, consumer.ConfigError("%w", err)
	} else if err != nil {
		return s, err
	}
	// Errors are ignored. These settings only produce warnings, and a worker may lack the
	// permission to read them.
	_ = b.permitted(ctx, func(ctx context.Context) error {
		source, err := b.js.Stream(ctx, b.cfg.Stream)
		if err != nil {
			return err
		}
		for _, subject := range []string{b.subjects.DeadLetter, b.subjects.Parking} {
			if copies, err := b.openStream(ctx, subject); err == nil {
				s.Warnings = append(s.Warnings, b.copyWarnings(subject, &source.CachedInfo().Config, &copies.CachedInfo().Config)...)
			}
		}
		return nil
	})
	return s, nil
}

func (b *broker) inspect(ctx context.Context) (s consumer.Settings, err error) {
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
	s.Order, s.Source = consumer.OrderPerWorker, b.cfg.Stream+"/"+b.cfg.Consumer
	errs := []error{err, b.subjects.Check()}
	for _, subject := range []string{b.subjects.DeadLetter, b.subjects.Parking} {
		_, err := b.streamOf(ctx, subject)
		if err == nil {
			b.probe(ctx, subject)
		}
		errs = append(errs, err)
	}
	return s, errors.Join(errs...)
}

// streamOf returns the name of the stream that stores the dead-letter or parking subject.
func (b *broker) streamOf(ctx context.Context, subject string) (string, error) {
	name, err := b.js.StreamNameBySubject(ctx, subject)
	if errors.Is(err, natsjs.ErrStreamNotFound) || name == b.cfg.Stream {
		return "", consumer.ConfigError("no separate stream stores %q; create one: nats stream add WARIFU --subjects %s,%s --retention work --defaults",
			subject, b.subjects.DeadLetter, b.subjects.Parking)
	}
	return name, err
}

func (b *broker) openStream(ctx context.Context, subject string) (natsjs.Stream, error) {
	name, err := b.streamOf(ctx, subject)
	if err != nil {
		return nil, err
	}
	return b.js.Stream(ctx, name)
}

func (b *broker) copyWarnings(subject string, source, copies *natsjs.StreamConfig) (warnings []consumer.Warning) {
	if copies.Replicas < source.Replicas {
		warnings = append(warnings, consumer.Warning{Code: consumer.WarnFewerReplicas, Message: fmt.Sprintf(
			"%s has fewer replicas than the source; run: nats stream edit %s --replicas %d", subject, copies.Name, source.Replicas)})
	}
	if cause := expiry(copies); cause != "" && subject == b.subjects.DeadLetter {
		warnings = append(warnings, consumer.Warning{Code: consumer.WarnDeadLettersExpire, Message: fmt.Sprintf(
			"stream %s deletes dead letters because of its %s; change that setting, or replay them in time", copies.Name, cause)})
	}
	return warnings
}

// expiry names a setting that makes a stream delete unread messages, or returns "".
func expiry(c *natsjs.StreamConfig) string {
	switch {
	case c.MaxAge > 0:
		return "MaxAge"
	case c.Retention == natsjs.InterestPolicy:
		return "interest retention"
	case c.MaxMsgsPerSubject > 0 && !c.DiscardNewPerSubject:
		return "MaxMsgsPerSubject"
	case c.Discard == natsjs.DiscardOld && (c.MaxMsgs > 0 || c.MaxBytes > 0):
		return "MaxMsgs or MaxBytes"
	}
	return ""
}

// onlySubject returns the subject of all of a consumer's messages, or "" if it can vary.
func onlySubject(stream *natsjs.StreamConfig, c *natsjs.ConsumerConfig) string {
	subjects := c.FilterSubjects
	if c.FilterSubject != "" {
		subjects = []string{c.FilterSubject}
	} else if len(subjects) == 0 && len(stream.Sources) == 0 && stream.SubjectTransform == nil {
		subjects = stream.Subjects
	}
	if len(subjects) != 1 || strings.ContainsAny(subjects[0], "*>") {
		return ""
	}
	return subjects[0]
}

func settings(stream *natsjs.StreamConfig, c *natsjs.ConsumerConfig) (s consumer.Settings, err error) {
	if c.AckPolicy != natsjs.AckExplicitPolicy {
		return s, consumer.ConfigError("the consumer's AckPolicy is %s; recreate it with explicit acknowledgements", c.AckPolicy)
	}
	if len(c.BackOff) > 0 {
		return s, consumer.ConfigError("the consumer's BackOff replaces AckWait, which the keep-alive depends on; remove it and set RetryDelay")
	}
	s.Topic, s.Replay = onlySubject(stream, c), true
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
