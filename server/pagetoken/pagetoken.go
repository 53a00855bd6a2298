// Package pagetoken signs list cursors. A token is bound to its tenant and filter, so clients can
// neither forge it nor use it for another list. Servers with the same key accept each other's
// tokens.
package pagetoken

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
)

const (
	// CharsMax limits the length of a token, to bound the decoding done before its MAC is checked.
	// The limit leaves room for a cursor with a consumer name and an event ID.
	CharsMax = 4096
	macBytes = 16
	// SizeMax is the largest page size.
	SizeMax = 500
	// SizeDefault is the page size if the request sets none.
	SizeDefault = 50
	// KeyBytesMin is the minimum length of the signing key.
	KeyBytesMin = 16
)

// LimitSize describes the valid page sizes, for error messages.
var LimitSize = fmt.Sprintf("1-%d, or 0 for %d", SizeMax, SizeDefault)

// Size applies the default to a requested page size, and reports whether it is valid.
func Size(requested uint32) (rows int, ok bool) {
	if requested == 0 {
		return SizeDefault, true
	}
	return int(requested), requested <= SizeMax
}

// Sealer signs and verifies tokens. It is safe for concurrent use.
type Sealer struct{ key []byte }

// New returns a sealer; key has at least KeyBytesMin random bytes.
func New(key []byte) *Sealer { return &Sealer{key: slices.Clone(key)} }

// Seal returns a signed token for cursor. scope identifies the list, such as by tenant and filter.
func (s *Sealer) Seal(cursor []byte, scope ...[]byte) string {
	return base64.RawURLEncoding.EncodeToString(append(s.mac(cursor, scope), cursor...))
}

// Open verifies that token was signed with the same scope, and returns its cursor.
func (s *Sealer) Open(token string, scope ...[]byte) (cursor []byte, ok bool) {
	if len(token) > CharsMax {
		return nil, false
	}
	raw, err := base64.RawURLEncoding.Strict().DecodeString(token)
	if err != nil || len(raw) < macBytes {
		return nil, false
	}
	cursor = raw[macBytes:]
	return cursor, hmac.Equal(raw[:macBytes], s.mac(cursor, scope))
}

// mac prefixes each part with its length, so that different scopes cannot encode to the same bytes.
func (s *Sealer) mac(cursor []byte, scope [][]byte) []byte {
	h := hmac.New(sha256.New, s.key)
	b := binary.AppendUvarint(nil, uint64(len(scope)))
	for _, part := range scope {
		b = binary.AppendUvarint(b, uint64(len(part)))
		b = append(b, part...)
	}
	h.Write(append(b, cursor...))
	return h.Sum(nil)[:macBytes:macBytes]
}
