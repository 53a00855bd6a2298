//go:build !race

package input

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"
)

// fileEncodings returns text in the encodings and line endings in which editors and shells save it.
func fileEncodings(t *testing.T, text string) map[string][]byte {
	t.Helper()
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	utf16 := func(order unicode.Endianness) []byte {
		data, err := unicode.UTF16(order, unicode.UseBOM).NewEncoder().Bytes([]byte(crlf))
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	return map[string][]byte{
		"clean": []byte(text), "CRLF": []byte(crlf), "BOM": []byte("\ufeff" + crlf), "no final newline": []byte(strings.TrimSuffix(text, "\n")),
		"UTF-16LE": utf16(unicode.LittleEndian), "UTF-16BE": utf16(unicode.BigEndian),
	}
}

func TestSecretDecodesTextFiles(t *testing.T) {
	t.Parallel()
	for _, secret := range []string{"wf_live_abc", "postgres://u:pässwort鍵@db/x"} {
		for name, data := range fileEncodings(t, secret+"\n") {
			if got, err := Secret(data); got != secret || err != nil {
				t.Errorf("%s: got %q, %v; want %q", name, got, err, secret)
			}
		}
	}
}

func TestTextRefusesOtherEncodingsWithTheLine(t *testing.T) {
	t.Parallel()
	for data, line := range map[string]int{
		"a\x00\n\x00": 1, "\x00a\x00\n": 1, "a\nr\xe9gl\xe9": 2, "\ufeffa\n\xe9": 2, "\x91\x5a\x07\xc3": 1,
		"\xff\xfe\x00\x00a\x00\x00\x00": 1, "\xff\xfea\x00\n\x00b": 2, "\xfe\xff\xd8\x00\x00a": 1, // UTF-32, and damaged UTF-16
	} {
		_, err := Text([]byte(data))
		if got, ok := errors.AsType[*Error](err); !ok || !errors.Is(got, ErrSyntax) || got.Line != line {
			t.Errorf("%q: got %v, want ErrSyntax on line %d", data, err, line)
		}
	}
}

type endlessReader struct{ read int }

func (e *endlessReader) Read(p []byte) (int, error) {
	e.read += len(p)
	return len(p), nil
}

func TestReadStopsAtTheLimit(t *testing.T) {
	t.Parallel()
	var source endlessReader
	if _, err := Read(&source, 1000); !errors.Is(err, ErrTooLarge) || source.read != 1001 {
		t.Errorf("error = %v after %d bytes, want ErrTooLarge after 1001", err, source.read)
	}
	if data, err := Read(strings.NewReader("abc"), 3); err != nil || string(data) != "abc" {
		t.Errorf("input at the limit = %q, error %v; want abc", data, err)
	}
}

type limits struct {
	Keys  int64  `yaml:"keys"`
	Bytes uint32 `yaml:"bytes" unit:"bytes"`
}

type sample struct {
	Name    string        `yaml:"name"`
	Strict  bool          `yaml:"strict"`
	Lease   time.Duration `yaml:"lease"`
	Expires time.Time     `yaml:"expires"`
	Rate    *float64      `yaml:"rate"`
	Items   []sample      `yaml:"items"`
	limits  `yaml:",inline"`
}

func TestYAMLDecodesLenientValuesInEveryEncoding(t *testing.T) {
	t.Parallel()
	const text = `---
# a comment with a` + "\u00a0" + `no-break space
name: 007
strict: "yes"
lease: 1w
expires: 2030-01-02 00:00:00Z
rate: "0.25"
keys: "500"
bytes: 64Mi
items:
  - &base {name: "a` + "\u00a0" + `", lease: 1d, keys: 1e3}
  - {<<: *base, name: b}
  - {<<: [*base], keys: 010}
---
`
	rate := 0.25
	want := sample{
		Name: "007", Strict: true, Lease: 7 * day, Expires: time.Date(2030, 1, 2, 0, 0, 0, 0, time.UTC), Rate: &rate, limits: limits{500, 64 << 20},
		Items: []sample{
			{Name: "a\u00a0", Lease: day, limits: limits{Keys: 1000}},
			{Name: "b", Lease: day, limits: limits{Keys: 1000}},
			{Name: "a\u00a0", Lease: day, limits: limits{Keys: 10}},
		},
	}
	for name, data := range fileEncodings(t, text) {
		var got sample
		if err := YAML(data, &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, want)
		}
	}
}

func TestYAMLErrorsReportKindLineAndKey(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text string
		kind error
		line int
		key  string
	}{
		{"name: a\n---\nstrict: true\n", ErrDocuments, 2, ""},
		{"name: a\n---\n---\nstrict: true\n", ErrDocuments, 3, ""},
		{"name: a\nkeys: 500.000\n", ErrAmbiguous, 2, "keys"},
		{"items:\n  - {}\n  - keys: 0.5\n", ErrFraction, 3, "items[1].keys"},
		{"bytes: 4GiB\n", ErrRange, 1, "bytes"},
		{"name: &n 0.5\nkeys: *n\n", ErrFraction, 1, "keys"},
		{"<<: {keys: 0.5}\n", ErrFraction, 1, "keys"},
		{"lease: 5\n", ErrSyntax, 1, "lease"},
		{"name: [a]\n", ErrSyntax, 1, "name"},
		{"items: a\n", ErrSyntax, 1, "items"},
		{"name: a\nname: b\n", ErrSyntax, 2, ""},
		{"items:\n  - nam: a\n", ErrUnknownKey, 2, "items[0]"},
		{"items:\n\t- name: a\n", ErrWhitespace, 2, ""},
		{"items:\n  - name: a\n\tkeys: 1\n", ErrWhitespace, 3, ""},
		{"items:\n\u00a0\u00a0- name: a\n", ErrWhitespace, 2, ""},
		{"items:\n  -\u00a0name: a\n", ErrWhitespace, 2, "items"},
		{"items:\n  - name: a\n \u00a0  keys: 1\n", ErrWhitespace, 3, ""},
		{"strict: true\nname:\u00a0a\nkeys: 1\n", ErrWhitespace, 2, ""},
		{"name:\u00a0a\n", ErrWhitespace, 1, ""},
		{"name: a\u00a0\n", ErrWhitespace, 1, "name"},
	} {
		for name, data := range fileEncodings(t, c.text) {
			err := YAML(data, &sample{})
			if got, ok := errors.AsType[*Error](err); !ok || !errors.Is(got, c.kind) || got.Line != c.line || got.Key != c.key {
				t.Errorf("%q, %s: got %v; want %v for %q on line %d", c.text, name, err, c.kind, c.key, c.line)
			}
		}
	}
}

func TestYAMLRejectsAliasBombsAndTooManyKeys(t *testing.T) {
	t.Parallel()
	aliases := "items:\n  - &a0 {}\n"
	for i := range 40 {
		aliases += fmt.Sprintf("  - &a%d {items: [*a%d, *a%[2]d]}\n", i+1, i)
	}
	for name, text := range map[string]string{
		"exponential aliases": aliases,
		"recursive alias":     "items: &a [{items: *a}]",
		"many keys":           strings.Repeat("name: a\n", keysMax+1),
	} {
		if err := YAML([]byte(text), &sample{}); !errors.Is(err, ErrTooLarge) {
			t.Errorf("%s: error = %.200v, want ErrTooLarge", name, err)
		}
	}
}
