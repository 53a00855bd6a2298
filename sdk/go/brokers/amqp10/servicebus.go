package amqp10

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// Service Bus delivers a message again when its lock expires, after one minute by default.
// https://learn.microsoft.com/azure/service-bus-messaging/service-bus-amqp-request-response
// describes the request that renews it.

const (
	lockAnnotation     = "x-opt-locked-until"
	sequenceAnnotation = "x-opt-sequence-number"
	enqueuedAnnotation = "x-opt-enqueued-time"
	// The lock's end comes from the broker's clock. These bounds keep the renewals timely and few
	// when the worker's clock differs.
	lockMin, lockMax = 5 * time.Second, time.Minute
)

func isFromServiceBus(m *amqp.Message) bool { return m.Annotations[lockAnnotation] != nil }

// logEntry implements consumer.LogEntry. A recreated queue numbers its messages from the start.
type logEntry struct {
	message  *amqp.Message
	sequence int64
	enqueued time.Time
}

func entryOf(m *amqp.Message) consumer.LogEntry {
	sequence, ok := m.Annotations[sequenceAnnotation].(int64)
	if !ok {
		return nil
	}
	enqueued, _ := m.Annotations[enqueuedAnnotation].(time.Time)
	return logEntry{m, sequence, enqueued}
}

func (e logEntry) Stamp() string { return strconv.FormatInt(e.enqueued.UnixMilli(), 10) }

func (e logEntry) Moved() any {
	moved := *e.message
	moved.Annotations = maps.Clone(moved.Annotations)
	moved.Annotations[sequenceAnnotation] = e.sequence + 1
	return &moved
}

// lockDuration returns how long a message stays locked, or 0 if it has no lock.
func lockDuration(m *amqp.Message) time.Duration {
	until, ok := m.Annotations[lockAnnotation].(time.Time)
	if !ok || len(m.DeliveryTag) != len(amqp.UUID{}) {
		return 0
	}
	return min(max(time.Until(until), lockMin), lockMax)
}

// lockToken converts a delivery tag, which is a .NET GUID with three little-endian fields.
func lockToken(tag []byte) amqp.UUID {
	token := amqp.UUID(tag)
	slices.Reverse(token[0:4])
	slices.Reverse(token[4:6])
	slices.Reverse(token[6:8])
	return token
}

// locks renews the locks of one receiver. It attaches its links on first use and after a failure.
type locks struct {
	conn     *amqp.Conn
	receiver *amqp.Receiver
	mu       struct {
		sync.Mutex
		links *management
	}
}

func (l *locks) renew(ctx context.Context, m *amqp.Message) error {
	links, err := l.attach(ctx)
	if err != nil {
		return fmt.Errorf("renew the lock: %w", err)
	}
	reply, err := links.call(ctx, map[string]any{"operation": "com.microsoft:renew-lock", "associated-link-name": l.receiver.LinkName()},
		map[string]any{"lock-tokens": []amqp.UUID{lockToken(m.DeliveryTag)}})
	if err != nil {
		l.detach(ctx, links)
		return fmt.Errorf("renew the lock: %w", err)
	}
	if status := adapter.Text(reply.ApplicationProperties["statusCode"]); status != "200" {
		return fmt.Errorf("renew the lock: status %s: %s", status, adapter.Text(reply.ApplicationProperties["statusDescription"]))
	}
	return nil
}

func (l *locks) attach(ctx context.Context) (_ *management, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.links == nil {
		address := l.receiver.Address() + "/$management"
		l.mu.links, err = openManagement(ctx, l.conn, address, address)
	}
	return l.mu.links, err
}

func (l *locks) detach(ctx context.Context, failed *management) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.links == failed {
		l.mu.links = nil
		failed.close(ctx)
	}
}
