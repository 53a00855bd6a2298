// Package identity encodes the header that preserves a message's event ID, digests and event time
// when it is parked or dead-lettered. sdk/vectors/README.md defines the format.
package identity

import (
	"context"
	"encoding/hex"
	"errors"
	"net/url"
	"strings"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/validate"
)

// Identity holds the event fields that the consumer loop has extracted from a message.
type Identity struct {
	ID      string // empty if the message has no usable ID
	Digests []warifu.Digest
	Time    time.Time
	// Complete means that Digests and Time have been read. Both can still be empty.
	Complete bool
}

// Encode returns the header value. It is never empty, so it always overwrites a value that a
// producer set.
func (i *Identity) Encode() string {
	fields := []string{"id=" + url.QueryEscape(i.ID)}
	if !i.Complete {
		return fields[0]
	}
	for _, d := range i.Digests {
		fields = append(fields, "digest="+hex.EncodeToString(d.Value)+"."+url.QueryEscape(d.Scheme))
	}
	var at string
	if !i.Time.IsZero() {
		at = i.Time.UTC().Format(time.RFC3339Nano)
	}
	return strings.Join(append(fields, "time="+at), "&")
}

// Decode parses a header value and checks it against the server's limits. A value beyond those
// limits would make the server reject the claim as invalid, which stops the consumer loop.
func Decode(header string) (Identity, error) {
	fields, err := url.ParseQuery(header)
	if err != nil || !fields.Has("id") {
		return Identity{}, errors.New("invalid format")
	}
	i := Identity{ID: fields.Get("id"), Complete: fields.Has("time")}
	if i.ID != "" || i.Complete {
		if err := validate.EventID(i.ID); err != nil {
			return Identity{}, err
		}
	}
	if at := fields.Get("time"); at != "" {
		if i.Time, err = time.Parse(time.RFC3339Nano, at); err != nil {
			return Identity{}, errors.New("invalid event time")
		}
	}
	for _, field := range fields["digest"] {
		digits, scheme, _ := strings.Cut(field, ".")
		value, err := hex.DecodeString(digits)
		i.Digests = append(i.Digests, warifu.Digest{Scheme: scheme, Value: value})
		if err != nil || validate.Digests(i.Digests) != nil {
			return Identity{}, errors.New("invalid digest")
		}
	}
	return i, nil
}

type contextKey struct{}

// NewContext returns a context that carries i to a broker adapter's Ack. The Kafka adapter's Ack
// also publishes the handler's output records, and needs i to dead-letter the message if it cannot.
func NewContext(ctx context.Context, i *Identity) context.Context {
	return context.WithValue(ctx, contextKey{}, i)
}

// FromContext returns the identity in ctx, or an empty one.
func FromContext(ctx context.Context) *Identity {
	if i, ok := ctx.Value(contextKey{}).(*Identity); ok {
		return i
	}
	return &Identity{}
}
