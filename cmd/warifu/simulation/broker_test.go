package simulation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// This file simulates a message broker, and implements the consumer loop's adapter for it.

const (
	ackTimeout      = 30 * time.Second
	messageBytesMax = 4096
)

var errBroker = errors.New("the broker did not respond")

type queue string

const (
	source  queue = "source"
	parking queue = "parking" // has the messages that a worker set aside to retry later
	// replayable has the dead letters that a wrong ID source caused. Other dead letters are final.
	replayable queue = "dead letters"
)

// broker is one service's queues. It redelivers after a visibility
// timeout, and gives the messages of a key to one process at a time, in order.
type broker struct {
	random
	sim   *simulation
	lossy condition
	// copyTrap makes a worker stop or crash while it copies a message.
	copyTrap condition

	mu       sync.Mutex
	messages []*message
	sequence int
	changed  chan struct{}
}

type message struct {
	consumer.Message
	event      *event
	queue      queue
	sequence   int // the broker assigns it to every message, including a copy
	deliveries int
	latest     *delivery
	holder     *process
	visibleAt  time.Time
	copied     bool // the broker has stored a copy of it
}

// metadata is a delivered message's Raw.
type metadata struct {
	sequence int
	delivery *delivery
}

func (b *broker) publish(e *event) {
	b.mu.Lock()
	defer b.mu.Unlock()
	id, body := e.name, e.name
	if e.service.brokerIDs {
		id = strconv.Itoa(b.sequence + 1)
	}
	if e.large {
		body = fmt.Sprintf("%*s", messageBytesMax-64, body)
	}
	headers := map[string]string{"time": b.sim.ledger.sent(e, id).Format(time.RFC3339Nano)}
	b.add(&message{event: e, queue: source, Message: consumer.Message{Topic: e.service.name, ID: e.name, Key: e.key, Body: []byte(body), Headers: headers}})
}

func (b *broker) add(m *message) {
	b.sequence++
	m.sequence = b.sequence
	b.messages = append(b.messages, m)
	b.notify()
}

func (b *broker) remove(m *message) {
	if i := slices.Index(b.messages, m); i >= 0 {
		b.messages = slices.Delete(b.messages, i, i+1)
		b.sim.ledger.settled(m.event)
		b.notify()
	}
}

func (b *broker) notify() {
	close(b.changed)
	b.changed = make(chan struct{})
}

// adapter implements consumer.Broker for one process.
type adapter struct {
	*broker
	worker *process
}

func (a adapter) Inspect(context.Context) (consumer.Settings, error) {
	return consumer.Settings{Topic: a.worker.service.name, Replay: true}, nil
}

func (a adapter) Connect(ctx context.Context, s consumer.Subscription) (consumer.Session, error) {
	switch {
	case s.DeadLetters:
		return session{a, replayable}, nil
	case s.Parked:
		return session{a, parking}, nil
	}
	context.AfterFunc(ctx, func() { a.sim.ledger.drain(a.worker) }) // a configuration error also starts a drain
	return session{a, source}, nil
}

func (b *broker) hasReplayable() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.messages, func(m *message) bool { return m.queue == replayable })
}

// call applies one operation, unless its request is lost. Its response can be lost too.
func (a adapter) call(apply func()) error {
	time.Sleep(a.between(time.Millisecond, 20*time.Millisecond))
	lost := a.lossy.active() && a.chance(0.7)
	if !a.worker.awake() || lost && a.chance(0.7) {
		return errBroker
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if apply(); lost {
		return errBroker
	}
	return nil
}

type session struct {
	adapter
	queue queue
}

func (session) Close(context.Context) error { return nil }

func (s session) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	time.Sleep(s.upTo(time.Millisecond)) // the seed decides which worker is first
	if !s.worker.awake() {
		return errBroker
	}
	deliveries, wait, changed := s.take(limit)
	for _, d := range deliveries {
		deliver(d)
	}
	if len(deliveries) == 0 {
		if s.queue == replayable {
			return io.EOF
		}
		select {
		case <-changed:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return nil
}

// take delivers up to limit visible messages. It also returns when the next hidden one becomes visible.
func (s session) take(limit int) (deliveries []consumer.Delivery, wait time.Duration, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wait, heldElsewhere := time.Hour, map[string]bool{}
	for _, m := range slices.Clone(s.messages) {
		switch hidden := time.Until(m.visibleAt); {
		case m.queue != s.queue, len(deliveries) == limit, heldElsewhere[m.Key]:
		case hidden > 0:
			wait, heldElsewhere[m.Key] = min(wait, hidden), m.Key != "" && m.holder != s.worker
		case m.deliveries == m.event.service.deliveryLimit:
			s.sim.ledger.discarded(m)
			s.remove(m)
		default:
			m.deliveries++
			m.holder, m.visibleAt = s.worker, time.Now().Add(ackTimeout)
			m.latest = s.sim.ledger.delivered(m)
			d := consumer.Delivery{Message: m.Message, Receipt: receipt{s.adapter, m, m.latest}, AckTimeout: ackTimeout}
			d.Message.Raw = metadata{m.sequence, m.latest}
			d.Count, d.Limit = m.deliveries, m.event.service.deliveryLimit
			if d.Message.Headers = maps.Clone(m.Headers); m.queue == source {
				d.OrderKey = m.Key
			}
			deliveries = append(deliveries, d)
		}
	}
	return deliveries, wait, s.changed
}

type receipt struct {
	adapter
	m        *message
	delivery *delivery
}

func (r receipt) KeepAlive(context.Context) error { return r.hide(ackTimeout) }
func (r receipt) Release(context.Context) error   { return r.hide(0) }

// hide makes the message invisible for d, unless it has been delivered again since.
func (r receipt) hide(d time.Duration) error {
	return r.call(func() {
		if r.delivery == r.m.latest {
			r.m.visibleAt = time.Now().Add(d)
		}
		if d == 0 {
			r.notify()
		}
	})
}

func (r receipt) Ack(_ context.Context, result *warifu.Stored) error {
	if result != nil {
		r.sim.checkResult(r.m.event, result.Body)
	}
	return r.call(func() {
		if result == nil && r.m.queue == source && !r.m.copied { // a later copy can replace a parked one
			r.sim.ledger.dropped(r.m)
		}
		r.remove(r.m)
	})
}

// Forward copies the message to the parking queue or to the dead letters.
func (r receipt) Forward(_ context.Context, to consumer.Destination, headers map[string]string) error {
	if r.worker.exited() {
		return errBroker
	}
	l := r.sim.ledger
	l.handOver(r.m.event, headers, r.worker.id+" tries to park an outcome", func(o *handover) { o.tried = l.now() })
	err := r.forward(to, headers)
	if err != nil {
		l.copyFailed(r.delivery)
	}
	if errors.Is(err, consumer.ErrTooLarge) {
		l.handOver(r.m.event, headers, "that copy is too large", func(o *handover) { o.tooLarge = true })
	}
	return err
}

func (r receipt) forward(to consumer.Destination, headers map[string]string) error {
	copied := &message{Message: r.m.Message, event: r.m.event, queue: parking}
	copied.Headers = maps.Clone(copied.Headers)
	maps.DeleteFunc(copied.Headers, func(name, _ string) bool { return consumer.IsCopyHeader(name) })
	maps.Copy(copied.Headers, headers)
	size := len(copied.Body)
	for name, value := range copied.Headers {
		size += len(name) + len(value)
	}
	if size > messageBytesMax {
		return consumer.ErrTooLarge
	}
	reason := consumer.Reason(headers[consumer.HeaderReason])
	return r.trapCopy(r.m.event, func() {
		r.m.copied = true
		switch {
		case to == consumer.Parking:
		case r.worker.wrongID && (reason == consumer.ReasonNoID || reason == ""):
			copied.queue = replayable
		case r.m.queue == replayable && reason == consumer.ReasonNoID: // put back unhandled, so a later replay must finish it
			copied.queue = replayable
		default:
			r.sim.ledger.deadLettered(copied.event, r.m.queue == replayable, reason, headers[consumer.HeaderError])
			return
		}
		if reason == consumer.ReasonInDoubt {
			r.sim.ledger.parkedInDoubt(copied.event, r.worker.hasLookup())
		}
		r.sim.ledger.copied(copied.event, copied.queue, reason)
		r.sim.ledger.handOver(copied.event, headers, "the copy carries an outcome", func(o *handover) { o.parked = min(o.parked, r.sim.ledger.now()) })
		r.add(copied)
	})
}
