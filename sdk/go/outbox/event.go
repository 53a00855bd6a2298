package outbox

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"strconv"
	"time"
	"uuid"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/validate"
)

const (
	keyBytesMax     = 512
	topicBytesMax   = 255
	bodyBytesMax    = 1 << 20
	headersBytesMax = 8 << 10 // as JSON
	slots           = 64      // hash partitions that relays divide among themselves; changing it would break per-key order
)

// ErrInvalid is wrapped by every validation error for an event. Nothing was written.
var ErrInvalid = errors.New("outbox: invalid event")

// Event is an outgoing event. It is published after its transaction commits. ID, Key,
// Topic and ContentType must be valid UTF-8 without NUL.
type Event struct {
	// ID identifies the event and is the same in every published copy. It is at most
	// 512 bytes. Default: a generated UUIDv7.
	ID string
	// Key orders events. Events with the same key are published one at a time in commit
	// order, even across topics. It is at most 512 bytes. Events without a key are
	// unordered.
	Key string
	// Topic is the destination, which the publisher interprets. It is at most 255 bytes.
	Topic string
	// Body is the payload. It is at most 1 MiB.
	Body []byte
	// ContentType is the media type of Body. It is at most 255 bytes.
	ContentType string
	// Headers are passed to the publisher. Their JSON encoding is at most 8 KiB.
	Headers map[string]string
	// Time is when the event occurred. It is stored with microsecond precision.
	// Default: the database's current time.
	Time time.Time
}

// Message is an event as a [Publisher] receives it. Only Attempt changes between attempts
// to publish it.
type Message struct {
	Event
	// Position increases with every event of a key, provided that the database's clock
	// does not go back. It has gaps. A consumer can use it to order two events of a key.
	Position int64
	// Attempt starts at 1, and restarts at 1 after Requeue. An attempt that a relay's
	// crash interrupted is not counted.
	Attempt int
}

// digestScheme names the digest that [Message.For] computes from the topic and body.
const digestScheme = "sha256/outbox.v1"

// For returns the event that a consumer passes to a Warifu client or an inbox. It is the same for
// every copy of the message, and includes a digest of the topic and body.
//
// It also carries the event's Time. A consumer treats an event as too old if it waited in the
// outbox for longer than the consumer's retention, for example behind an event that could not be
// published. Allow for such delays in the consumer's redelivery window.
func (m *Message) For(consumer string) warifu.Event {
	sum := sha256.New()
	sum.Write([]byte(strconv.Itoa(len(m.Topic)) + ":" + m.Topic)) // the length keeps topic and body apart
	sum.Write(m.Body)
	return warifu.Event{
		Consumer: consumer, ID: m.ID, Time: m.Time,
		Digests: []warifu.Digest{{Scheme: digestScheme, Value: sum.Sum(nil)}},
	}
}

// prepare validates e and returns a copy that has an ID. The error lists every invalid field.
func (e Event) prepare() (Event, error) {
	if e.ID == "" {
		e.ID = uuid.NewV7().String()
	}
	var errs []error
	for _, f := range []struct {
		name, value string
		bytesMax    int
	}{
		{"ID", e.ID, validate.EventIDBytesMax}, {"Key", e.Key, keyBytesMax},
		{"Topic", e.Topic, topicBytesMax}, {"ContentType", e.ContentType, topicBytesMax},
	} {
		if len(f.value) > f.bytesMax || !validate.IsText(f.value) {
			errs = append(errs, fmt.Errorf("%w: %s must be at most %d bytes of UTF-8 without NUL", ErrInvalid, f.name, f.bytesMax))
		}
	}
	if len(e.Body) > bodyBytesMax {
		errs = append(errs, fmt.Errorf("%w: the body is %d bytes, but the limit is %d", ErrInvalid, len(e.Body), bodyBytesMax))
	}
	if text, err := json.Marshal(e.Headers); err != nil || len(text) > headersBytesMax {
		errs = append(errs, fmt.Errorf("%w: the headers must be at most %d bytes as JSON", ErrInvalid, headersBytesMax))
	}
	return e, errors.Join(errs...)
}

// slot returns the event's hash partition, from its key or, if it has no key, its ID.
func (e *Event) slot() int {
	h := fnv.New32a()
	h.Write([]byte(cmp.Or(e.Key, e.ID)))
	return int(h.Sum32() % slots)
}
