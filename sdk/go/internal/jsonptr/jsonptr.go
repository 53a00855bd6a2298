// Package jsonptr evaluates JSON pointers (RFC 6901) and rejects ambiguous documents.
package jsonptr

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// ErrNotJSON means that a document cannot be parsed.
var ErrNotJSON = errors.New("the body is not valid JSON")

var errDuplicate = errors.New("duplicate JSON member")

// Parse reads a JSON pointer (RFC 6901).
func Parse(pointer string) ([]string, error) {
	if !strings.HasPrefix(pointer, "/") {
		return nil, fmt.Errorf("JSON pointer %q must start with a slash", pointer)
	}
	if strings.Count(pointer, "~") != strings.Count(pointer, "~0")+strings.Count(pointer, "~1") {
		return nil, fmt.Errorf("JSON pointer %q: ~ must be followed by 0 or 1", pointer)
	}
	return slices.Collect(jsontext.Pointer(pointer).Tokens()), nil
}

// TrimBOM removes the UTF-8 byte order mark, which some .NET and Windows clients send.
func TrimBOM(body []byte) []byte { return bytes.TrimPrefix(body, []byte("\xef\xbb\xbf")) }

// Lookup returns the value at path: a string, json.Number, bool, nil, map or slice. Member names
// are case-sensitive. A duplicate of a member on the path is an error.
func Lookup(body []byte, path []string) (value any, found bool, err error) {
	raw := TrimBOM(body)
	if !valid(raw) {
		return nil, false, ErrNotJSON
	}
	for _, name := range path {
		var next []byte
		for at, item := range members(raw) {
			if at != name {
				continue
			}
			if next != nil {
				return nil, false, fmt.Errorf("%w: %q", errDuplicate, name)
			}
			next = item
		}
		if raw = next; raw == nil {
			return nil, false, nil
		}
	}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	if err := d.Decode(&value); err != nil {
		return nil, false, fmt.Errorf("%w: %w", ErrNotJSON, err)
	}
	return value, true, nil
}

// lenient accepts duplicate names and unpaired surrogates, which may be in a part that nobody reads.
var lenient = []jsontext.Options{jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)}

func valid(text jsontext.Value) bool { return utf8.Valid(text) && text.IsValid(lenient...) }

// members yields the members of a valid object, or the elements of a valid array by their index.
// The values share the memory of text.
func members(text jsontext.Value) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		container := text.Kind()
		if container != '{' && container != '[' {
			return
		}
		d := jsontext.NewDecoder(bytes.NewBuffer(text), lenient...)
		_, _ = d.ReadToken() // text is valid, so a read fails only at the container's end
		for i := 0; ; i++ {
			var name string
			if container == '[' {
				name = strconv.Itoa(i)
			} else if token, _ := d.ReadToken(); token.Kind() == '"' {
				name = token.String()
			}
			value, err := d.ReadValue()
			if end := int(d.InputOffset()); err != nil || !yield(name, text[end-len(value):end:end]) {
				return
			}
		}
	}
}
