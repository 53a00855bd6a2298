package sealed

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Encrypting ("sealing") a completion replaces its body and metadata with ciphertext. The body's
// digest, Completion.Sum, could reveal a guessable result, so it is encrypted too. The encrypted
// digest is stored in the ContentType field, where it remains available if the body is omitted.

// A stored content type that starts with reservedByte has one of these prefixes.
const (
	reservedByte  = "\x01"
	sealedPrefix  = reservedByte + "s" // followed by the encrypted digest and the content type
	escapedPrefix = reservedByte + "p" // followed by a content type that itself starts with reservedByte
)

var (
	envelopeText = base64.RawURLEncoding
	markerLen    = len(sealedPrefix) + envelopeText.EncodedLen(Overhead+sha256.Size)
)

func hasReservedPrefix(contentType string) bool { return strings.HasPrefix(contentType, reservedByte) }

func isSealed(contentType string) bool { return strings.HasPrefix(contentType, sealedPrefix) }

func escape(contentType string) string {
	if hasReservedPrefix(contentType) {
		return escapedPrefix + contentType
	}
	return contentType
}

func unescape(contentType string) string { return strings.TrimPrefix(contentType, escapedPrefix) }

// originalContentType strips this package's prefix from a stored content type.
func originalContentType(contentType string) string {
	if isSealed(contentType) {
		return contentType[min(markerLen, len(contentType)):]
	}
	return unescape(contentType)
}

// digestEnvelope extracts the encrypted digest from a stored content type.
func digestEnvelope(contentType string) ([]byte, error) {
	if len(contentType) < markerLen {
		return nil, fmt.Errorf("%w: an encrypted result's header is truncated", storage.ErrDamaged)
	}
	b, err := envelopeText.DecodeString(contentType[len(sealedPrefix):markerLen])
	if err != nil {
		return nil, fmt.Errorf("%w: an encrypted result's header cannot be read", storage.ErrDamaged)
	}
	return b, nil
}

// dataKeyID returns the ID of the key that encrypted a completion, given its stored content type.
func dataKeyID(contentType string) (uint32, error) {
	b, err := digestEnvelope(contentType)
	if err != nil {
		return 0, err
	}
	e, err := parseEnvelope(b)
	return e.id, err
}

// sealCompletion returns an encrypted copy of c.
func sealCompletion(dk DataKey, key *claim.Key, b binding, c *claim.Completion) (*claim.Completion, error) {
	r, err := newRecordCipher(dk, key, b)
	if err != nil {
		return nil, err
	}
	stored, sumFlags := *c, b.flag()
	if hasPrivateMetadata(c) {
		stored.Metadata, sumFlags = r.sealMetadata(b.flag(), c.Metadata), sumFlags|flagMetadata
	}
	r.authenticate(&stored)
	if len(c.Body) > 0 {
		stored.Body = sealBody(r, b.flag(), c)
	}
	stored.Sum = sha256.Sum256(stored.Body)
	var buf [Overhead + sha256.Size]byte
	sumEnvelope := r.seal(buf[:0], sumFlags, payloadSum, c.Sum[:], nil)
	text := make([]byte, 0, markerLen+len(c.ContentType))
	text = envelopeText.AppendEncode(append(text, sealedPrefix...), sumEnvelope)
	stored.ContentType = string(append(text, c.ContentType...))
	return &stored, nil
}

func sealBody(r *recordCipher, flags byte, c *claim.Completion) []byte {
	plain := compress(c.Body)
	if plain == nil {
		plain = c.Body
	} else {
		flags |= flagZstd
	}
	return r.seal(make([]byte, 0, Overhead+len(plain)), flags, payloadBody, plain, c.Sum[:])
}

// openCompletion decrypts a record's completion. If the store dropped or did not load the body, it
// decrypts the rest.
func openCompletion(dk DataKey, rec *claim.Record) (*claim.Completion, error) {
	c := *rec.Completion
	b, err := digestEnvelope(c.ContentType)
	if err != nil {
		return nil, err
	}
	sumEnvelope, err := parseEnvelope(b)
	if err != nil {
		return nil, err
	}
	c.ContentType = originalContentType(c.ContentType)
	r, err := newRecordCipher(dk, &rec.Key, bindingOf(rec, sumEnvelope.flags))
	if err != nil {
		return nil, err
	}
	r.authenticate(&c)
	sum, err := r.open(&sumEnvelope, payloadSum, nil)
	if err != nil {
		return nil, err
	}
	if copy(c.Sum[:], sum) != len(sum) || len(sum) != len(c.Sum) {
		return nil, fmt.Errorf("%w: a result's digest has an invalid length of %d bytes", storage.ErrDamaged, len(sum))
	}
	if sumEnvelope.flags&flagMetadata != 0 {
		if c.Metadata, err = r.openMetadata(c.Metadata); err != nil {
			return nil, err
		}
	}
	if len(c.Body) > 0 {
		c.Body, err = openBody(r, &sumEnvelope, c.Body, c.Sum[:])
	}
	return &c, err
}

func openBody(r *recordCipher, sumEnvelope *envelope, stored, sum []byte) ([]byte, error) {
	e, err := parseEnvelope(stored)
	if err != nil {
		return nil, err
	}
	if e.id != sumEnvelope.id || (e.flags^sumEnvelope.flags)&flagByFence != 0 {
		return nil, fmt.Errorf("%w: a result and its digest have different encryption headers", storage.ErrDamaged)
	}
	plain, err := r.open(&e, payloadBody, sum)
	if err != nil || e.flags&flagZstd == 0 {
		return plain, err
	}
	return decompress(plain)
}
