package digest

import (
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// selector extracts the parts of a document that a digest covers.
type selector struct {
	include  []pointer // empty to include the whole document
	exclude  []pointer
	included *trie // nil if include is empty
	excluded *trie // nil if exclude is empty
}

type pointer struct {
	text     string
	names    []string
	optional bool
}

// trie indexes pointers by their member names. end marks a node at which a pointer ends.
type trie struct {
	end  bool
	next map[string]*trie
}

func newSelector(c *Config) (selector, error) {
	var s selector
	if n := len(c.Include) + len(c.Optional) + len(c.Exclude); n > pointersMax {
		return s, fmt.Errorf("a scheme must have at most %d pointers in total", pointersMax)
	}
	var errs []error
	read := func(texts []string, optional bool) (pointers []pointer) {
		for _, text := range texts {
			names, err := splitPointer(text)
			errs = append(errs, err)
			pointers = append(pointers, pointer{text, names, optional})
		}
		return pointers
	}
	s.include = append(read(c.Include, false), read(c.Optional, true)...)
	s.exclude = read(c.Exclude, false)
	if err := errors.Join(errs...); err != nil {
		return s, err
	}
	s.included, s.excluded = buildTrie(s.include), buildTrie(s.exclude)
	return s, errors.Join(overlaps(s.include), overlaps(s.exclude), contradictions(s.include, s.exclude))
}

// splitPointer returns the unescaped member names of a JSON pointer.
func splitPointer(text string) ([]string, error) {
	if text == "" || text[0] != '/' || !utf8.ValidString(text) {
		return nil, fmt.Errorf("pointer %q: must start with / and be UTF-8; leave Include empty for the whole document", text)
	}
	if strings.Count(text, "~") != strings.Count(text, "~0")+strings.Count(text, "~1") {
		return nil, fmt.Errorf("pointer %q: ~ must be followed by 0 or 1", text)
	}
	return slices.Collect(jsontext.Pointer(text).Tokens()), nil
}

// covers reports whether p equals q or is an ancestor of q.
func (p *pointer) covers(q *pointer) bool {
	return len(p.names) <= len(q.names) && slices.Equal(p.names, q.names[:len(p.names)])
}

func overlaps(pointers []pointer) error {
	var errs []error
	for i := range pointers {
		for j := range pointers {
			if i != j && pointers[i].covers(&pointers[j]) && (i < j || !pointers[j].covers(&pointers[i])) {
				errs = append(errs, fmt.Errorf("pointer %q: already covered by %q", pointers[j].text, pointers[i].text))
			}
		}
	}
	return errors.Join(errs...)
}

func contradictions(include, exclude []pointer) error {
	var errs []error
	for i := range exclude {
		e := &exclude[i]
		within := len(include) == 0
		for j := range include {
			within = within || include[j].covers(e)
			if e.covers(&include[j]) {
				errs = append(errs, fmt.Errorf("pointer %q: included, but excluded by %q", include[j].text, e.text))
			}
		}
		if !within {
			errs = append(errs, fmt.Errorf("pointer %q: excluded, but not inside an included value", e.text))
		}
	}
	return errors.Join(errs...)
}

func buildTrie(pointers []pointer) *trie {
	if len(pointers) == 0 {
		return nil
	}
	root := &trie{next: map[string]*trie{}}
	for i := range pointers {
		at := root
		for _, name := range pointers[i].names {
			if at.next[name] == nil {
				at.next[name] = &trie{next: map[string]*trie{}}
			}
			at = at.next[name]
		}
		at.end = true
	}
	return root
}

func (s *selector) apply(root *node) (*node, error) {
	anyFound := len(s.include) == 0
	for i := range s.include {
		p := &s.include[i]
		found, err := p.lookup(root)
		if err == nil && !found && !p.optional {
			err = &Error{Kind: Missing, Pointer: p.text, Offset: -1}
		}
		if err != nil {
			return nil, err
		}
		anyFound = anyFound || found
	}
	for i := range s.exclude {
		if _, err := s.exclude[i].lookup(root); err != nil {
			return nil, err
		}
	}
	if !anyFound { // otherwise all documents without a selected value would share a digest
		return nil, &Error{Kind: Missing, Offset: -1}
	}
	if s.included == nil && s.excluded == nil {
		return root, nil
	}
	selected, _ := prune(root, s.included, s.excluded)
	return &selected, nil
}

// lookup reports whether the document has a value at p.
func (p *pointer) lookup(at *node) (bool, error) {
	for _, name := range p.names {
		if at.kind == array {
			return false, &Error{Kind: IntoArray, Pointer: p.text, Offset: -1}
		}
		if at.kind != object {
			return false, nil
		}
		i := slices.Index(at.children.names, name)
		if i < 0 {
			return false, nil
		}
		at = &at.children.values[i]
	}
	return true, nil
}

// prune returns the part of n that is included and not excluded, or false if there is none. An
// enclosing object is kept only if it contains an included value.
func prune(n *node, included, excluded *trie) (node, bool) {
	all := included == nil || included.end
	if all && excluded == nil {
		return *n, true
	}
	if n.kind != object {
		return *n, all
	}
	pruned := children{}
	for i, name := range n.children.names {
		in, out := (*trie)(nil), (*trie)(nil)
		if excluded != nil {
			out = excluded.next[name]
		}
		if !all {
			in = included.next[name]
		}
		if out != nil && out.end || !all && in == nil {
			continue
		}
		if kept, ok := prune(&n.children.values[i], in, out); ok {
			pruned.names, pruned.values = append(pruned.names, name), append(pruned.values, kept)
		}
	}
	return node{kind: object, children: &pruned}, all || len(pruned.names) > 0
}
