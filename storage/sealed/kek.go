package sealed

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
)

// KEK is a key-encryption key. It wraps (encrypts) the data keys that encrypt stored results, and
// is kept outside the store. Implementations must be safe for concurrent use and honour context
// cancellation.
type KEK interface {
	// ID is stored with each wrapped key. It must be unique, with 1–64 characters from
	// [A-Za-z0-9._/-].
	ID() string
	// Wrap encrypts plain and authenticates aad. The result must fit in registry.WrappedBytesMax.
	Wrap(ctx context.Context, plain, aad []byte) ([]byte, error)
	// Unwrap reverses Wrap. Every error is treated as temporary.
	Unwrap(ctx context.Context, wrapped, aad []byte) ([]byte, error)
}

const kekLen = 32

// ErrKEK means that a key-encryption key is malformed.
var ErrKEK = errors.New("a key-encryption key must be 32 random bytes, written as 64 hexadecimal digits or in base64")

// ParseKEK parses a hexadecimal or base64 key, ignoring surrounding whitespace. Errors never
// include the text.
func ParseKEK(id string, text []byte) (*LocalKEK, error) {
	text = bytes.TrimSpace(text)
	if len(text) == hex.EncodedLen(kekLen) {
		if b, err := hex.AppendDecode(nil, text); err == nil {
			return NewLocalKEK(id, b)
		}
	}
	for _, enc := range []*base64.Encoding{base64.StdEncoding, base64.RawStdEncoding, base64.URLEncoding, base64.RawURLEncoding} {
		if b, err := enc.Strict().DecodeString(string(text)); err == nil && len(b) == kekLen {
			return NewLocalKEK(id, b)
		}
	}
	return nil, fmt.Errorf("key-encryption key %q: %w", id, ErrKEK)
}

// LocalKEK is a KEK held in process memory. It wraps with AES-256-GCM.
type LocalKEK struct {
	id  string
	gcm cipher.AEAD
}

var _ KEK = (*LocalKEK)(nil)

// NewLocalKEK returns a KEK for a 32-byte key. It rejects a key whose bytes are all the same, since
// that is probably a placeholder.
func NewLocalKEK(id string, key []byte) (*LocalKEK, error) {
	if len(key) != kekLen || bytes.Count(key, key[:1]) == kekLen {
		return nil, fmt.Errorf("key-encryption key %q: %w", id, ErrKEK)
	}
	gcm, err := newGCM(key)
	if err != nil {
		return nil, fmt.Errorf("key-encryption key %q: %w", id, err)
	}
	return &LocalKEK{id: id, gcm: gcm}, nil
}

// newGCM returns an AES-GCM cipher that generates its own nonces.
func newGCM(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// ID implements KEK.
func (k *LocalKEK) ID() string { return k.id }

// String omits the key material.
func (k *LocalKEK) String() string { return "key-encryption key " + k.id }

// GoString omits the key material from %#v.
func (k *LocalKEK) GoString() string { return k.String() }

// Wrap implements KEK.
func (k *LocalKEK) Wrap(_ context.Context, plain, aad []byte) ([]byte, error) {
	return k.gcm.Seal(nil, nil, plain, aad), nil //nolint:gosec // G407: the AEAD draws a random nonce
}

// Unwrap implements KEK.
func (k *LocalKEK) Unwrap(_ context.Context, wrapped, aad []byte) ([]byte, error) {
	plain, err := k.gcm.Open(nil, nil, wrapped, aad)
	if err != nil {
		return nil, fmt.Errorf("unwrap: the data key was not wrapped with key-encryption key %q, or belongs to another row", k.id)
	}
	return plain, nil
}
