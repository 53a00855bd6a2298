package claimfile

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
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
// marker, and for what a change of the encoding does to characters outside ASCII.
func shows(got, value string) bool {
	want := cell(value)
	if got == want {
		return true
	}
	for _, form := range []string{want, strings.TrimSpace(strings.TrimPrefix(want, textMarker))} {
		if norm.NFC.String(got) == norm.NFC.String(form) || got == strings.TrimSpace(fromWindows1252(form)) ||
			showsWithLosses(got, form, "?") || showsWithLosses(got, form, "??") {
			return true
		}
	}
	return false
}

// showsWithLosses reports whether got is want, after a legacy encoding has replaced the characters
// that it lacks with question marks. Programs differ in what they write for a character that takes
// two UTF-16 units.
func showsWithLosses(got, want, forPair string) bool {
	for _, r := range want {
		rest, ok := strings.CutPrefix(got, string(r))
		switch {
		case ok:
		case r > 0xffff:
			rest, ok = strings.CutPrefix(got, forPair)
		case r >= utf8.RuneSelf:
			rest, ok = strings.CutPrefix(got, "?")
		}
		if !ok {
			return false
		}
		got = rest
	}
	return got == ""
}

// fromWindows1252 decodes the bytes of s. Like Windows, it reads the five unassigned bytes as
// control characters.
func fromWindows1252(s string) string {
	var b strings.Builder
	for i := range len(s) {
		r := charmap.Windows1252.DecodeByte(s[i])
		if r == utf8.RuneError {
			r = rune(s[i])
		}
		b.WriteRune(r)
	}
	return b.String()
}
