// Package redisstream connects package consumer and the outbox to Redis Streams, in
// Redis 7 or later. Message.Headers holds an entry's fields, and Message.Raw is a
// redis.XMessage.
package redisstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/brokers/internal/coalesce"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// Config names a stream and an existing consumer group.
type Config struct {
	Stream, Group string
	// Consumer is this worker's name in the group. Workers may share it. Default: the
	// host name.
	Consumer string
	// DeadLetter and Parking are streams that the adapter creates. They default to
	// "STREAM:GROUP:dead" and "STREAM:GROUP:parked".
	DeadLetter, Parking string
	// BodyField is the field that becomes Message.Body. Default: "body". For an entry
	// without it, the body is a JSON object of the other fields.
	BodyField string
	// ClaimAfter is how long an unacknowledged entry must be idle before another worker takes it
	// over. Minimum: 1 s. Default: 30 s.
	ClaimAfter time.Duration
}

// ReasonTrimmed marks the dead letter for an entry that was deleted from the stream
// while it was pending. Only its entry ID is left, in the field "entry".
const ReasonTrimmed consumer.Reason = "TRIMMED"

const (
	defaultBodyField = "body"
	readWait         = time.Second
	scanStart        = "0-0"
	// A command takes many entries, so that a large window does not exhaust the client's connection pool.
	entriesMax, commandsMax = 500, 4
)

// New returns the adapter for a consumer group.
func New(client redis.UniversalClient, cfg Config) consumer.Broker {
	host, _ := os.Hostname() // on failure, use the fallback below
	cfg.Consumer = cmp.Or(cfg.Consumer, host, "warifu")
	cfg.BodyField = cmp.Or(cfg.BodyField, defaultBodyField)
	cfg.ClaimAfter = cmp.Or(cfg.ClaimAfter, 30*time.Second)
	prefix := cfg.Stream + ":" + cfg.Group
	return &broker{client: client, cfg: cfg, streams: adapter.Names{
		Source: cfg.Stream, DeadLetter: cmp.Or(cfg.DeadLetter, prefix+":dead"), Parking: cmp.Or(cfg.Parking, prefix+":parked"),
	}}
}

type broker struct {
	client  redis.UniversalClient
	cfg     Config
	streams adapter.Names
	access  adapter.Access
	held    sync.Map // the IDs of the source's entries that this worker holds
}

// Inspect estimates the redelivery window from the oldest pending entry, because Redis has no
// setting that expires pending entries.
func (b *broker) Inspect(ctx context.Context) (s consumer.Settings, err error) {
	if b.client == nil || b.cfg.Stream == "" || b.cfg.Group == "" || b.cfg.ClaimAfter < time.Second {
		return s, consumer.ConfigError("redisstream: the client, Stream and Group are required, and ClaimAfter must be at least 1s")
	}
	pending, err := b.client.XPending(ctx, b.cfg.Stream, b.cfg.Group).Result()
	if redis.HasErrorPrefix(err, "NOGROUP") || redis.HasErrorPrefix(err, "WRONGTYPE") {
		return s, consumer.ConfigError("%w; create the group: XGROUP CREATE %s %s 0 MKSTREAM", err, b.cfg.Stream, b.cfg.Group)
	} else if err != nil {
		return s, cmp.Or(denial("XPENDING", b.cfg.Stream, err), err)
	}
	s.Topic, s.Replay, s.Order, s.Source = b.cfg.Stream, true, consumer.OrderPerWorker, b.cfg.Stream+"/"+b.cfg.Group
	s.Window, s.WindowBasis = b.cfg.ClaimAfter, "the age of the oldest pending entry + ClaimAfter"
	added, _, _ := strings.Cut(pending.Lower, "-")
	if ms, err := strconv.ParseInt(added, 10, 64); err == nil {
		s.Window += max(time.Since(time.UnixMilli(ms)).Round(time.Second), 0)
	}
	errs := []error{b.streams.Check(), b.probeRead(ctx, b.streams.Source), b.probeRead(ctx, b.streams.Parking)}
	for _, key := range []string{b.streams.DeadLetter, b.streams.Parking} {
		kind, err := b.client.Type(ctx, key).Result()
		if err == nil && kind != "none" && kind != "stream" {
			err = consumer.ConfigError("key %q is a %s, not a stream; set DeadLetter or Parking to another key", key, kind)
		}
		errs = append(errs, cmp.Or(denial("TYPE", key, err), err), b.probe(ctx, "XADD", key, noEntry, "", ""))
	}
	return s, errors.Join(errs...)
}

func (b *broker) Connect(ctx context.Context, sub consumer.Subscription) (consumer.Session, error) {
	s := &session{broker: b, sub: sub, stream: b.streams.From(sub), group: b.cfg.Group, cursor: scanStart}
	s.keepAlives, s.releases, s.acks = coalesced(s.keepAlive), coalesced(s.release), coalesced(s.ack)
	if sub.DeadLetters {
		s.group += ".dead"
	}
	if s.stream != b.streams.Source {
		if err := b.client.XGroupCreateMkStream(ctx, s.stream, s.group, "0").Err(); err != nil && !redis.HasErrorPrefix(err, "BUSYGROUP") {
			if redis.HasErrorPrefix(err, "NOPERM") {
				err = b.access.Denied(s.stream, fmt.Errorf("the user needs the permission to run XGROUP CREATE on key %q: %w", s.stream, err))
			}
			return nil, err
		}
		b.access.Granted(s.stream)
	}
	if sub.DeadLetters {
		return s.startReplay(ctx)
	}
	if sub.Parked {
		return s, nil
	}
	if err := s.beginTakeBack(ctx); err != nil {
		return nil, fatalIfClosed(err)
	}
	if s.takeBack != nil && !sub.Ordered {
		s.takeBack.last = "" // messages without an order key need not wait
	}
	return s, nil
}

type session struct {
	*broker
	stream, group string
	cursor        string // where the next XAUTOCLAIM starts
	nextScan      time.Time
	sub           consumer.Subscription
	takeBack      *takeBack // nil once no entry of an earlier worker can be overtaken
	// earlier has the delivery counts of the entries that this fetch claims, because XAUTOCLAIM does not return them.
	earlier map[string]int

	keepAlives, releases, acks *coalesce.Queue[string]
}

func coalesced(command func(ctx context.Context, ids []string) error) *coalesce.Queue[string] {
	return &coalesce.Queue[string]{ItemsMax: entriesMax, RequestsMax: commandsMax, Send: coalesce.Shared(command)}
}

func (s *session) Close(context.Context) error { return nil }

func (s *session) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	read, count := s.readNew, 2
	s.earlier = nil
	unorderedOnly := s.takeBack != nil && s.takeBack.last == ""
	switch {
	case s.takeBack != nil && !unorderedOnly:
		read = s.claimPending
	case !time.Now().Before(s.nextScan):
		read = s.reclaim
	default:
		count = 1
	}
	entries, err := read(ctx, int64(limit))
	for _, entry := range entries {
		d := consumer.Delivery{Message: s.message(entry), Receipt: receipt{s, entry}, AckTimeout: s.cfg.ClaimAfter, Position: entry.ID}
		d.Count = max(count, s.earlier[entry.ID]+1)
		if unorderedOnly && adapter.NeedsOrder(s.sub, &d.Message) {
			err = errors.Join(err, s.putBack(ctx, &d))
			continue
		}
		if s.stream == s.streams.Source {
			s.held.Store(entry.ID, struct{}{})
		}
		deliver(d)
	}
	return fatalIfClosed(err)
}

func fatalIfClosed(err error) error {
	if errors.Is(err, redis.ErrClosed) {
		return consumer.ConfigError("%w; close it only after Run returns", err)
	}
	return err
}

func (s *session) readNew(ctx context.Context, limit int64) ([]redis.XMessage, error) {
	streams, err := s.client.XReadGroup(ctx, &redis.XReadGroupArgs{
		Group: s.group, Consumer: s.cfg.Consumer, Streams: []string{s.stream, ">"}, Count: limit, Block: readWait,
	}).Result()
	if errors.Is(err, redis.Nil) {
		return nil, nil
	} else if err != nil || len(streams) == 0 {
		return nil, err
	}
	return streams[0].Messages, nil
}

// reclaim takes over the entries of dead workers.
func (s *session) reclaim(ctx context.Context, limit int64) ([]redis.XMessage, error) {
	// XAUTOCLAIM reports a trimmed entry even while a live worker handles it, so start at an idle one.
	idle, err := s.client.XPendingExt(ctx, &redis.XPendingExtArgs{Stream: s.stream, Group: s.group, Idle: s.cfg.ClaimAfter, Start: s.cursor, End: "+", Count: limit}).Result()
	if err != nil {
		return nil, err
	}
	if len(idle) == 0 {
		s.cursor, s.nextScan = scanStart, time.Now().Add(s.cfg.ClaimAfter/2)
		return nil, nil
	}
	entries, cursor, err := s.claim(ctx, idle, s.cfg.ClaimAfter)
	if s.cursor = cmp.Or(cursor, s.cursor); cursor == scanStart {
		s.nextScan = time.Now().Add(s.cfg.ClaimAfter / 2)
	}
	return entries, err
}

// claim takes over pending entries, and reports those that were trimmed.
func (s *session) claim(ctx context.Context, pending []redis.XPendingExt, idleMin time.Duration) (_ []redis.XMessage, cursor string, _ error) {
	s.earlier = make(map[string]int, len(pending))
	for _, p := range pending {
		s.earlier[p.ID] = int(p.RetryCount)
	}
	entries, cursor, trimmed, err := s.client.XAutoClaimWithDeleted(ctx, &redis.XAutoClaimArgs{
		Stream: s.stream, Group: s.group, Consumer: s.cfg.Consumer, MinIdle: idleMin, Start: pending[0].ID, Count: int64(len(pending)),
	}).Result()
	if err != nil || s.stream == s.streams.DeadLetter { // an operator may delete dead letters
		return entries, cursor, err
	}
	for _, id := range trimmed {
		values := []string{"entry", id, consumer.HeaderTopic, s.stream, consumer.HeaderReason, string(ReasonTrimmed)}
		if err := s.client.XAdd(ctx, &redis.XAddArgs{Stream: s.streams.DeadLetter, Values: values}).Err(); err != nil {
			return entries, cursor, fmt.Errorf("report the trimmed entries %v: %w", trimmed, err)
		}
	}
	return entries, cursor, nil
}

func (s *session) message(entry redis.XMessage) consumer.Message {
	m := consumer.Message{Topic: s.stream, Headers: adapter.TextHeaders(entry.Values), Raw: entry}
	if body, ok := m.Headers[s.cfg.BodyField]; ok {
		m.Body = []byte(body)
		delete(m.Headers, s.cfg.BodyField)
		return m
	}
	// Build the body from the fields, except metadata that can differ between deliveries.
	fields := make(map[string]any, len(m.Headers))
	for name, value := range m.Headers {
		if !strings.HasPrefix(name, "warifu-") && name != "traceparent" && name != "tracestate" {
			fields[name] = value
		}
	}
	m.Body = adapter.JSONBody(fields, true)
	return m
}

type receipt struct {
	*session
	entry redis.XMessage
}

func (r receipt) KeepAlive(ctx context.Context) error { return r.keepAlives.Do(ctx, r.entry.ID) }

func (r receipt) Release(ctx context.Context) error {
	defer r.forget()
	return r.releases.Do(ctx, r.entry.ID)
}

func (r receipt) Ack(ctx context.Context, _ *warifu.Stored) error {
	defer r.forget()
	return r.acks.Do(ctx, r.entry.ID)
}

func (r receipt) forget() {
	if r.stream == r.streams.Source {
		r.held.Delete(r.entry.ID)
	}
}

// keepAlive resets the idle time. JUSTID leaves the delivery count unchanged.
func (s *session) keepAlive(ctx context.Context, ids []string) error {
	return s.client.XClaimJustID(ctx, &redis.XClaimArgs{Stream: s.stream, Group: s.group, Consumer: s.cfg.Consumer, Messages: ids}).Err()
}

// release makes the entries look idle, so that the next XAUTOCLAIM redelivers them.
func (s *session) release(ctx context.Context, ids []string) error {
	args := []any{"xclaim", s.stream, s.group, s.cfg.Consumer, 0}
	for _, id := range ids {
		args = append(args, id)
	}
	cmd := redis.NewCmd(ctx, append(args, "idle", s.cfg.ClaimAfter.Milliseconds(), "justid")...)
	cmd.SetFirstKeyPos(1)
	return s.client.Process(ctx, cmd)
}

func (s *session) ack(ctx context.Context, ids []string) error {
	if s.stream == s.streams.Source {
		return s.client.XAck(ctx, s.stream, s.group, ids...).Err()
	}
	// Delete a parked or dead-lettered entry as well. No other group needs it, and its stream would
	// otherwise grow each time that the message is parked or dead-lettered again.
	_, err := s.client.TxPipelined(ctx, func(tx redis.Pipeliner) error {
		tx.XAck(ctx, s.stream, s.group, ids...)
		tx.XDel(ctx, s.stream, ids...)
		return nil
	})
	return err
}

func (r receipt) Forward(ctx context.Context, to consumer.Destination, extra map[string]string) error {
	fields := adapter.OriginalHeaders(adapter.TextHeaders(r.entry.Values))
	maps.Copy(fields, extra)
	err := r.client.XAdd(ctx, &redis.XAddArgs{Stream: r.streams.To(to), Values: pairs(fields)}).Err()
	if redis.HasErrorPrefix(err, "Elements are too large") {
		return adapter.TooLarge(err)
	}
	return err
}

// pairs flattens fields into alternating names and values. It sorts by name, because Redis stores
// entries with the same field order compactly.
func pairs(fields map[string]string) []string {
	values := make([]string, 0, 2*len(fields))
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		values = append(values, name, fields[name])
	}
	return values
}
