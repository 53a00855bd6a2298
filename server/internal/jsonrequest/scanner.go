package jsonrequest

import (
	"bytes"
	"encoding/json/jsontext"
	"sync"
)

// scanner reads a request's tokens, and keeps the first syntax error.
type scanner struct {
	decoder jsontext.Decoder
	input   bytes.Buffer
	err     error
}

var scanners = sync.Pool{New: func() any { return new(scanner) }}

// reset starts to read data. It leaves duplicate names and invalid UTF-8 to protojson.
func (s *scanner) reset(data []byte) *scanner {
	s.input, s.err = *bytes.NewBuffer(data), nil
	s.decoder.Reset(&s.input, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	return s
}

// peek returns the kind of the next token, which is invalid after an error.
func (s *scanner) peek() jsontext.Kind {
	if s.err != nil {
		return jsontext.KindInvalid
	}
	return s.decoder.PeekKind()
}

// accept reads the next token if it is of the given kind.
func (s *scanner) accept(kind jsontext.Kind) bool {
	if s.peek() != kind {
		return false
	}
	_, s.err = s.decoder.ReadToken()
	return true
}

// more reports whether the current object or array has another member, and otherwise leaves it.
func (s *scanner) more(end jsontext.Kind) bool { return !s.accept(end) && s.err == nil }

// next returns the next name or value as it is written, or nil after an error.
func (s *scanner) next() (value jsontext.Value) {
	if s.err == nil {
		value, s.err = s.decoder.ReadValue()
	}
	return value
}

// key returns the name of the next member. It fails at once if the colon is missing, so that the
// error blames neither the name nor the value.
func (s *scanner) key() []byte {
	name := unquote(s.next())
	if s.peek() == jsontext.KindInvalid && !bytes.HasPrefix(bytes.TrimSpace(s.decoder.UnreadBuffer()), []byte(":")) {
		s.next()
	}
	return name
}

// unquote resolves the escapes of a string that next returned.
func unquote(raw jsontext.Value) []byte {
	if raw != nil && bytes.IndexByte(raw, '\\') < 0 {
		return raw[1 : len(raw)-1]
	}
	text, _ := jsontext.AppendUnquote(nil, raw) // protojson reports invalid UTF-8
	return text
}
