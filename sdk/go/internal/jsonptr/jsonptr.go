// Package jsonptr evaluates JSON pointers (RFC 6901) and rejects ambiguous documents.
package jsonptr

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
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
	path := strings.Split(pointer[1:], "/")
	for i, name := range path {
		for rest := name; ; {
			_, after, found := strings.Cut(rest, "~")
			if !found {
				break
			}
			if after == "" || after[0] != '0' && after[0] != '1' {
				return nil, fmt.Errorf("JSON pointer %q: ~ must be followed by 0 or 1", pointer)
			}
			rest = after
		}
		path[i] = strings.NewReplacer("~1", "/", "~0", "~").Replace(name)
	}
	return path, nil
}

// TrimBOM removes the UTF-8 byte order mark, which some .NET and Windows clients send.
func TrimBOM(body []byte) []byte { return bytes.TrimPrefix(body, []byte("\xef\xbb\xbf")) }

// Lookup returns the value at path: a string, json.Number, bool, nil, map or slice. Member names
// are case-sensitive. A duplicate of a member on the path is an error.
func Lookup(body []byte, path []string) (value any, found bool, err error) {
	body = TrimBOM(body)
	if !utf8.Valid(body) || !json.Valid(body) {
		return nil, false, ErrNotJSON
	}
	raw := json.RawMessage(body)
	for _, name := range path {
		if raw, err = member(raw, name); raw == nil {
			return nil, false, err
		}
	}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	if err := d.Decode(&value); err != nil {
		return nil, false, fmt.Errorf("%w: %w", ErrNotJSON, err)
	}
	return value, true, nil
}

// member returns an object's member or an array's element, or nil if it is absent.
func member(raw json.RawMessage, name string) (json.RawMessage, error) {
	d := json.NewDecoder(bytes.NewReader(raw))
	open, err := d.Token()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotJSON, err)
	}
	if open != json.Delim('{') && open != json.Delim('[') {
		return nil, nil
	}
	var value json.RawMessage
	for i := 0; d.More(); i++ {
		at := strconv.Itoa(i)
		if open == json.Delim('{') {
			token, err := d.Token()
			if err != nil {
				return nil, fmt.Errorf("%w: %w", ErrNotJSON, err)
			}
			at, _ = token.(string) // the names of an object are strings
		}
		var item json.RawMessage
		if err := d.Decode(&item); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrNotJSON, err)
		}
		if at != name {
			continue
		}
		if value != nil {
			return nil, fmt.Errorf("%w: %q", errDuplicate, name)
		}
		value = item
	}
	return value, nil
}
