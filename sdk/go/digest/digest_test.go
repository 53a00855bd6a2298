package digest

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

// Value hashes the canonical JSON of a Go value. It rejects a value that encoding/json would
// silently alter, and reports the location.
func TestValueHashesCanonicalJSONOrRejectsLossyInput(t *testing.T) {
	t.Parallel()
	type order struct {
		ID   uint64         `json:"id"`
		Note string         `json:"note,omitempty"`
		Any  any            `json:"any,omitempty"`
		Map  map[string]int `json:"map,omitempty"`
	}
	type quoted struct {
		Text string `json:"text,string"`
	}
	type quotedList struct {
		Items []string `json:"items,string"` //nolint:staticcheck // the option has no effect on a slice
	}
	for _, tt := range []struct {
		name    string
		value   any
		text    string // the expected canonical JSON, if the value is accepted
		kind    Kind
		pointer string
	}{
		{name: "a struct", value: order{ID: 7, Note: "<b>", Map: map[string]int{"z": 1, "a": 2}}, text: `{"id":7,"map":{"a":2,"z":1},"note":"<b>"}`},
		{name: "raw JSON", value: json.RawMessage(` {"b":1.0,"a":2}`), text: `{"a":2,"b":1}`},
		{name: "U+FFFD itself", value: "\ufffd", text: "\"\ufffd\""},
		{name: "nil", value: nil, text: "null"},
		{name: "invalid UTF-8", value: order{Note: "a\xffb"}, kind: UTF8, pointer: "/note"},
		{name: "invalid UTF-8 in a name", value: order{Map: map[string]int{"a\xff": 1}}, kind: UTF8, pointer: "/map"},
		{name: "invalid UTF-8 within", value: []any{1, order{Any: []string{"\xed\xa0\x80"}}}, kind: UTF8, pointer: "/1/any/0"},
		{name: "invalid UTF-8 after a U+FFFD", value: []string{"\ufffd", "\xff"}, kind: UTF8, pointer: "/1"},
		{name: "invalid UTF-8 in raw JSON", value: order{Any: json.RawMessage("[\"\xff\"]")}, kind: UTF8, pointer: "/any/0"},
		{name: "invalid UTF-8 from MarshalText", value: []any{textValue("\xff")}, kind: UTF8, pointer: "/0"},
		{name: "invalid UTF-8 in a quoted field", value: quoted{"\xff"}, kind: UTF8},
		{name: "U+FFFD in a quoted field", value: quoted{"\ufffd"}, text: "{\"text\":\"\\\"\ufffd\\\"\"}"},
		{name: "U+FFFD beside a tag that only version 1 accepts", value: quotedList{Items: []string{"\ufffd"}}, text: "{\"items\":[\"\ufffd\"]}"},
		{name: "a large integer", value: order{ID: 1 << 53}, kind: Integer, pointer: "/id"},
		{name: "a large float", value: []float64{1e20}, kind: Integer, pointer: "/0"},
		{name: "NaN", value: []float64{math.NaN()}, kind: Unencodable},
		{name: "infinity", value: math.Inf(-1), kind: Unencodable},
		{name: "a channel", value: make(chan int), kind: Unencodable},
		{name: "duplicate keys of raw JSON", value: order{Any: json.RawMessage(`{"k":1,"k":1}`)}, kind: DuplicateKey, pointer: "/any/k"},
		{name: "bytes", value: []byte(`{"a":1}`), kind: Unencodable},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s := newTestScheme(t, Config{})
			d, err := s.Value(tt.value)
			if tt.kind != "" {
				refused, ok := errors.AsType[*Error](err)
				if !ok || refused.Kind != tt.kind || refused.Pointer != tt.pointer {
					t.Errorf("Value = %v, want %s at %q", err, tt.kind, tt.pointer)
				}
				return
			}
			if want := digestOf("jcs-sha256/test.v1", []byte(tt.text)); err != nil || !bytes.Equal(d.Value, want.Value) {
				t.Errorf("digest = %x, want that of %s; error: %v", d.Value, tt.text, err)
			}
		})
	}
}

type textValue string

func (v textValue) MarshalText() ([]byte, error) { return []byte(v), nil }

// An error names the member at fault, but never quotes a value.
func TestErrorsHoldNoContent(t *testing.T) {
	t.Parallel()
	for _, document := range []string{`{"pin":"canary\ud800"}`, `{"pin":1234567890123456789.0}`, `{"pin":"canary",}`, `{"pin":canary}`} {
		_, err := JSON("order", 1, []byte(document))
		if err == nil || strings.Contains(err.Error(), "canary") || strings.Contains(err.Error(), "123") {
			t.Errorf("error = %v, want one that quotes no value", err)
		}
	}
	_, err := JSON("order", 1, []byte(`{"`+strings.Repeat("é", 1000)+`":01}`))
	if err == nil || len(err.Error()) > 2*pointerBytesMax || !utf8.ValidString(err.Error()) {
		t.Errorf("error for a long member name = %v, want a truncated, valid UTF-8 message", err)
	}
	_, err = JSON("order", 1, []byte(`{"a":[1,`))
	if err == nil || err.Error() != `digest: invalid JSON at "/a/1", byte 8` {
		t.Errorf("error = %v, want one that locates /a/1 at byte 8", err)
	}
}

func TestNewReportsAllConfigErrorsTogether(t *testing.T) {
	t.Parallel()
	_, err := New(Config{Include: []string{"a", "/b~"}, Exclude: []string{"/c~3"}})
	for _, part := range []string{"schema", `"a"`, `"/b~"`, `"/c~3"`} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("%v does not name %s", err, part)
		}
	}
	if _, err := New(Config{Schema: "s", Version: 1, Exclude: make([]string, pointersMax+1)}); err == nil {
		t.Error("New accepted more than pointersMax pointers")
	}
}

func TestJSONAndValueFunctionsReturnTheSameDigest(t *testing.T) {
	t.Parallel()
	document := []byte(`{"b":1,"a":2}`)
	d, err := JSON("order", 3, document)
	v, errValue := Value("order", 3, map[string]int{"a": 2, "b": 1})
	if err != nil || errValue != nil || d.Scheme != "jcs-sha256/order.v3" || v.Scheme != d.Scheme || !bytes.Equal(d.Value, v.Value) {
		t.Errorf("JSON = %v, %v and Value = %v, %v; want equal digests of scheme jcs-sha256/order.v3", d, err, v, errValue)
	}
	if _, err := JSON("", 1, document); err == nil {
		t.Error("JSON accepted an empty schema name")
	}
	if _, err := Value("order", 0, 1); err == nil {
		t.Error("Value accepted version 0")
	}
}

func TestSetReturnsOneDigestPerScheme(t *testing.T) {
	t.Parallel()
	older := newTestScheme(t, Config{})
	newer, err := New(Config{Schema: "test", Version: 2, Exclude: []string{"/sent"}})
	if err != nil {
		t.Fatal(err)
	}
	both, err := NewSet(older, newer)
	if err != nil {
		t.Fatal(err)
	}
	first, err := both.JSON([]byte(`{"a":1,"sent":1}`))
	again, errAgain := both.Value(map[string]int{"a": 1, "sent": 2})
	if err != nil || errAgain != nil || len(first) != 2 || len(again) != 2 {
		t.Fatalf("JSON = %v, %v and Value = %v, %v; want two digests each", first, err, again, errAgain)
	}
	if first[0].Scheme != older.String() || first[1].Scheme != newer.String() ||
		bytes.Equal(first[0].Value, again[0].Value) || !bytes.Equal(first[1].Value, again[1].Value) {
		t.Errorf("digests = %v and %v, want both schemes in order, equal only under the one that excludes /sent", first, again)
	}
	if ds, err := both.JSON([]byte(`{"a":1e400}`)); err == nil || ds != nil {
		t.Errorf("JSON of an overflowing number = %v, %v; want only an error", ds, err)
	}
	for _, bad := range [][]*Scheme{{}, {nil}, {older, older}, slices.Repeat([]*Scheme{older}, schemesMax+1)} {
		if _, err := NewSet(bad...); err == nil {
			t.Errorf("NewSet(%v) succeeded, want an error", bad)
		}
	}
}

// RFC 8785 sorts member names by UTF-16 code unit, which differs from UTF-8 order above U+FFFF.
func TestCompareUTF16OrdersByCodeUnit(t *testing.T) {
	t.Parallel()
	texts := []string{"", "a", "ab", "b", "é", "\ud7ff", "\ue000", "\uffff", "\U00010000", "\U00010001", "😀", "\U0010ffff"}
	for _, p := range texts {
		for _, q := range texts {
			for _, r := range texts {
				a, b := p+q, r+q
				if got, want := compareUTF16(a, b), slices.Compare(utf16.Encode([]rune(a)), utf16.Encode([]rune(b))); got != want {
					t.Errorf("compareUTF16(%q, %q) = %d, want %d", a, b, got, want)
				}
			}
		}
	}
}
