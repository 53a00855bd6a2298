// Package jsonrequest decodes JSON requests and reports misspelled fields and enum values.
// protojson either rejects every unknown field, which breaks existing clients, or silently discards
// both unknown fields and unknown enum values. This package checks names against the schema first
// and leaves values to protojson.
package jsonrequest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/warifu/warifu/server/fault"
)

// Limits on the unknown field names that are reported back to the client.
const (
	ignoredMax   = 8
	nameBytesMax = 64
)

// Unmarshal decodes data without modifying it. Enum names may omit their prefix and use any letter
// case. An unknown enum value, a malformed value or a misspelled field returns a *fault.Fault.
// Other unknown fields are ignored, and up to 8 of their names are returned in a form that is safe
// for an HTTP header.
func Unmarshal(data []byte, into proto.Message) (ignored []string, err error) {
	data = bytes.TrimPrefix(data, []byte("\ufeff")) // a body that curl read from a file may start with a byte order mark
	s := schemaOf(into.ProtoReflect().Descriptor())
	scan, _ := scanners.Get().(*scanner)
	defer func() { scanners.Put(scan.reset(nil)) }()
	c := checker{scanner: scan.reset(data), data: data, schema: s, present: make([]bool, len(s.all))}
	invalid := c.request()
	wellFormed := c.err == nil
	if wellFormed {
		if invalid != nil {
			return nil, invalid
		}
		for _, w := range c.wrapped {
			if !c.present[w.intended.index] {
				return nil, nearMiss(w.path, w.intended)
			}
		}
	}
	if c.rewritten != nil {
		data = c.rewritten
	}
	err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, into)
	if err == nil && !wellFormed {
		// protojson accepts some malformed numbers. It must then not drop fields that were never checked.
		err = protojson.Unmarshal(data, into)
	}
	if err == nil {
		return c.ignored, nil
	}
	// protojson's error does not say what format is expected. Walk the request again, this time
	// checking values, to produce a better error. A truncated request has no value to blame.
	again := checker{scanner: scan.reset(data), data: data, schema: s, present: c.present, checkValues: true}
	if invalid := again.request(); invalid != nil && !errors.Is(again.err, io.ErrUnexpectedEOF) {
		return nil, invalid
	}
	return nil, err
}

// checker walks one request.
type checker struct {
	*scanner
	data      []byte
	schema    *schema
	present   []bool // which fields the request contains, by field index
	rewritten []byte // a copy of data with short enum names replaced; nil if there are none
	ignored   []string
	wrapped   []wrappedField

	checkValues bool
}

// wrappedField is a known field that was found inside an unknown object, such as dryRun in
// "options":{"dryRun":true}.
type wrappedField struct {
	path     string
	intended *field
}

func (c *checker) request() *fault.Fault {
	if !c.accept('{') {
		return nil // protojson accepts only an object
	}
	return c.object(&c.schema.root)
}

// object checks the members of an object that has been entered.
func (c *checker) object(parent *field) *fault.Fault {
	for c.more('}') {
		name := c.key()
		if c.err != nil {
			break
		}
		var invalid *fault.Fault
		if f := parent.children[string(name)]; f != nil {
			invalid = c.field(f)
		} else {
			invalid = c.unknown(parent, printable(name))
		}
		if invalid != nil {
			return invalid
		}
	}
	return nil //nolint:nilerr // the caller finds a syntax error in c.err
}

func (c *checker) field(f *field) *fault.Fault {
	c.present[f.index] = true
	if !f.list || !c.accept('[') {
		return c.value(f, -1)
	}
	for i := 0; c.more(']'); i++ {
		if invalid := c.value(f, i); invalid != nil {
			return invalid
		}
	}
	return nil
}

// value checks element i of a list, or with a negative i a singular value.
func (c *checker) value(f *field, i int) *fault.Fault {
	switch {
	case f.children != nil && c.accept('{'):
		if invalid := c.object(f); invalid != nil {
			return invalid.Within(f.element(i))
		}
	case f.enum != nil:
		if !c.enum(f.enum) {
			return fault.InvalidBecause(f.element(i), f.enum.rule)
		}
	case c.checkValues && f.format != nil:
		if !f.format.accepts(c.next()) {
			return fault.InvalidBecause(f.element(i), f.format.rule)
		}
	default:
		c.next()
	}
	return nil
}

// enum reports whether the next value belongs to e. A name that protojson would not accept, such as
// one without its prefix, is replaced by its number in c.rewritten.
func (c *checker) enum(e *enum) bool {
	raw := c.next()
	if raw.Kind() != '"' {
		literal := string(raw)
		n, err := strconv.ParseFloat(literal, 64)
		return literal == "null" || err == nil && slices.Contains(e.numbers, n)
	}
	name := unquote(raw)
	if e.canonical[string(name)] {
		return true
	}
	number, ok := e.byName[strings.ToUpper(string(name))]
	if !ok || len(number) > len(raw) {
		return false
	}
	if c.rewritten == nil {
		c.rewritten = bytes.Clone(c.data)
	}
	// Pad the number with spaces, so that positions in protojson's errors still match the original
	// request.
	end := int(c.decoder.InputOffset())
	start := end - len(raw)
	for i := start + copy(c.rewritten[start:], number); i < end; i++ {
		c.rewritten[i] = ' '
	}
	return true
}

// unknown handles a JSON key that is not a field of parent. It rejects a likely misspelling, and
// records any other key as ignored.
func (c *checker) unknown(parent *field, name string) *fault.Fault {
	path := parent.prefix + name
	if !slices.Contains(c.ignored, path) { // check each path once, although every item of a batch may repeat it
		if intended := c.schema.suggest(parent, name); intended != nil {
			return nearMiss(redacted(name), intended)
		}
		if len(c.ignored) < ignoredMax {
			c.ignored = append(c.ignored, path)
		}
	}
	if !c.accept('{') {
		return c.discard(name)
	}
	for c.more('}') {
		inner := printable(c.key())
		if intended := c.schema.unwrap(parent, inner); intended != nil {
			c.wrapped = append(c.wrapped, wrappedField{parent.prefix + "*." + redacted(inner), intended})
			c.next()
		} else if invalid := c.discard(inner); invalid != nil {
			return invalid.Within("*")
		}
	}
	return nil
}

// discard skips the value of an unknown field. It rejects an unsupported dry-run flag or filter,
// because ignoring it would apply an unwanted change.
func (c *checker) discard(name string) *fault.Fault {
	value := c.next()
	if c.schema.bulk && fold(name) == "reference" {
		return fault.InvalidBecause(name, "unknown field; only ListClaims can filter by reference")
	}
	if c.schema.readOnly || string(value) == "false" || string(value) == "null" || !misspells(fold(name), "dryrun") {
		return nil
	}
	return fault.InvalidBecause(name, "unknown field; a dry run is not supported here")
}

func nearMiss(path string, intended *field) *fault.Fault {
	return fault.InvalidBecause(path, fmt.Sprintf("unknown field; did you mean %q?", intended.path))
}

// redacted hides all but the last segment of a dotted name. The other segments may be event IDs,
// and errors are logged.
func redacted(name string) string {
	if i := strings.LastIndexByte(name, '.'); i >= 0 {
		return "*" + name[i:]
	}
	return name
}

// printable bounds a caller's field name and makes it safe for headers and logs.
func printable(name []byte) string {
	if len(name) == 0 {
		return "?"
	}
	return strings.Map(func(r rune) rune {
		if alphanumeric(r) || strings.ContainsRune("_-.$@", r) {
			return r
		}
		return '?'
	}, string(name[:min(len(name), nameBytesMax)]))
}

func alphanumeric(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
}
