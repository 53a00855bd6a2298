// Package adapter has the helpers that the broker adapters share.
package adapter

import (
	"fmt"
	"maps"
	"net/url"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// Names are the source and the two destinations of a consumer.
type Names struct{ Source, DeadLetter, Parking string }

// From returns the name that a subscription reads.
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

// Check rejects names that would send copies round in a loop.
func (n Names) Check() error {
	if n.Source == n.DeadLetter || n.Source == n.Parking || n.DeadLetter == n.Parking {
		return consumer.ConfigError("the source %q, DeadLetter %q and Parking %q must differ", n.Source, n.DeadLetter, n.Parking)
	}
	return nil
}

// Headers returns an outbox message's headers with its event ID, order key and time. It adds
// the content type for brokers that have no field for it.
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

// headerSafe percent-encodes a key that NATS would alter or SQS would reject. If the result
// equals another key, the two only share one order.
func headerSafe(key string) string {
	invalid := func(r rune) bool { return unicode.IsControl(r) || r == 0xFFFE || r == 0xFFFF }
	if strings.TrimSpace(key) != key || strings.ContainsFunc(key, invalid) {
		return url.PathEscape(key)
	}
	return key
}

// TextHeaders converts typed AMQP headers.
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
	case time.Time: // an ID must not depend on the worker's time zone
		return v.UTC().String()
	}
	return fmt.Sprint(value)
}

// TooLarge marks a forwarding error that fewer headers can fix.
func TooLarge(err error) error { return fmt.Errorf("%w: %w", consumer.ErrTooLarge, err) }

// Unavailable marks a publishing error as the broker's, so the relay counts no attempt.
func Unavailable(err error) error { return fmt.Errorf("%w: %w", outbox.ErrUnavailable, err) }

// Poison marks a publishing error as permanent.
func Poison(err error) error { return fmt.Errorf("%w: %w", outbox.ErrPoison, err) }

const publishConcurrency = 32

// PublishEach publishes messages concurrently and returns their errors in order.
func PublishEach(messages []outbox.Message, publish func(*outbox.Message) error) []error {
	errs := make([]error, len(messages))
	var wg sync.WaitGroup
	for first := range min(publishConcurrency, len(messages)) {
		wg.Go(func() {
			for i := first; i < len(messages); i += publishConcurrency {
				errs[i] = publish(&messages[i])
			}
		})
	}
	wg.Wait()
	return errs
}
