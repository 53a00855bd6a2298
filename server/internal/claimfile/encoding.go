package claimfile

import (
	"bytes"
	"encoding/binary"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

type encoding uint8

const (
	singleBytes encoding = iota // UTF-8 or Windows-1252, which cleanCell tells apart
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
func (e encoding) decode(data []byte) []byte {
	text := bytes.Clone(data)
	if e != singleBytes {
		units, _ := e.units(data)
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
func (e encoding) size(data, text []byte) int {
	if e == singleBytes || len(text) == 0 {
		return len(text)
	}
	_, ends := e.units(data)
	return ends[len(utf16.Encode(bytes.Runes(text)))-1]
}

func cleanCell(s string) string {
	if s = strings.TrimPrefix(s, byteOrderMark); !utf8.ValidString(s) {
		s = fromWindows1252(s)
	}
	return strings.TrimSpace(s)
}
