package jetstream

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

func (b *broker) Connect(ctx context.Context, sub consumer.Subscription) (consumer.Session, error) {
	if err := b.ping(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	s := &session{broker: b, name: b.subjects.From(sub), lastError: b.js.Conn().LastError(), idleSince: time.Now()}
	err := b.permitted(ctx, func(ctx context.Context) (err error) {
		s.pull, err = b.js.Consumer(ctx, b.cfg.Stream, b.cfg.Consumer)
		switch {
		case err != nil:
		case sub.DeadLetters:
			err = s.openDeadLetters(ctx, s.pull.CachedInfo().Config.AckWait)
		case sub.Parked:
			s.pull, err = b.parkingConsumer(ctx, s.pull.CachedInfo().Config.AckWait)
		}
		return err
	})
	if errors.Is(err, nats.ErrPermissionViolation) {
		return nil, b.access.Denied(s.name, err)
	} else if err != nil {
		return nil, fatalIfClosed(err)
	}
	s.limits, s.guard = s.pull.CachedInfo().Config, newAckGuard(b.js, s.pull.CachedInfo())
	s.takeBack = s.newTakeBack(sub)
	return s, nil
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
	pull      natsjs.Consumer
	guard     *ackGuard
	limits    natsjs.ConsumerConfig
	idleSince time.Time // when a message last arrived or session.checkIdle last queried the server
	name      string    // what the session reads: the source, the parking subject or the dead-letter subject
	lastError error     // the connection's last error at the time of Connect
	replay    *replay   // nil unless the session reads dead letters
	takeBack  *takeBack // nil once no message of an earlier worker can be overtaken
}

// Fetch does not cancel its pull request when ctx is done, because messages sent to an abandoned
// request would stay unacknowledged for AckWait.
func (s *session) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	if s.replay != nil {
		return s.fetchDeadLetters(ctx, limit, deliver)
	}
	if s.takeBack != nil {
		return s.fetchInOrder(ctx, limit, deliver)
	}
	err := s.receive(limit, func(m natsjs.Msg) {
		s.idleSince = time.Now()
		deliver(s.delivery(m))
	})
	if err != nil {
		return err
	}
	return s.checkIdle(ctx)
}

func (s *session) receive(limit int, each func(natsjs.Msg)) error {
	if s.guard.isReplaced() {
		return errConsumerReplaced
	}
	batch, err := s.pull.Fetch(min(limit, cmp.Or(s.limits.MaxRequestBatch, limit)), natsjs.FetchMaxWait(min(pullWait, cmp.Or(s.limits.MaxRequestExpires, pullWait))))
	if err != nil {
		return fatalIfClosed(err)
	}
	for m := range batch.Messages() {
		each(m)
	}
	if err := s.violationSince(s.lastError); err != nil { // NATS denied permission for a pull, acknowledgement or publish
		return s.access.Denied(s.name, err)
	}
	s.access.Granted(s.name)
	s.guard.observe(batch.Error())
	return batch.Error()
}

func (s *session) delivery(m natsjs.Msg) consumer.Delivery {
	headers := restoreHeaders(m.Headers())
	r := &receipt{broker: s.broker, guard: s.guard, logEntry: logEntry{Msg: m}}
	d := consumer.Delivery{
		Message: consumer.Message{Topic: m.Subject(), ID: headers[natsjs.MsgIDHeader], Headers: headers, Body: m.Data(), Raw: m},
		Receipt: r, AckTimeout: s.limits.AckWait, Limit: max(s.limits.MaxDeliver, 0),
	}
	if s.name == s.subjects.Source { // a deleted message must not block its key, but a parked one is the only copy of its event
		d.Revoked = s.guard.replaced
	}
	if meta, err := m.Metadata(); err == nil {
		d.Count = int(meta.NumDelivered) //nolint:gosec // far below 2^31
		d.Position = meta.Stream + "/" + strconv.FormatUint(meta.Sequence.Stream, 10)
		r.logEntry.metadata, d.Entry = meta, &r.logEntry
		if s.name == s.subjects.Source {
			r.sequence = meta.Sequence.Stream
			s.unacked.add(r.sequence)
		}
	}
	return d
}

// restoreHeaders restores the names of Nats-* headers, which receipt.Forward changes when it parks
// or dead-letters a message. It skips a header whose original name is already in use.
func restoreHeaders(received nats.Header) map[string]string {
	headers := make(map[string]string, len(received))
	for name, values := range received {
		restored := name
		for _, prefix := range []string{savedPrefix, shortPrefix} {
			if rest, ok := strings.CutPrefix(name, prefix); ok && received[natsPrefix+rest] == nil {
				restored = natsPrefix + rest
			}
		}
		if len(values) > 0 {
			headers[restored] = values[0]
		}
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
	broker   *broker
	guard    *ackGuard
	logEntry logEntry
	sequence uint64 // in broker.unacked, or 0
}

func (r *receipt) KeepAlive(ctx context.Context) error {
	err := r.logEntry.InProgress()
	ctx, cancel := context.WithTimeout(ctx, guardInterval) // the next keep-alive must not be late
	defer cancel()
	_ = r.guard.allow(ctx) // only to notice a deletion
	return err
}

// Ack does not wait for the server: a lost acknowledgement only causes a duplicate.
func (r *receipt) Ack(ctx context.Context, _ *warifu.Stored) error {
	r.broker.unacked.remove(r.sequence)
	if err := r.guard.allow(ctx); err != nil {
		return err
	}
	return r.logEntry.Ack()
}

func (r *receipt) Release(context.Context) error {
	r.broker.unacked.remove(r.sequence)
	return r.logEntry.Nak()
}

func (r *receipt) Forward(ctx context.Context, to consumer.Destination, extra map[string]string) error {
	copied := &nats.Msg{Subject: r.broker.subjects.To(to), Header: nats.Header{}, Data: r.logEntry.Data()}
	prefix := savedPrefix
	if len(extra) == 0 {
		prefix = shortPrefix
	}
	for name, values := range adapter.OriginalHeaders(r.logEntry.Headers()) {
		if rest, ok := strings.CutPrefix(name, natsPrefix); ok {
			name = prefix + rest
		}
		copied.Header[name] = values
	}
	for name, value := range extra {
		copied.Header.Set(name, value)
	}
	_, err := r.broker.js.PublishMsg(ctx, copied)
	if errors.Is(err, nats.ErrMaxPayload) || hasCode(err, errCodeMessageTooLarge, errCodeHeadersTooLarge) {
		return adapter.TooLarge(err)
	}
	return err
}

func hasCode(err error, codes ...natsjs.ErrorCode) bool {
	api, ok := errors.AsType[*natsjs.APIError](err)
	return ok && slices.Contains(codes, api.ErrorCode)
}
