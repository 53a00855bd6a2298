package adapter

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"unicode/utf8"
)

// JSONBody encodes a value as a message body. It follows encoding/json, but writes each byte of
// invalid UTF-8 as the escape \ufffd. Stored digests cover these bytes, and Go 1.27 omits the escape.
// The value must have an encoding.
func JSONBody(value any, escapeHTML bool) []byte {
	w := &bodyWriter{}
	w.encoder = json.NewEncoder(&w.text)
	w.encoder.SetEscapeHTML(escapeHTML)
	w.value(value)
	return w.text.Bytes()
}

type bodyWriter struct {
	text    bytes.Buffer
	encoder *json.Encoder
}

func (w *bodyWriter) value(value any) {
	switch v := value.(type) {
	case string:
		w.string(v)
	case []any:
		w.text.WriteByte('[')
		for i, item := range v {
			w.separate(i)
			w.value(item)
		}
		w.text.WriteByte(']')
	case map[string]any:
		w.text.WriteByte('{')
		for i, name := range slices.Sorted(maps.Keys(v)) {
			w.separate(i)
			w.string(name)
			w.text.WriteByte(':')
			w.value(v[name])
		}
		w.text.WriteByte('}')
	default:
		w.encode(v)
	}
}

func (w *bodyWriter) separate(index int) {
	if index > 0 {
		w.text.WriteByte(',')
	}
}

func (w *bodyWriter) string(s string) {
	start := w.text.Len()
	w.encode(s)
	if utf8.ValidString(s) {
		return
	}
	// The encoder has written one U+FFFD for each invalid byte and for each real U+FFFD, in order.
	rest := bytes.Clone(w.text.Bytes()[start:])
	w.text.Truncate(start)
	for i, r := range s {
		if r != utf8.RuneError {
			continue
		}
		var before []byte
		before, rest, _ = bytes.Cut(rest, []byte(replacement))
		w.text.Write(before)
		if _, size := utf8.DecodeRuneInString(s[i:]); size == 1 {
			w.text.WriteString(`\ufffd`)
		} else {
			w.text.WriteString(replacement)
		}
	}
	w.text.Write(rest)
}

const replacement = string(utf8.RuneError)

func (w *bodyWriter) encode(value any) {
	if w.encoder.Encode(value) == nil {
		w.text.Truncate(w.text.Len() - 1) // the encoder's newline
	}
}
