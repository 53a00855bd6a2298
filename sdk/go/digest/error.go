package digest

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Kind is the reason a document was rejected. All Warifu SDKs use the same values.
type Kind string

// Error kinds.
const (
	// Syntax means that the input is not a single JSON value (RFC 8259).
	Syntax Kind = "SYNTAX"
	// UTF8 means that the input has invalid UTF-8, which parsers often replace with U+FFFD.
	UTF8 Kind = "UTF8"
	// Surrogate means that a string has an unpaired surrogate.
	Surrogate Kind = "SURROGATE"
	// DuplicateKey means that an object has the same key twice.
	DuplicateKey Kind = "DUPLICATE_KEY"
	// Integer means that an integer beyond ±(2^53-1) may have been rounded to a float64.
	Integer Kind = "INTEGER"
	// Range means that a number overflows a float64 or underflows to zero.
	Range Kind = "RANGE"
	// Depth means that the document is nested deeper than [DepthMax].
	Depth Kind = "DEPTH"
	// Missing means that the document lacks a field that the [Scheme] is configured to include.
	Missing Kind = "MISSING"
	// IntoArray means that a JSON pointer in the Scheme's configuration leads into an array.
	IntoArray Kind = "INTO_ARRAY"
	// Unencodable means that a Go value, such as NaN or an infinity, cannot be encoded as JSON.
	Unencodable Kind = "UNENCODABLE"
)

var kindTexts = map[Kind]string{
	Syntax: "invalid JSON", UTF8: "invalid UTF-8", Surrogate: "unpaired surrogate", DuplicateKey: "duplicate object key",
	Integer: "integer magnitude exceeds 2^53-1", Range: "number out of range for a double", Depth: "nesting too deep",
	Missing: "missing a value that the scheme includes", IntoArray: "scheme pointer leads into an array",
	Unencodable: "cannot be encoded as JSON",
}

// Error describes why a document was rejected. It includes member names but never
// values. Retrying with the same document gives the same error.
type Error struct {
	Kind Kind
	// Pointer is the JSON pointer to the invalid value or the value being parsed. For
	// Missing and IntoArray, it is the scheme's pointer. Empty means the whole document.
	Pointer string
	// Offset is the byte offset where parsing stopped, or -1 if parsing succeeded.
	Offset int

	cause error
}

// pointerBytesMax bounds the length of a pointer in an error message.
const pointerBytesMax = 256

// Error describes the problem and its location.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString("digest: " + kindTexts[e.Kind])
	if e.Pointer != "" {
		fmt.Fprintf(&b, " at %q", truncatePointer(e.Pointer))
	}
	if e.Offset >= 0 {
		b.WriteString(", byte " + strconv.Itoa(e.Offset))
	}
	if e.cause != nil {
		b.WriteString(": " + e.cause.Error())
	}
	return b.String()
}

// Unwrap returns the underlying encoding error, if any.
func (e *Error) Unwrap() error { return e.cause }

func truncatePointer(s string) string {
	if len(s) <= pointerBytesMax {
		return s
	}
	end := pointerBytesMax
	for end > 0 && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + "…"
}

// step is one reference token of a pointer: a name, or an index.
type step struct {
	name  string
	index int // -1 for a name
}

type path []step

// pointer formats the path as a JSON pointer (RFC 6901).
func (p path) pointer() string {
	var b strings.Builder
	for _, s := range p {
		b.WriteByte('/')
		if s.index >= 0 {
			b.WriteString(strconv.Itoa(s.index))
		} else {
			b.WriteString(escaper.Replace(s.name))
		}
	}
	return b.String()
}

var escaper = strings.NewReplacer("~", "~0", "/", "~1")
