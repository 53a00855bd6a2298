package digest

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"strings"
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

// parser reads one JSON text. Unlike encoding/json, it rejects duplicate keys and invalid UTF-8.
type parser struct {
	text string
	pos  int
	path path

	fromMarshal bool // json.Marshal produced the text
}

func parse(document []byte, fromMarshal bool) (node, error) {
	p := parser{text: string(document), fromMarshal: fromMarshal}
	root, err := p.value()
	if err != nil {
		return node{}, err
	}
	if p.skipSpace(); p.pos < len(p.text) {
		return node{}, p.fail(Syntax)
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

func (p *parser) fail(k Kind) error {
	return &Error{Kind: k, Pointer: p.path.pointer(), Offset: p.pos}
}

// peek returns the next byte, or NUL at the end. No token starts with NUL.
func (p *parser) peek() byte {
	if p.pos < len(p.text) {
		return p.text[p.pos]
	}
	return 0
}

func (p *parser) skipSpace() {
	for p.peek() == ' ' || p.peek() == '\t' || p.peek() == '\n' || p.peek() == '\r' {
		p.pos++
	}
}

// consume skips white space and then c. It reports whether c was there.
func (p *parser) consume(c byte) bool {
	p.skipSpace()
	if p.peek() != c {
		return false
	}
	p.pos++
	return true
}

func (p *parser) value() (node, error) {
	p.skipSpace()
	switch c := p.peek(); {
	case c == '{':
		return p.container(object, '}')
	case c == '[':
		return p.container(array, ']')
	case c == '"':
		text, err := p.str()
		return node{kind: str, text: text}, err
	case c == '-' || c >= '0' && c <= '9':
		return p.number()
	}
	for _, word := range []string{"true", "false", "null"} {
		if strings.HasPrefix(p.text[p.pos:], word) {
			p.pos += len(word)
			return node{kind: literal, text: word}, nil
		}
	}
	return node{}, p.fail(Syntax)
}

func (p *parser) container(k kind, end byte) (node, error) {
	if len(p.path) >= DepthMax {
		return node{}, p.fail(Depth)
	}
	p.pos++
	n := node{kind: k, children: &children{}}
	if p.consume(end) {
		return n, nil
	}
	var seen map[string]bool
	if k == object {
		seen = map[string]bool{}
	}
	for {
		token := step{index: len(n.children.values)}
		if k == object {
			var err error
			if token, err = p.key(seen); err != nil {
				return node{}, err
			}
			n.children.names = append(n.children.names, token.name)
		}
		p.path = append(p.path, token)
		value, err := p.value()
		if err != nil {
			return node{}, err
		}
		p.path = p.path[:len(p.path)-1]
		n.children.values = append(n.children.values, value)
		if p.consume(end) {
			return n, nil
		}
		if !p.consume(',') {
			return node{}, p.fail(Syntax)
		}
	}
}

// key reads the name of a member, and the colon.
func (p *parser) key(seen map[string]bool) (step, error) {
	if p.skipSpace(); p.peek() != '"' {
		return step{}, p.fail(Syntax)
	}
	name, err := p.str()
	if err != nil {
		return step{}, err
	}
	token := step{name: name, index: -1}
	if seen[name] {
		p.path = append(p.path, token)
		return step{}, p.fail(DuplicateKey)
	}
	seen[name] = true
	if !p.consume(':') {
		return step{}, p.fail(Syntax)
	}
	return token, nil
}

func (p *parser) number() (node, error) {
	start := p.pos
	if p.peek() == '-' {
		p.pos++
	}
	ok := true
	if p.peek() == '0' {
		p.pos++
	} else {
		ok = p.digits()
	}
	if ok && p.peek() == '.' {
		p.pos++
		ok = p.digits()
	}
	if ok && (p.peek() == 'e' || p.peek() == 'E') {
		p.pos++
		if p.peek() == '+' || p.peek() == '-' {
			p.pos++
		}
		ok = p.digits()
	}
	if !ok {
		return node{}, p.fail(Syntax)
	}
	text := p.text[start:p.pos]
	// A document's integers keep their digits. json.Marshal also writes a rounded float64 as digits.
	if !p.fromMarshal && len(text) > safeIntegerCharsMax && !strings.ContainsAny(text, ".eE") {
		return node{kind: literal, text: text}, nil
	}
	return node{kind: number, text: text}, nil
}

// digits skips digits, and reports whether there was at least one.
func (p *parser) digits() bool {
	start := p.pos
	for p.peek() >= '0' && p.peek() <= '9' {
		p.pos++
	}
	return p.pos > start
}
