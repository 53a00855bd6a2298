package claimfile

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// textMarker starts a cell that a spreadsheet might not keep as text. The usual apostrophe would not
// do: some programs drop it when they save, and then convert the cell when they open the file again.
const textMarker = "text:"

var (
	// hexID matches UUIDs and hashes, and exponent the few of them that are also numbers.
	hexID    = regexp.MustCompile(`^(?i:[0-9a-f]{8,}(-[0-9a-f]{4,}){4}|[0-9a-f]{8,}[a-f][0-9a-f]*|[0-9]+[a-f][0-9a-f]{8,})$`)
	exponent = regexp.MustCompile(`^[0-9]+[eE][0-9]+$`)
	// convertible matches text that starts with a letter, but is a boolean, a number, a date or an
	// amount in a common language.
	convertible = regexp.MustCompile(`^(?i:` +
		`(true|false|wahr|falsch|vrai|faux|verdadero|verdadeiro|vero|falso|waar|onwaar|nan|inf|infinity)$|` +
		`(j[aä]n|gen|ene|f[eé][bv]|m[aä]r|mrz|mrt|a[pbv]r|ma[yigj]|mei|ju[nli]|giu|lug|aug|ago|aoû|se[pt]|o[ckut]t|nov|d[eéi][czs])` +
		`(uary?|vier|ro|naio|eiro|ruary?|rier|rero|ch|z|s|zo|ço|il|ile|o|gio|e|i|y|n|llet|io|ho|gno|lio|ust|sto|t|` +
		`tember|tembre|tiembre|embro|ober|obre|ubre|ubro|ember|embre|iembre)?[-./, ]*[0-9][-0-9./,: apm]*$|` +
		`(mon|tue|wed|thu|fri|sat|sun)[a-z]*[., ].*[0-9]|` +
		`([a-z]{1,2}[$.]?|usd|eur|gbp|chf|jpy|sek|nok|dkk|pln|czk|zł|kč)[- ]*[0-9][0-9.,' ]*$)`)
)

// cell returns the text that shows s in the file. Most IDs appear as they are.
func cell(s string) string {
	s = escape(s)
	first, _ := utf8.DecodeRuneInString(s)
	switch {
	case s == "", hexID.MatchString(s) && !exponent.MatchString(s):
		return s
	case !unicode.IsLetter(first), convertible.MatchString(s), strings.HasPrefix(s, textMarker):
		return textMarker + s
	}
	return s
}

// escape spells out the characters that a spreadsheet would drop or hide, and the semicolon, which
// Gnumeric does not quote when it is the separator. It also spells out the start of a formula after
// a separator, since a program that splits rows at another one ignores the quotes around the cell.
func escape(s string) string {
	var b strings.Builder
	afterSeparator := false
	for i, r := range s {
		if !unicode.IsPrint(r) || r == ';' || r == ' ' && i == len(s)-1 || afterSeparator && strings.ContainsRune("=+-@＝＋－＠", r) {
			fmt.Fprintf(&b, `\u{%x}`, r)
		} else {
			b.WriteRune(r)
		}
		afterSeparator = strings.ContainsRune(separators, r) || afterSeparator && (r == ' ' || r == '"')
	}
	return b.String()
}

// shows reports whether a cell that was read still shows the exported value. It allows for a removed
// marker, and for another Unicode normalization form.
func shows(got, value string) bool {
	got, want := norm.NFC.String(got), norm.NFC.String(cell(value))
	return got == want || got == strings.TrimSpace(strings.TrimPrefix(want, textMarker))
}
