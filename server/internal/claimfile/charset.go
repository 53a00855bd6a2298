package claimfile

import (
	"cmp"
	"strings"

	xencoding "golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
)

// Charset is an encoding that the sender of a file has declared. The zero value declares none.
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
	case "utf-8":
		return c, true
	case "iso-2022-jp", "replacement", "x-user-defined": // the first keeps state between parts, and the others are not text
		return c, false
	}
	return Charset{name, table}, err == nil
}
