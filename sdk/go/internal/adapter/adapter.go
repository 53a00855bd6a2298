// Package adapter has the helpers that the broker adapters share.
package adapter

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// Names holds a consumer's queue or topic names: the source that it reads, and the two destinations
// to which it forwards dead letters and parked messages.
type Names struct{ Source, DeadLetter, Parking string }

// From returns the queue or topic that a subscription reads.
func (n Names) From(s consumer.Subscription) string {
	switch {
	case s.DeadLetters:
		return n.DeadLetter
	case s.Parked:
		return n.Parking
	}
	return n.Source
}

// To returns the name of a destination.
func (n Names) To(d consumer.Destination) string {
	if d == consumer.Parking {
		return n.Parking
	}
	return n.DeadLetter
}

// Check rejects equal names, which would forward messages in a loop.
func (n Names) Check() error {
	if n.Source == n.DeadLetter || n.Source == n.Parking || n.DeadLetter == n.Parking {
		return consumer.ConfigError("the source %q, DeadLetter %q and Parking %q must differ", n.Source, n.DeadLetter, n.Parking)
	}
	return nil
}

// Headers returns an outbox message's headers plus headers for its event ID, time and order key
// (messages with the same key are handled in order). For a broker that has no content type field,
// set contentType to add that as a header too.
func Headers(m *outbox.Message, contentType bool) map[string]string {
	headers := make(map[string]string, len(m.Headers)+4)
	maps.Copy(headers, m.Headers)
	headers[consumer.HeaderEventID] = m.ID
	if m.Key != "" {
		headers[consumer.HeaderOrderKey] = headerSafe(m.Key)
	}
	if !m.Time.IsZero() {
		headers[consumer.HeaderEventTime] = m.Time.UTC().Format(time.RFC3339Nano)
	}
	if contentType && m.ContentType != "" {
		headers["content-type"] = m.ContentType
	}
	return headers
}

// headerSafe percent-encodes an order key that NATS would alter or SQS would reject. The result may
// equal another key. That is harmless: the messages of both keys are then handled one at a time.
func headerSafe(key string) string {
	invalid := func(r rune) bool { return unicode.IsControl(r) || r == 0xFFFE || r == 0xFFFF }
	if strings.TrimSpace(key) != key || strings.ContainsFunc(key, invalid) {
		return url.PathEscape(key)
	}
	return key
}

// TextHeaders converts typed AMQP header values to strings.
func TextHeaders(typed map[string]any) map[string]string {
	headers := make(map[string]string, len(typed))
	for name, value := range typed {
		if value != nil {
			headers[name] = Text(value)
		}
	}
	return headers
}

// Text formats a header value. It returns "" for nil.
func Text(value any) string {
	switch v := value.(type) {
	case nil:
		return ""
	case string:
		return v
	case []byte:
		return string(v)
	case time.Time: // the header may become an event ID, which must not depend on the time zone
		return v.UTC().String()
	}
	return fmt.Sprint(value)
}

// TooLarge marks a forwarding error as a size rejection, so a retry with fewer headers may succeed.
func TooLarge(err error) error { return fmt.Errorf("%w: %w", consumer.ErrTooLarge, err) }

// Unavailable marks a publishing error as a broker outage, which the outbox relay does not count
// toward the message's attempt limit.
func Unavailable(err error) error { return fmt.Errorf("%w: %w", outbox.ErrUnavailable, err) }

// Poison marks a publishing error as permanent.
func Poison(err error) error { return fmt.Errorf("%w: %w", outbox.ErrPoison, err) }

// Forbidden marks a publishing error as a denied permission for the message's topic.
func Forbidden(err error) error { return fmt.Errorf("%w: %w", outbox.ErrForbidden, err) }

// NoTopic marks a publishing error as a missing topic.
func NoTopic(err error) error { return fmt.Errorf("%w: %w", outbox.ErrNoTopic, err) }

// publishConcurrency bounds both the topics published to at once and the messages in flight per
// topic.
const publishConcurrency = 32

// PublishEach publishes messages concurrently and returns their errors in order.
func PublishEach(messages []outbox.Message, publish func(*outbox.Message) error) []error {
	return PublishByTopic(messages, func(batch []outbox.Message) []error {
		errs := make([]error, len(batch))
		concurrently(len(batch), func(i int) { errs[i] = publish(&batch[i]) })
		return errs
	})
}

// PublishByTopic publishes each topic's messages in a separate, concurrent call, so that a topic
// that fails or hangs affects no other. It returns the errors in the order of messages.
func PublishByTopic(messages []outbox.Message, publish func([]outbox.Message) []error) []error {
	byTopic := map[string][]int{}
	for i := range messages {
		byTopic[messages[i].Topic] = append(byTopic[messages[i].Topic], i)
	}
	groups, errs := slices.Collect(maps.Values(byTopic)), make([]error, len(messages))
	concurrently(len(groups), func(g int) {
		batch := make([]outbox.Message, len(groups[g]))
		for n, i := range groups[g] {
			batch[n] = messages[i]
		}
		for n, err := range publish(batch) {
			errs[groups[g][n]] = err
		}
	})
	return errs
}

func concurrently(n int, do func(i int)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range min(publishConcurrency, n) {
		wg.Go(func() {
			for i := next.Add(1); i <= int64(n); i = next.Add(1) {
				do(int(i) - 1)
			}
		})
	}
	wg.Wait()
}
