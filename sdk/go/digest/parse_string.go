package digest

import (
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// str parses a JSON string and returns it unescaped.
func (p *parser) str() (string, error) {
	p.pos++
	start := p.pos
	for c := p.peek(); c >= ' ' && c < utf8.RuneSelf && c != '"' && c != '\\'; c = p.peek() {
		p.pos++
	}
	if p.peek() == '"' { // fast path: ASCII without escapes
		p.pos++
		return p.text[start : p.pos-1], nil
	}
	out := []byte(p.text[start:p.pos])
	for {
		switch c := p.peek(); {
		case c == '"':
			p.pos++
			return string(out), nil
		case c == '\\':
			r, err := p.escape()
			if err != nil {
				return "", err
			}
			out = utf8.AppendRune(out, r)
		case c < ' ': // a control character or the end of the input
			return "", p.fail(Syntax)
		default:
			r, size := utf8.DecodeRuneInString(p.text[p.pos:])
			if r == utf8.RuneError && size == 1 {
				return "", p.fail(UTF8)
			}
			out = append(out, p.text[p.pos:p.pos+size]...)
			p.pos += size
		}
	}
}

var escapes = map[byte]rune{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// escape parses one escape sequence, or two that form a surrogate pair.
func (p *parser) escape() (rune, error) {
	start := p.pos
	p.pos++
	if r, ok := escapes[p.peek()]; ok {
		p.pos++
		return r, nil
	}
	p.pos = start
	r, ok := p.codeUnit()
	if !ok {
		return 0, p.fail(Syntax)
	}
	if !utf16.IsSurrogate(r) {
		return r, nil
	}
	if p.peek() == '\\' {
		if low, ok := p.codeUnit(); ok {
			if pair := utf16.DecodeRune(r, low); pair != utf8.RuneError {
				return pair, nil
			}
		}
	}
	p.pos = start
	return 0, p.fail(Surrogate)
}

// codeUnit parses \uXXXX. If that fails, it does not advance.
func (p *parser) codeUnit() (rune, bool) {
	const size = len(`\uXXXX`)
	if len(p.text)-p.pos < size || p.text[p.pos+1] != 'u' {
		return 0, false
	}
	r, err := strconv.ParseUint(p.text[p.pos+2:p.pos+size], 16, 16)
	if err != nil {
		return 0, false
	}
	p.pos += size
	return rune(r), true
}
