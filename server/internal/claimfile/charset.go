package claimfile

import (
	"bytes"
	"cmp"
	"strings"
	"unicode/utf8"

	xencoding "golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
)

// Charset is a legacy encoding that the sender of a file has declared. Such encodings cannot be told
// apart by their bytes. The zero value declares none.
type Charset struct {
	name  string
	table xencoding.Encoding
}

// codePages are the Windows names that the WHATWG Encoding Standard lacks.
var codePages = map[string]string{
	"cp874": "windows-874", "cp932": "shift_jis", "windows-932": "shift_jis", "cp936": "gbk", "cp949": "euc-kr", "cp950": "big5",
}

// ParseCharset accepts the labels of the WHATWG Encoding Standard, in any letter case.
func ParseCharset(label string) (c Charset, ok bool) {
	label = strings.ToLower(strings.TrimSpace(label))
	table, err := htmlindex.Get(cmp.Or(codePages[label], label, "utf-8"))
	if err != nil {
		return c, false
	}
	name, err := htmlindex.Name(table)
	switch name {
	case "utf-8", "utf-16le", "utf-16be": // recognized without a declaration
		return c, true
	case "iso-2022-jp", "replacement", "x-user-defined": // the first keeps state between parts, and the others are not text
		return c, false
	}
	return Charset{name, table}, err == nil
}

// decode converts data to UTF-8. A sequence that the encoding does not define becomes invalid UTF-8.
// It decodes each line separately, so that such a sequence cannot swallow a line end.
func (c Charset) decode(data []byte) (text []byte) {
	decoder := c.table.NewDecoder()
	for len(data) > 0 {
		n := bytes.IndexAny(data, lineEnds)
		if n < 0 {
			n = len(data)
		}
		line, err := decoder.Bytes(data[:n])
		if err != nil {
			line = undefined
		}
		end := min(n+1, len(data))
		text = append(text, bytes.ReplaceAll(line, []byte(string(utf8.RuneError)), undefined)...)
		text = append(text, data[n:end]...)
		data = data[end:]
	}
	return text
}

const lineEnds = "\r\n"

var undefined = []byte{0xff}

// legacySize returns how many bytes at the start of data became text, which has only whole lines.
func legacySize(data, text []byte) (size int) {
	if len(bytes.TrimRight(text, lineEnds)) == len(text) {
		return len(data) // the last line has no end
	}
	for range bytes.Count(text, []byte("\r")) + bytes.Count(text, []byte("\n")) {
		size += bytes.IndexAny(data[size:], lineEnds) + 1
	}
	return size
}
