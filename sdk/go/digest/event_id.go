package digest

import (
	"strconv"
	"strings"
)

// Key joins parts into a composite event ID. It prefixes each part with its length in
// bytes and a colon, so different lists never give the same ID. For example, "ab" and
// "c" give "2:ab1:c". Event IDs are limited to 512 bytes, so hash a longer key first.
func Key(parts ...string) string {
	var b strings.Builder
	for _, p := range parts {
		b.WriteString(strconv.Itoa(len(p)))
		b.WriteByte(':')
		b.WriteString(p)
	}
	return b.String()
}
