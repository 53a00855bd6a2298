package digest

import (
	"errors"
	"fmt"

	warifu "github.com/warifu/warifu/sdk/go"
)

// Set computes digests for several schemes at once. A scheme is a named, versioned way to hash
// a document. The server compares digests only for the schemes that a claim and a record have
// in common, so a Set lets you migrate to a new scheme without missing mismatches:
//
//  1. Start with all workers sending the old scheme.
//  2. Update the workers to send a Set of the old and new schemes. New records then
//     store both digests.
//  3. Wait one retention period after the last update, so that no record has only
//     the old digest. Then switch the workers to the new scheme alone.
//
// A Set is immutable and safe for concurrent use.
type Set struct{ schemes []*Scheme }

// NewSet returns a Set of 1-8 schemes with distinct names.
func NewSet(schemes ...*Scheme) (*Set, error) {
	if len(schemes) < 1 || len(schemes) > schemesMax {
		return nil, fmt.Errorf("digest: new set: need 1-%d schemes, got %d", schemesMax, len(schemes))
	}
	seen := map[string]bool{}
	for _, s := range schemes {
		if s == nil {
			return nil, errors.New("digest: new set: a scheme is nil")
		}
		if seen[s.name] {
			return nil, fmt.Errorf("digest: new set: duplicate scheme %s; give each field selection its own version", s.name)
		}
		seen[s.name] = true
	}
	return &Set{append([]*Scheme(nil), schemes...)}, nil
}

// JSON returns one digest per scheme, in order. If any scheme rejects the document,
// JSON returns only an error.
func (s *Set) JSON(document []byte) ([]warifu.Digest, error) {
	root, err := parse(document, false)
	if err != nil {
		return nil, err
	}
	return s.sums(&root)
}

// Value is like [Set.JSON] for a Go value. See [Scheme.Value].
func (s *Set) Value(v any) ([]warifu.Digest, error) {
	root, err := parseValue(v)
	if err != nil {
		return nil, err
	}
	return s.sums(&root)
}

func (s *Set) sums(root *node) ([]warifu.Digest, error) {
	sums := make([]warifu.Digest, 0, len(s.schemes))
	for _, scheme := range s.schemes {
		d, err := scheme.sum(root)
		if err != nil {
			return nil, fmt.Errorf("scheme %s: %w", scheme, err)
		}
		sums = append(sums, d)
	}
	return sums, nil
}
