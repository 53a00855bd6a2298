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

// What encoding/json would change without a word is refused, where it is.
func TestValues(t *testing.T) {
	t.Parallel()
	type order struct {
		ID   uint64         `json:"id"`
		Note string         `json:"note,omitempty"`
		Any  any            `json:"any,omitempty"`
		Map  map[string]int `json:"map,omitempty"`
	}
	for _, tt := range []struct {
		name    string
		value   any
		text    string
		kind    Kind
		pointer string
	}{
		{name: "a struct", value: order{ID: 7, Note: "<b>", Map: map[string]int{"z": 1, "a": 2}}, text: `{"id":7,"map":{"a":2,"z":1},"note":"<b>"}`},
		{name: "raw JSON", value: json.RawMessage(` {"b":1.0,"a":2}`), text: `{"a":2,"b":1}`},
		{name: "U+FFFD itself", value: "\ufffd", text: "\"\ufffd\""},
		{name: "nothing", value: nil, text: "null"},
		{name: "invalid UTF-8", value: order{Note: "a\xffb"}, kind: UTF8, pointer: "/note"},
		{name: "invalid UTF-8 in a name", value: order{Map: map[string]int{"a\xff": 1}}, kind: UTF8, pointer: "/map"},
		{name: "invalid UTF-8 within", value: []any{1, order{Any: []string{"\xed\xa0\x80"}}}, kind: UTF8, pointer: "/1/any/0"},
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
			s := scheme(t, Config{})
			d, err := s.Value(tt.value)
			if tt.kind != "" {
				refused, ok := errors.AsType[*Error](err)
				if !ok || refused.Kind != tt.kind || refused.Pointer != tt.pointer {
					t.Errorf("%v, want %s at %q", err, tt.kind, tt.pointer)
				}
				return
			}
			if want := digestOf("jcs-sha256/test.v1", []byte(tt.text)); err != nil || !bytes.Equal(d.Value, want.Value) {
				t.Errorf("%x, want that of %s: %v", d.Value, tt.text, err)
			}
		})
	}
}

// Errors name members and never hold content.
func TestErrorsHoldNoContent(t *testing.T) {
	t.Parallel()
	for _, document := range []string{`{"pin":"canary\ud800"}`, `{"pin":1234567890123456789.0}`, `{"pin":"canary",}`, `{"pin":canary}`} {
		_, err := JSON("order", 1, []byte(document))
		if err == nil || strings.Contains(err.Error(), "canary") || strings.Contains(err.Error(), "123") {
			t.Errorf("%v", err)
		}
	}
	_, err := JSON("order", 1, []byte(`{"`+strings.Repeat("é", 1000)+`":01}`))
	if err == nil || len(err.Error()) > 2*pointerBytesMax || !utf8.ValidString(err.Error()) {
		t.Errorf("%v", err)
	}
	_, err = JSON("order", 1, []byte(`{"a":[1,`))
	if err == nil || err.Error() != `digest: invalid JSON at "/a/1", byte 8` {
		t.Errorf("%v", err)
	}
}

func TestFaultsOfASchemeAreReportedTogether(t *testing.T) {
	t.Parallel()
	_, err := New(Config{Include: []string{"a", "/b~"}, Exclude: []string{"/c~3"}})
	for _, part := range []string{"schema", `"a"`, `"/b~"`, `"/c~3"`} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("%v does not name %s", err, part)
		}
	}
	if _, err := New(Config{Schema: "s", Version: 1, Exclude: make([]string, pointersMax+1)}); err == nil {
		t.Error("too many pointers are taken")
	}
}

func TestConveniences(t *testing.T) {
	t.Parallel()
	document := []byte(`{"b":1,"a":2}`)
	d, err := JSON("order", 3, document)
	v, errValue := Value("order", 3, map[string]int{"a": 2, "b": 1})
	if err != nil || errValue != nil || d.Scheme != "jcs-sha256/order.v3" || v.Scheme != d.Scheme || !bytes.Equal(d.Value, v.Value) {
		t.Errorf("%v, %v; %v, %v", d, err, v, errValue)
	}
	if _, err := JSON("", 1, document); err == nil {
		t.Error("no schema is taken")
	}
	if _, err := Value("order", 0, 1); err == nil {
		t.Error("version 0 is taken")
	}
}

func TestSet(t *testing.T) {
	t.Parallel()
	older := scheme(t, Config{})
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
		t.Fatalf("%v, %v; %v, %v", first, err, again, errAgain)
	}
	if first[0].Scheme != older.String() || first[1].Scheme != newer.String() ||
		bytes.Equal(first[0].Value, again[0].Value) || !bytes.Equal(first[1].Value, again[1].Value) {
		t.Errorf("%v, %v", first, again)
	}
	if ds, err := both.JSON([]byte(`{"a":1e400}`)); err == nil || ds != nil {
		t.Errorf("%v, %v", ds, err)
	}
	for _, bad := range [][]*Scheme{{}, {nil}, {older, older}, slices.Repeat([]*Scheme{older}, schemesMax+1)} {
		if _, err := NewSet(bad...); err == nil {
			t.Errorf("%v is taken", bad)
		}
	}
}

// compareUTF16 is the order of the units, whatever the characters.
func TestOrderIsThatOfUTF16(t *testing.T) {
	t.Parallel()
	texts := []string{"", "a", "ab", "b", "é", "\ud7ff", "\ue000", "\uffff", "\U00010000", "\U00010001", "😀", "\U0010ffff"}
	for _, p := range texts {
		for _, q := range texts {
			for _, r := range texts {
				a, b := p+q, r+q
				if got, want := compareUTF16(a, b), slices.Compare(utf16.Encode([]rune(a)), utf16.Encode([]rune(b))); got != want {
					t.Errorf("%q to %q is %d, want %d", a, b, got, want)
				}
			}
		}
	}
}
