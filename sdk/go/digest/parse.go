package digest

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"strings"
	"sync"
	"unicode/utf8"
)

// DepthMax is the maximum nesting depth of arrays and objects.
const DepthMax = 128

type kind uint8

const (
	literal kind = iota // node.text is canonical: true, false, null or a long integer
	number              // node.text is the number as written
	str                 // node.text is the unescaped string
	array
	object
)

// node is a parsed JSON value. It must stay small, because an array of single digits has one node
// for every two bytes of input.
type node struct {
	kind     kind
	text     string
	children *children // set for arrays and objects
}

// children holds an array's elements or an object's members, in document order.
type children struct {
	names  []string // for an object, the name of each value
	values []node
}

// parser reads one JSON text. Its decoder rejects duplicate keys, invalid UTF-8 and unpaired surrogates.
type parser struct {
	decoder jsontext.Decoder
	input   bytes.Buffer
	text    string // the document, which nodes share

	fromMarshal bool // json.Marshal produced the text
}

var parsers = sync.Pool{New: func() any { return new(parser) }}

func (p *parser) reset(document []byte, fromMarshal bool) *parser {
	p.input, p.text, p.fromMarshal = *bytes.NewBuffer(document), string(document), fromMarshal
	p.decoder.Reset(&p.input)
	return p
}

func parse(document []byte, fromMarshal bool) (node, error) {
	p, _ := parsers.Get().(*parser)
	defer func() { parsers.Put(p.reset(nil, false)) }()
	root, err := p.reset(document, fromMarshal).value()
	if err != nil {
		return node{}, err
	}
	if at := p.skipSpace(p.offset()); at < len(p.text) {
		return node{}, &Error{Kind: Syntax, Offset: at}
	}
	return root, nil
}

func parseValue(v any) (node, error) {
	if _, isBytes := v.([]byte); isBytes {
		return node{}, &Error{Kind: Unencodable, Offset: -1}
	}
	document, err := json.Marshal(v)
	if err != nil {
		return node{}, &Error{Kind: Unencodable, Offset: -1, cause: err}
	}
	if bytes.Contains(document, []byte(string(utf8.RuneError))) {
		if err := checkUTF8(v); err != nil {
			return node{}, err
		}
	}
	return parse(document, true)
}

// checkUTF8 encodes v again, to tell a real U+FFFD from one that json.Marshal put in place of invalid UTF-8.
func checkUTF8(v any) error {
	strict := jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.AllowInvalidUTF8(false))
	if _, err := jsonv2.Marshal(v, strict); err == nil {
		return nil
	}
	// Only the errors of version 2 have a location. They cannot decide, because they also cover harmless struct tags.
	_, err := jsonv2.Marshal(v, strict, json.ReportErrorsWithLegacySemantics(false))
	invalid := &Error{Kind: UTF8, Offset: -1}
	if at, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		invalid.Pointer = string(at.JSONPointer)
	}
	return invalid
}

func (p *parser) offset() int { return int(p.decoder.InputOffset()) }

func (p *parser) value() (node, error) {
	next := p.decoder.PeekKind()
	if next == '{' {
		return p.container(object, '}')
	}
	if next == '[' {
		return p.container(array, ']')
	}
	raw, err := p.decoder.ReadValue()
	if err != nil {
		return node{}, p.locate(err)
	}
	text := p.text[p.offset()-len(raw) : p.offset()]
	switch {
	case next == '"' && !strings.Contains(text, `\`):
		return node{kind: str, text: text[1 : len(text)-1]}, nil
	case next == '"':
		unescaped, _ := jsontext.AppendUnquote(make([]byte, 0, len(raw)), raw) // the decoder has validated it
		return node{kind: str, text: string(unescaped)}, nil
	// A document's integers keep their digits. json.Marshal also writes a rounded float64 as digits.
	case next == '0' && (p.fromMarshal || len(text) <= safeIntegerCharsMax || strings.ContainsAny(text, ".eE")):
		return node{kind: number, text: text}, nil
	}
	return node{kind: literal, text: text}, nil
}

func (p *parser) container(k kind, end jsontext.Kind) (node, error) {
	if _, err := p.decoder.ReadToken(); err != nil {
		return node{}, p.locate(err)
	}
	if p.decoder.StackDepth() > DepthMax {
		return node{}, &Error{Kind: Depth, Pointer: string(p.decoder.StackPointer()), Offset: p.offset() - 1}
	}
	c := &children{}
	for p.decoder.PeekKind() != end {
		if k == object {
			name, err := p.value() // the decoder accepts only a string here
			if err != nil {
				return node{}, err
			}
			c.names = append(c.names, name.text)
		}
		value, err := p.value()
		if err != nil {
			return node{}, err
		}
		c.values = append(c.values, value)
	}
	if _, err := p.decoder.ReadToken(); err != nil {
		return node{}, p.locate(err)
	}
	return node{kind: k, children: c}, nil
}
