package claimfile

import (
	"bytes"
	"fmt"
	"slices"
	"unicode/utf8"

	xencoding "golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
)

// encoding is an index of unicodeCharsets. A page token carries it, also to and from a 0.2.0 server.
type encoding uint8

const (
	singleBytes encoding = iota // UTF-8, or a declared legacy encoding
	utf16LE
	utf16BE
)

var unicodeCharsets = []Charset{
	singleBytes: {"utf-8", xencoding.Nop}, // unicode.UTF8 would replace invalid bytes
	utf16LE:     {"utf-16le", unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)},
	utf16BE:     {"utf-16be", unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)},
}

// readMark sets the encoding from the byte order mark at the start of a file, or else from the declaration.
func (p *Position) readMark(data []byte) {
	i := slices.IndexFunc(unicodeCharsets, func(c Charset) bool { return bytes.HasPrefix(data, c.encode(byteOrderMark)) })
	if p.Marked = i == int(singleBytes); i < 0 {
		i = slices.IndexFunc(unicodeCharsets, func(c Charset) bool { return c.name == p.Declared.name })
	}
	p.Encoding = encoding(max(i, 0)) //nolint:gosec // one of three indexes
}

func (p *Position) legacy() bool {
	return p.Declared.table != nil && p.Encoding == singleBytes && !p.Marked
}

func (p *Position) charset() Charset {
	if p.legacy() {
		return p.Declared
	}
	return unicodeCharsets[p.Encoding]
}

// encode takes only text that the charset can hold.
func (c Charset) encode(text string) []byte {
	data, _ := c.table.NewEncoder().Bytes([]byte(text))
	return data
}

// decode returns a copy of data that encoding/csv can split. Old Mac line ends become line feeds.
// Every byte order mark goes, because Gnumeric writes one into each block of a file.
func (p *Position) decode(data []byte) []byte {
	text, _ := p.charset().table.NewDecoder().Bytes(data) // a decoder writes U+FFFD instead of failing
	text = bytes.ReplaceAll(text, []byte(byteOrderMark), nil)
	for i := range text {
		if text[i] == '\r' && !bytes.HasPrefix(text[i+1:], []byte("\n")) {
			text[i] = '\n'
		}
	}
	return text
}

// size returns how many bytes at the start of data became text, which has only whole lines.
func (c Charset) size(data, text []byte) (size int) {
	if len(text) > 0 && !bytes.ContainsAny(text[len(text)-1:], "\r\n") {
		return len(data) // the last line has no end
	}
	cr, lf := c.encode("\r"), c.encode("\n")
	for ends := bytes.Count(text, []byte("\r")) + bytes.Count(text, []byte("\n")); ends > 0 && size < len(data); size += len(lf) {
		if bytes.HasPrefix(data[size:], cr) || bytes.HasPrefix(data[size:], lf) {
			ends--
		}
	}
	return size
}

// checkText returns the first line, counted from 1, that shows a wrong encoding, and its problem.
func (p *Position) checkText(text []byte) (number uint32, problem string) {
	const (
		save  = `save the file as "CSV UTF-8"`
		where = `(--encoding in the CLI, "Encoding" in the console, the field "encoding" in the API)`
	)
	for line := range bytes.Lines(text) {
		number++
		switch {
		case bytes.IndexByte(line, 0) >= 0:
			return number, "the text has NUL bytes, as a workbook or UTF-16 without a byte order mark does; " + save + ", or declare utf-16le or utf-16be " + where
		case p.legacy() && bytes.ContainsRune(line, utf8.RuneError):
			return number, fmt.Sprintf("the text is not valid %s; declare the encoding that the file has, or %s", p.Declared.name, save)
		case utf8.Valid(line):
		case p.Marked:
			return number, "the text is not UTF-8, although the file starts with a UTF-8 byte order mark; retype the line, and " + save
		default:
			return number, "the text is not UTF-8; " + save + ", or declare its encoding, such as shift_jis, windows-1251 or windows-1252 " + where
		}
	}
	return 0, ""
}
