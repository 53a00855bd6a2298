// Package digest makes the fingerprints that tell a redelivery of an event from
// another event that reuses its ID.
//
//	orders, err := digest.New(digest.Config{Schema: "order", Version: 2, Exclude: []string{"/sent_at"}})
//	d, err := orders.JSON(body) // {Scheme: "jcs-sha256/order.v2", Value: 32 bytes}
//
// A document is read strictly, what the scheme selects is written in the
// canonical form of RFC 8785, and the SHA-256 of that is the digest. So order of
// members, white space, escapes and spellings of a number make no difference;
// order within arrays and every character of a string do.
//
// # What is refused
//
// A digest that is the same for two contents hides a mismatch, so nothing is
// guessed. An [Error] says what was refused and where: duplicate keys, lone
// surrogates, invalid UTF-8, what is not JSON or follows it, nesting below
// [DepthMax], and in what is selected numbers that a double cannot hold: integers
// beyond ±(2^53-1), however they are written, and magnitudes that overflow or
// become zero. Numbers that are written with more digits than a double has are
// the double, as RFC 8785 has it: give amounts as integers or as strings.
//
// # Schemes change
//
// The name of a scheme stands for its schema and its selection. Whoever changes
// what is selected, or what the fields mean, raises Version: digests of different
// schemes are never compared. To keep telling redeliveries while both are in the
// field, send both for one retention: see [Set].
//
// Serialised protocol buffers and other encodings without a canonical form are
// not content: the same message may come in other bytes.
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
	// SchemeRaw is the scheme of [Raw].
	SchemeRaw = "raw-sha256"
	// schemeBytesMax is the contract's bound for a scheme name.
	schemeBytesMax = 64
	// schemesMax is the contract's bound for the digests of one event.
	schemesMax = 8
	// pointersMax bounds the pointers of one scheme.
	pointersMax = 256
)

// Config describes a scheme.
type Config struct {
	// Schema names what the documents are, such as "order": characters of
	// [A-Za-z0-9._-]. With Version it makes the scheme "jcs-sha256/order.v2", of
	// at most 64 bytes.
	Schema string
	// Version is of the schema and of the selection below; 1 or more.
	Version int
	// Include are JSON pointers (RFC 6901) to what counts; a document without one
	// of them is refused. Everything counts when Include and Optional are empty.
	// Objects on the way to what counts do not count themselves.
	Include []string
	// Optional is as Include, for what may be missing. A document with nothing of
	// either is refused.
	Optional []string
	// Exclude are pointers to what does not count, within what is included.
	// Where they are missing there is nothing to leave out.
	//
	// Pointers lead through objects. An array counts as a whole or not at all: an
	// index says where something stands, not what it is, and a document whose
	// array a pointer leads into is refused.
	Exclude []string
}

// Scheme makes digests. It does not change and is safe for concurrent use.
type Scheme struct {
	name   string
	choice selection
}

// New returns the scheme, or all faults of its configuration: bad names, bad
// pointers, pointers that say the same twice, contradict each other or have no
// effect.
func New(c Config) (*Scheme, error) {
	name, err := schemeName(c.Schema, c.Version)
	choice, faults := newSelection(&c)
	if err = errors.Join(err, faults); err != nil {
		return nil, fmt.Errorf("digest: new scheme: %w", err)
	}
	return &Scheme{name, choice}, nil
}

func schemeName(schema string, version int) (string, error) {
	name := schemePrefix + schema + ".v" + strconv.Itoa(version)
	switch {
	case schema == "" || strings.ContainsFunc(schema, notNameRune):
		return "", errors.New("schema must be characters of [A-Za-z0-9._-]")
	case version < 1 || version > math.MaxInt32:
		return "", errors.New("version must be 1 or more")
	case len(name) > schemeBytesMax:
		return "", fmt.Errorf("scheme %s must be at most %d bytes", name, schemeBytesMax)
	}
	return name, nil
}

func notNameRune(r rune) bool {
	letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
	return !letter && (r >= utf8.RuneSelf || !strings.ContainsRune("._-", r))
}

// String returns the name of the scheme: "jcs-sha256/order.v2".
func (s *Scheme) String() string { return s.name }

// JSON returns the digest of a JSON document, or an [*Error].
func (s *Scheme) JSON(document []byte) (warifu.Digest, error) {
	root, err := parse(document, false)
	if err != nil {
		return warifu.Digest{}, err
	}
	return s.sum(&root)
}

// Value returns the digest of what encoding/json makes of v, or an [*Error]. It
// refuses what encoding/json changes in silence: text that is not UTF-8. A
// []byte is refused too: documents go to JSON, and a json.RawMessage is one.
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
// such as a 64-bit ID, as it is written. The result is then not RFC 8785. For any
// document that Canonical accepts, both return the same text.
func (s *Scheme) CanonicalLossless(document []byte) ([]byte, error) {
	root, err := parse(document, false)
	if err != nil {
		return nil, err
	}
	return s.canonical(&root, true)
}

func (s *Scheme) canonical(root *node, lossless bool) ([]byte, error) {
	chosen, err := s.choice.of(root)
	if err != nil {
		return nil, err
	}
	return canonical(chosen, lossless)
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

// JSON returns the digest of a whole JSON document: Scheme.JSON of a scheme
// without a selection. Schema and version are as in [Config].
func JSON(schema string, version int, document []byte) (warifu.Digest, error) {
	s, err := New(Config{Schema: schema, Version: version})
	if err != nil {
		return warifu.Digest{}, err
	}
	return s.JSON(document)
}

// Value is JSON for what encoding/json makes of v: see [Scheme.Value].
func Value(schema string, version int, v any) (warifu.Digest, error) {
	s, err := New(Config{Schema: schema, Version: version})
	if err != nil {
		return warifu.Digest{}, err
	}
	return s.Value(v)
}

// Raw returns the SHA-256 of the bytes as they are, under the scheme
// "raw-sha256": for content that redeliveries repeat byte for byte.
func Raw(content []byte) warifu.Digest { return digestOf(SchemeRaw, content) }

// Canonical returns the canonical form of a whole JSON document, or an [*Error].
func Canonical(document []byte) ([]byte, error) { return (&Scheme{}).Canonical(document) }
