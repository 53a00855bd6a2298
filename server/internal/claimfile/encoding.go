package claimfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

type encoding uint8

const (
	singleBytes encoding = iota // UTF-8, or the declared Charset
	utf16LE
	utf16BE
)

// detectEncoding looks at the start of a file. Without a byte order mark, UTF-16 shows in the zero
// byte of its first character.
func detectEncoding(data []byte) encoding {
	switch {
	case len(data) < 2:
	case bytes.HasPrefix(data, []byte{0xff, 0xfe}), data[1] == 0:
		return utf16LE
	case bytes.HasPrefix(data, []byte{0xfe, 0xff}), data[0] == 0:
		return utf16BE
	}
	return singleBytes
}

// units returns the UTF-16 units of data, each with the offset at which it ends. It omits byte order
// marks, because Gnumeric writes one into every block of a file.
func (e encoding) units(data []byte) (units []uint16, ends []int) {
	var order binary.ByteOrder = binary.LittleEndian
	if e == utf16BE {
		order = binary.BigEndian
	}
	for end := 2; end <= len(data); end += 2 {
		if unit := order.Uint16(data[end-2:]); unit != '\ufeff' {
			units, ends = append(units, unit), append(ends, end)
		}
	}
	return units, ends
}

// decode returns a copy of data that encoding/csv can split. Old Mac line ends become line feeds.
func (p *Position) decode(data []byte) (text []byte) {
	switch {
	case p.legacy():
		text = p.Declared.decode(data)
	case p.Encoding == singleBytes:
		text = bytes.Clone(data)
	default:
		units, _ := p.Encoding.units(data)
		text = []byte(string(utf16.Decode(units)))
	}
	for i := range text {
		if text[i] == '\r' && !bytes.HasPrefix(text[i+1:], []byte("\n")) {
			text[i] = '\n'
		}
	}
	return text
}

// size returns how many bytes at the start of data decode turned into text.
func (p *Position) size(data, text []byte) int {
	switch {
	case len(text) == 0:
		return 0
	case p.legacy():
		return legacySize(data, text)
	case p.Encoding == singleBytes:
		return len(text)
	}
	_, ends := p.Encoding.units(data)
	return ends[len(utf16.Encode(bytes.Runes(text)))-1]
}

// legacy reports whether the declared charset applies. The file's own signs of Unicode take precedence.
func (p *Position) legacy() bool {
	return p.Declared.table != nil && p.Encoding == singleBytes && !p.Marked
}

func (p *Position) encodingName() string {
	if p.legacy() {
		return p.Declared.name
	}
	return [...]string{singleBytes: "utf-8", utf16LE: "utf-16le", utf16BE: "utf-16be"}[p.Encoding]
}

// firstInvalidLine counts from 1. It returns 0 if all of text is UTF-8.
func firstInvalidLine(text []byte) (number uint32) {
	for line := range bytes.Lines(text) {
		number++
		if !utf8.Valid(line) {
			return number
		}
	}
	return 0
}

func (p *Position) encodingProblem() string {
	const save = `save the file as "CSV UTF-8"`
	switch {
	case p.Marked:
		return "the text is not UTF-8, although the file starts with a UTF-8 byte order mark; retype the line, and " + save
	case p.legacy():
		return fmt.Sprintf("the text is not valid %s; declare the encoding that the file has, or %s", p.Declared.name, save)
	}
	return "the text is not UTF-8; " + save + ", or declare its encoding, such as shift_jis, windows-1251 or windows-1252 " +
		`(--encoding in the CLI, "Encoding" in the console, the field "encoding" in the API)`
}

func cleanCell(s string) string { return strings.TrimSpace(strings.TrimPrefix(s, byteOrderMark)) }
