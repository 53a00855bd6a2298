package consumer

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/warifu/warifu/sdk/go/internal/jsonptr"
)

// Message is one delivery from a broker. Handlers must not modify it.
type Message struct {
	// Topic is the topic, subject, routing key, queue or stream that the message
	// first arrived on.
	Topic string
	// ID is the ID that the producer set: AMQP's message-id or Nats-Msg-Id. Kafka,
	// SQS and Redis have none.
	ID string
	// Key is the Kafka record key or the SQS message group.
	Key     string
	Headers map[string]string
	Body    []byte
	// LegacyBody is the form of Body from which stored records were derived, or nil if it is the
	// same. Config.ID and Config.Digests get it as Body first, so that stored records still match.
	// They get Body itself if they fail on that text or ignore it.
	LegacyBody []byte
	// Tombstone marks a deletion, such as a Kafka record with a null value. One without an event ID
	// is dead-lettered unless Config.Skip selects it, but never counts towards Config.MaxMissingIDs.
	Tombstone bool
	// Raw is the broker client's message. Each adapter documents its type.
	Raw any

	attempt  *attempt
	unusable error // why an observed message has no complete identity
	// needsRecord is set on a parked or dead-lettered message whose event ID had to be derived
	// again and may differ from the original ID. Under a different ID, the event would look new and
	// could run twice. A handler created by Service therefore runs the message only if Warifu
	// already has a record of its ID.
	needsRecord bool
}

// Header returns a header's value. An exact match of the name takes precedence
// over a case-insensitive one.
func (m *Message) Header(name string) string {
	if value, ok := m.Headers[name]; ok {
		return value
	}
	var match, value string
	for k, v := range m.Headers {
		// Map order is random, so pick the name that sorts first, the same on every delivery.
		if strings.EqualFold(k, name) && (match == "" || k < match) {
			match, value = k, v
		}
	}
	return value
}

// Headers that Warifu adds to messages. To park or dead-letter a message, the consumer publishes a
// copy of it with extra headers.
const (
	// HeaderEventID is the event ID, set by the outbox publishers.
	HeaderEventID = "warifu-event-id"
	// HeaderOrderKey groups events that must be handled in order. The outbox publishers set it.
	HeaderOrderKey = "warifu-order-key"
	// HeaderEventTime is the event's time in RFC 3339 format, set by the outbox publishers.
	HeaderEventTime = "warifu-event-time"
	// HeaderReason is the [Reason] on a parked or dead-lettered copy.
	HeaderReason = "warifu-reason"
	// HeaderError is the error text on a copy, at most 1 KiB.
	HeaderError = "warifu-error"
	// HeaderTopic is the original Message.Topic on a copy.
	HeaderTopic = "warifu-topic"
	// HeaderRetryAt is when to retry a parked copy, in Unix milliseconds.
	HeaderRetryAt = "warifu-retry-at"
	// HeaderIdentity holds the original message's event ID, digests and event time. The consumer
	// reads it only on copies.
	HeaderIdentity = "warifu-identity"
	// HeaderUnread marks a copy that the consumer has parked without calling any configured function.
	HeaderUnread = "warifu-unread"
)

var copyHeaders = []string{HeaderReason, HeaderError, HeaderTopic, HeaderRetryAt, HeaderIdentity, HeaderUnread}

// IsCopyHeader reports whether the consumer sets this header on parked or dead-lettered copies. It
// ignores case.
func IsCopyHeader(name string) bool {
	return slices.ContainsFunc(copyHeaders, func(h string) bool { return strings.EqualFold(h, name) })
}

// IDSource returns a message's event ID: 1-512 bytes of UTF-8 without NUL. The ID
// must be the same on every delivery and every resend of the event. A parked copy keeps
// the original's ID, which the handler finds in Grant.EventID.
//
// Take the ID from the producer. One that the broker assigns changes when the producer resends, so
// it deduplicates only redeliveries.
type IDSource func(*Message) (string, error)

// MessageID returns an [IDSource] that uses Message.ID as the event ID. On JetStream, prefer it
// to the stream sequence, because an event that is published twice has two sequence numbers.
func MessageID() IDSource {
	return func(m *Message) (string, error) {
		if m.ID == "" {
			return "", errors.New("the producer set no message ID")
		}
		return m.ID, nil
	}
}

// Header returns an [IDSource] that reads a header, SQS attribute or Redis field. An integer gives
// its exact digits in both SDKs. A float, decimal, timestamp, array or table in an AMQP header
// gives a text that differs between them, so do not use one if Go and TypeScript workers share a
// consumer.
func Header(name string) IDSource {
	return func(m *Message) (string, error) {
		id := m.Header(name)
		if id == "" {
			return "", fmt.Errorf("header %q is missing or empty", name)
		}
		return id, nil
	}
}

// JSONField returns an [IDSource] that reads a field of a JSON body. The pointer (RFC 6901),
// such as "/order/id", must select a string or an integer. An invalid pointer makes Run
// return [ErrConfig] at the first message. An integer keeps its exact digits, unlike one that is
// decoded into any. A number with a fraction or an exponent is no ID.
func JSONField(pointer string) IDSource {
	path, invalid := jsonptr.Parse(pointer)
	return func(m *Message) (string, error) {
		if invalid != nil {
			return "", ConfigError("%v", invalid)
		}
		value, _, err := jsonptr.Lookup(m.Body, path)
		if err != nil {
			return "", err
		}
		switch v := value.(type) {
		case string:
			// Decoding turns every lone surrogate into U+FFFD, which would merge IDs.
			if !strings.ContainsRune(v, utf8.RuneError) {
				return v, nil
			}
		case json.Number:
			if !strings.ContainsAny(string(v), ".eE") {
				return string(v), nil
			}
		}
		return "", fmt.Errorf("the body has no valid string or integer at %s", pointer)
	}
}
