package adapter

import (
	"fmt"
	"maps"
	"net/url"
	"strings"
	"time"
	"unicode"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
)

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

// OriginalHeaders returns a copy of headers without those that parking or dead-lettering added.
func OriginalHeaders[M ~map[string]V, V any](headers M) M {
	kept := make(M, len(headers))
	for name, value := range headers {
		if !consumer.IsCopyHeader(name) {
			kept[name] = value
		}
	}
	return kept
}
