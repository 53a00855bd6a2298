package jsonrequest

import (
	"bytes"
	"encoding/json"
)

// scanner finds the boundaries of JSON values. Unlike json.Decoder it does not
// allocate per token. It accepts all valid JSON and leaves validation to protojson.
type scanner struct {
	data      []byte
	at        int
	malformed bool
}

// fail moves to the end of the input, which stops every loop.
func (s *scanner) fail() { s.at, s.malformed = len(s.data), true }

// peek skips white space and returns the next byte, or 0 at the end.
func (s *scanner) peek() byte {
	for ; s.at < len(s.data); s.at++ {
		if c := s.data[s.at]; c > ' ' {
			return c
		}
	}
	return 0
}

func (s *scanner) accept(c byte) bool {
	if s.peek() != c {
		return false
	}
	s.at++
	return true
}

func (s *scanner) expect(c byte) bool {
	if !s.accept(c) {
		s.fail()
	}
	return !s.malformed
}

// open enters an object or array and reports whether it has a member.
func (s *scanner) open(opening, closing byte) bool { return s.expect(opening) && !s.accept(closing) }

// next reports whether another member follows.
func (s *scanner) next(closing byte) bool { return !s.accept(closing) && s.expect(',') }

func (s *scanner) key() []byte {
	name := s.text()
	s.expect(':')
	return name
}

// text reads a string and resolves its escapes.
func (s *scanner) text() []byte {
	raw := s.quoted()
	if raw != nil && bytes.IndexByte(raw, '\\') < 0 {
		return raw[1 : len(raw)-1]
	}
	var text string
	if json.Unmarshal(raw, &text) != nil {
		s.fail()
	}
	return []byte(text)
}

// quoted returns a string with its quotes, or nil if there is none.
func (s *scanner) quoted() []byte {
	if !s.expect('"') {
		return nil
	}
	for start := s.at - 1; ; {
		n := bytes.IndexByte(s.data[s.at:], '"')
		if n < 0 {
			s.fail()
			return nil
		}
		s.at += n + 1
		escaped := false
		for i := s.at - 2; s.data[i] == '\\'; i-- {
			escaped = !escaped
		}
		if !escaped {
			return s.data[start:s.at]
		}
	}
}

// skip moves past the next value and returns its raw text. It handles nesting without recursion.
func (s *scanner) skip() []byte {
	s.peek()
	start, end := s.at, s.at
	for depth := 0; ; end = s.at {
		switch c := s.peek(); {
		case c == 0:
			s.fail()
			return nil
		case c == '"':
			s.quoted()
			continue
		case depth == 0 && (c == ',' || c == '}' || c == ']'):
			return s.data[start:end]
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
		}
		s.at++
	}
}
