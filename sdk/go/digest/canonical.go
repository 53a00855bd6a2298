package digest

import (
	"cmp"
	"encoding/json/jsontext"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// integerMax is the largest safe integer: a float64 represents it and all smaller ones exactly.
const integerMax = 1<<53 - 1

// safeIntegerCharsMax is the length up to which an integer cannot exceed integerMax.
const safeIntegerCharsMax = 15

// canonical writes a document in the form of RFC 8785. jsontext.Value.Canonicalize would round large integers.
func canonical(root *node, lossless bool) ([]byte, error) {
	w := writer{lossless: lossless}
	if err := w.node(root); err != nil {
		return nil, err
	}
	return w.text, nil
}

type writer struct {
	text     []byte
	path     path
	lossless bool // copy numbers that have no canonical form
}

func (w *writer) node(n *node) error {
	switch n.kind {
	case literal:
		w.text = append(w.text, n.text...)
	case number:
		text, kind := canonicalNumber(n.text)
		if kind != "" {
			if !w.lossless {
				return &Error{Kind: kind, Pointer: w.path.pointer(), Offset: -1}
			}
			text = n.text
		}
		w.text = append(w.text, text...)
	case str:
		w.str(n.text)
	case array:
		w.text = append(w.text, '[')
		for i := range n.children.values {
			if err := w.child(i > 0, step{index: i}, &n.children.values[i]); err != nil {
				return err
			}
		}
		w.text = append(w.text, ']')
	case object:
		w.text = append(w.text, '{')
		for at, i := range sortedIndexes(n.children.names) {
			if err := w.child(at > 0, step{name: n.children.names[i], index: -1}, &n.children.values[i]); err != nil {
				return err
			}
		}
		w.text = append(w.text, '}')
	}
	return nil
}

func (w *writer) child(needsComma bool, token step, n *node) error {
	if needsComma {
		w.text = append(w.text, ',')
	}
	if token.index < 0 {
		w.str(token.name)
		w.text = append(w.text, ':')
	}
	w.path = append(w.path, token)
	if err := w.node(n); err != nil {
		return err
	}
	w.path = w.path[:len(w.path)-1]
	return nil
}

func sortedIndexes(names []string) []int {
	order := make([]int, len(names))
	for i := range order {
		order[i] = i
	}
	if !slices.IsSortedFunc(names, compareUTF16) {
		slices.SortFunc(order, func(a, b int) int { return compareUTF16(names[a], names[b]) })
	}
	return order
}

// compareUTF16 compares strings by UTF-16 code units, as RFC 8785 requires. That differs from code
// point order only above U+FFFF: those characters start with a surrogate, which sorts before
// U+E000.
func compareUTF16(a, b string) int {
	for a != "" && b != "" {
		x, xSize := utf8.DecodeRuneInString(a)
		y, ySize := utf8.DecodeRuneInString(b)
		if x != y {
			return cmp.Or(cmp.Compare(firstUnit(x), firstUnit(y)), cmp.Compare(x, y))
		}
		a, b = a[xSize:], b[ySize:]
	}
	return cmp.Compare(len(a), len(b))
}

func firstUnit(r rune) rune {
	const highSurrogate = 0xD800
	if r > 0xFFFF {
		return highSurrogate
	}
	return r
}

// canonicalNumber formats a number as ECMAScript does, or returns why it is rejected.
func canonicalNumber(text string) (string, Kind) {
	isInteger := !strings.ContainsAny(text, ".eE")
	if isInteger && len(text) <= safeIntegerCharsMax && text != "-0" {
		return text, "" // fast path: a short integer is already canonical
	}
	f, err := strconv.ParseFloat(text, 64)
	switch {
	case isInteger && math.Abs(f) > integerMax: // includes overflow to infinity
		return "", Integer
	case err != nil, f == 0 && hasNonzeroDigit(text):
		return "", Range
	case f == 0:
		return "0", "" // AppendFloat would keep the sign of -0
	}
	formatted := string(jsontext.AppendFloat(make([]byte, 0, 32), f, 64))
	// Also reject a number such as 1e20, whose canonical form is an unsafe integer. After rounding,
	// it could equal a different integer that another document writes in digits.
	if math.Abs(f) > integerMax && !strings.ContainsAny(formatted, ".e") {
		return "", Integer
	}
	return formatted, ""
}

// hasNonzeroDigit reports whether a number has a nonzero digit before its exponent. That tells
// 1e-999, which underflows to zero, from a true zero such as 0e5.
func hasNonzeroDigit(text string) bool {
	mantissa, _, _ := strings.Cut(strings.ToLower(text), "e")
	return strings.ContainsAny(mantissa, "123456789")
}

func (w *writer) str(s string) {
	w.text, _ = jsontext.AppendQuote(w.text, s) // the parser has rejected invalid UTF-8
}
