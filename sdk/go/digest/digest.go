// Package digest computes fingerprints of event content. Warifu uses them to
// distinguish a redelivery from a different event that reuses the same ID.
//
//	orders, err := digest.New(digest.Config{Schema: "order", Version: 2, Exclude: []string{"/sent_at"}})
//	d, err := orders.JSON(body) // {Scheme: "jcs-sha256/order.v2", Value: 32 bytes}
//
// A [Scheme] parses a JSON document strictly, selects fields, writes them in the
// canonical form of RFC 8785, and returns the SHA-256 of that text. Member order,
// white space, escapes and number formatting do not affect the digest. Array order
// and every character of a string do.
//
// # Rejected documents
//
// Ambiguous input could give two different documents the same digest and hide a
// mismatch. The package therefore returns an [*Error] for:
//
//   - invalid JSON, trailing data, invalid UTF-8, lone surrogates and duplicate keys
//   - nesting deeper than [DepthMax]
//   - selected integers beyond ±(2^53-1) that have a fraction or an exponent, or come from a Go value
//   - selected numbers that overflow a float64 or underflow to zero
//
// An integer that a document writes in digits stays exact at any size, although RFC 8785
// would round it. Other numbers are rounded to a float64. Represent monetary amounts as
// integers or strings.
//
// # Changing a scheme
//
// Increase Config.Version whenever you change the selected fields or their meaning.
// The server never compares digests of different schemes, so send both the old and
// the new digest for one retention period. See [Set].
//
// Do not hash serialized protocol buffers or other encodings without a canonical
// form, because the same message can be encoded as different bytes.
package digest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	warifu "github.com/warifu/warifu/sdk/go"
)

const (
	// schemePrefix names the algorithm: RFC 8785, then SHA-256.
	schemePrefix = "jcs-sha256/"
	// SchemeRaw is the scheme name that [Raw] uses.
	SchemeRaw = "raw-sha256"
	// schemeBytesMax is the server's limit for a scheme name.
	schemeBytesMax = 64
	// schemesMax is the server's limit for the digests of one event.
	schemesMax = 8
	// pointersMax bounds the JSON pointers with which one scheme selects fields.
	pointersMax = 256
)

// Config configures a [Scheme].
type Config struct {
	// Schema names the document type, such as "order", using [A-Za-z0-9._-]. Schema and
	// Version form the scheme name, such as "jcs-sha256/order.v2", of at most 64 bytes.
	Schema string
	// Version is the version of the schema and the field selection. It must be at least 1.
	Version int
	// Include lists JSON pointers (RFC 6901) to the values to hash. A document that lacks one of
	// them is rejected. Other members of the enclosing objects are not hashed. If Include and
	// Optional are both empty, the whole document is hashed.
	Include []string
	// Optional is like Include, for values that may be absent. A document that has no
	// value from either list is rejected.
	Optional []string
	// Exclude lists pointers to values to leave out of the included part. Absent
	// values are ignored.
	//
	// In all three lists, pointers can pass only through objects, because an index does
	// not identify an element reliably. An array is hashed whole or not at all. A
	// document is rejected if a pointer leads into one of its arrays.
	Exclude []string
}

// Scheme computes digests. It is immutable and safe for concurrent use.
type Scheme struct {
	name     string
	selector selector
}

// New returns a Scheme. The error lists every problem in c, such as an invalid name
// or pointers that are malformed, redundant, contradictory or without effect.
func New(c Config) (*Scheme, error) {
	name, err := schemeName(c.Schema, c.Version)
	selected, errs := newSelector(&c)
	if err = errors.Join(err, errs); err != nil {
		return nil, fmt.Errorf("digest: new scheme: %w", err)
	}
	return &Scheme{name, selected}, nil
}

func schemeName(schema string, version int) (string, error) {
	name := schemePrefix + schema + ".v" + strconv.Itoa(version)
	switch {
	case schema == "" || strings.ContainsFunc(schema, notNameRune):
		return "", errors.New("schema must be one or more characters of [A-Za-z0-9._-]")
	case version < 1 || version > math.MaxInt32:
		return "", errors.New("version must be at least 1")
	case len(name) > schemeBytesMax:
		return "", fmt.Errorf("scheme %s must be at most %d bytes", name, schemeBytesMax)
	}
	return name, nil
}

func notNameRune(r rune) bool {
	letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
	return !letter && (r >= utf8.RuneSelf || !strings.ContainsRune("._-", r))
}

// String returns the scheme's name, such as "jcs-sha256/order.v2".
func (s *Scheme) String() string { return s.name }

// JSON returns the digest of a JSON document, or an [*Error].
func (s *Scheme) JSON(document []byte) (warifu.Digest, error) {
	root, err := parse(document, false)
	if err != nil {
		return warifu.Digest{}, err
	}
	return s.sum(&root)
}

// Value returns the digest of v as encoded by encoding/json, or an [*Error]. It rejects
// strings with invalid UTF-8, which encoding/json would silently replace. It also
// rejects a []byte. Pass encoded documents to [Scheme.JSON] or as a json.RawMessage.
func (s *Scheme) Value(v any) (warifu.Digest, error) {
	root, err := parseValue(v)
	if err != nil {
		return warifu.Digest{}, err
	}
	return s.sum(&root)
}

// Canonical returns the text whose SHA-256 is the digest, or an [*Error].
func (s *Scheme) Canonical(document []byte) ([]byte, error) {
	root, err := parse(document, false)
	if err != nil {
		return nil, err
	}
	return s.canonical(&root, false)
}

// CanonicalLossless is like Canonical, but it copies a number that Canonical rejects,
// such as 1e400, as it is written. The result is then not RFC 8785. For any
// document that Canonical accepts, both return the same text.
func (s *Scheme) CanonicalLossless(document []byte) ([]byte, error) {
	root, err := parse(document, false)
	if err != nil {
		return nil, err
	}
	return s.canonical(&root, true)
}

func (s *Scheme) canonical(root *node, lossless bool) ([]byte, error) {
	selected, err := s.selector.apply(root)
	if err != nil {
		return nil, err
	}
	return canonical(selected, lossless)
}

func (s *Scheme) sum(root *node) (warifu.Digest, error) {
	text, err := s.canonical(root, false)
	if err != nil {
		return warifu.Digest{}, err
	}
	return digestOf(s.name, text), nil
}

func digestOf(scheme string, text []byte) warifu.Digest {
	sum := sha256.Sum256(text)
	return warifu.Digest{Scheme: scheme, Value: sum[:]}
}

// JSON returns the digest of a whole JSON document. See [Config] for schema and version.
func JSON(schema string, version int, document []byte) (warifu.Digest, error) {
	s, err := New(Config{Schema: schema, Version: version})
	if err != nil {
		return warifu.Digest{}, err
	}
	return s.JSON(document)
}

// Value is like [JSON] for a Go value. See [Scheme.Value].
func Value(schema string, version int, v any) (warifu.Digest, error) {
	s, err := New(Config{Schema: schema, Version: version})
	if err != nil {
		return warifu.Digest{}, err
	}
	return s.Value(v)
}

// Raw returns the SHA-256 of content under the scheme "raw-sha256". Use it when
// redeliveries are identical byte for byte.
func Raw(content []byte) warifu.Digest { return digestOf(SchemeRaw, content) }

// Canonical returns the canonical form of a whole JSON document, or an [*Error].
func Canonical(document []byte) ([]byte, error) { return (&Scheme{}).Canonical(document) }
