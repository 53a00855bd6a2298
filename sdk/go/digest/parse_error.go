package digest

import (
	"encoding/json/jsontext"
	"errors"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

var escapedSurrogate = regexp.MustCompile(`^\\u[dD][89a-fA-F][[:xdigit:]]{2}`)

// locate turns the decoder's error into the kind, pointer and offset that every SDK reports. The
// decoder has no such kinds, and it blames other places, such as the comma in [1,].
func (p *parser) locate(err error) *Error {
	pointer, start, want := p.nextToken()
	e := &Error{Kind: Syntax, Pointer: string(pointer), Offset: start}
	cause, ok := errors.AsType[*jsontext.SyntacticError](err)
	if !ok || start == len(p.text) {
		return e
	}
	switch first := p.text[start]; {
	case errors.Is(err, jsontext.ErrDuplicateName):
		name, _ := jsontext.NewDecoder(strings.NewReader(p.text[start:])).ReadValue() // a duplicate is a valid string
		e.Kind, e.Pointer, e.Offset = DuplicateKey, string(cause.JSONPointer), start+len(name)
	case first == '"' && want != wantSeparator:
		e.Offset = int(cause.ByteOffset)
		if r, size := utf8.DecodeRuneInString(p.text[e.Offset:]); r == utf8.RuneError && size == 1 {
			e.Kind = UTF8
		} else if escapedSurrogate.MatchString(p.text[e.Offset:]) {
			e.Kind = Surrogate
		}
	case (first == '-' || first >= '0' && first <= '9') && want == wantValue:
		if e.Offset = int(cause.ByteOffset); errors.Is(err, io.ErrUnexpectedEOF) {
			e.Offset = len(p.text)
		}
	}
	return e
}

type expectation uint8

const (
	wantValue expectation = iota
	wantName
	wantSeparator
)

// nextToken describes what follows the last valid token. The pointer is that of the expected value,
// or else that of the enclosing array or object.
func (p *parser) nextToken() (pointer jsontext.Pointer, start int, want expectation) {
	pointer, start = p.decoder.StackPointer(), p.skipSpace(p.offset())
	container, tokens := p.decoder.StackIndex(p.decoder.StackDepth())
	last, separator := pointer, ","
	if container == '{' && tokens%2 == 1 {
		separator = ":"
	}
	if tokens > 0 {
		if pointer = last.Parent(); !strings.HasPrefix(p.text[start:], separator) {
			return pointer, start, wantSeparator
		}
		start = p.skipSpace(start + 1)
	}
	switch {
	case container == '[':
		return pointer.AppendToken(strconv.FormatInt(tokens, 10)), start, wantValue
	case container == '{' && tokens%2 == 0:
		return pointer, start, wantName
	}
	return last, start, wantValue
}

func (p *parser) skipSpace(at int) int {
	return len(p.text) - len(strings.TrimLeft(p.text[at:], " \t\r\n"))
}
