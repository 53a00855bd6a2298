// Package identity encodes the header that keeps a message's event ID, digests and event
// time on its copies. sdk/vectors/README.md defines the format.
package identity

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	warifu "github.com/warifu/warifu/sdk/go"
)

// The service's limits.
const (
	idBytesMax     = 512
	digestsMax     = 8
	schemeMax      = 64
	digestBytesMax = 64
)

// Identity is what the consumer loop has read from a message.
type Identity struct {
	ID      string // empty if the message has no usable ID
	Digests []warifu.Digest
	Time    time.Time
	// Complete means that Digests and Time have been read. Both can still be empty.
	Complete bool
}

// Encode returns the header value. It is never empty, so it always replaces a producer's.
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

// Decode parses a header value. It applies the service's limits, because a claim with
// invalid digests would stop the loop.
func Decode(header string) (Identity, error) {
	fields, err := url.ParseQuery(header)
	if err != nil || !fields.Has("id") {
		return Identity{}, errors.New("invalid format")
	}
	i := Identity{ID: fields.Get("id"), Complete: fields.Has("time")}
	if i.ID != "" || i.Complete {
		if err := CheckID(i.ID); err != nil {
			return Identity{}, err
		}
	}
	if at := fields.Get("time"); at != "" {
		if i.Time, err = time.Parse(time.RFC3339Nano, at); err != nil {
			return Identity{}, errors.New("invalid event time")
		}
	}
	for n, field := range fields["digest"] {
		digits, scheme, _ := strings.Cut(field, ".")
		value, err := hex.DecodeString(digits)
		repeated := slices.ContainsFunc(i.Digests, func(d warifu.Digest) bool { return d.Scheme == scheme })
		if err != nil || n == digestsMax || repeated || len(value) == 0 || len(value) > digestBytesMax ||
			!isText(scheme) || utf8.RuneCountInString(scheme) > schemeMax {
			return Identity{}, errors.New("invalid digest")
		}
		i.Digests = append(i.Digests, warifu.Digest{Scheme: scheme, Value: value})
	}
	return i, nil
}

// CheckID rejects an event ID that the service would reject.
func CheckID(id string) error {
	if !isText(id) || len(id) > idBytesMax {
		return fmt.Errorf("the event ID must be 1-%d bytes of UTF-8 without NUL", idBytesMax)
	}
	return nil
}

func isText(s string) bool { return s != "" && utf8.ValidString(s) && !strings.ContainsRune(s, 0) }

type contextKey struct{}

// NewContext passes i to an adapter that creates a dead letter during an acknowledgement.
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
