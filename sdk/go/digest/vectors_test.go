package digest

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"math"
	"os"
	"strconv"
	"testing"
)

// loadVectors reads a file of sdk/vectors, which all SDKs share. It rejects unknown fields, so
// that a case cannot pass because a part of it was ignored.
func loadVectors[T any](t testing.TB, file string) (cases T) {
	t.Helper()
	text, err := os.ReadFile("../testdata/vectors/" + file)
	if err != nil {
		t.Fatal(err)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&cases); err != nil {
		t.Fatal(err)
	}
	return cases
}

// selectionCase has the JSON pointers that select which parts of a document are hashed.
type selectionCase struct {
	Include  []string `json:"include"`
	Optional []string `json:"optional"`
	Exclude  []string `json:"exclude"`
}

type documentCase struct {
	selectionCase
	Name      string `json:"name"`
	Input     string `json:"input"`
	Bytes     []byte `json:"input_base64"`
	Canonical string `json:"canonical"`
	SHA256    string `json:"sha256"`
	Error     Kind   `json:"error"`
	Pointer   string `json:"pointer"`
}

func (c *documentCase) document() []byte {
	if c.Bytes != nil {
		return c.Bytes
	}
	return []byte(c.Input)
}

type schemeCase struct {
	selectionCase
	Name    string `json:"name"`
	Schema  string `json:"schema"`
	Version int    `json:"version"`
	Scheme  string `json:"scheme"`
	Refused bool   `json:"refused"`
}

type rawCase struct {
	Name   string `json:"name"`
	Input  []byte `json:"input_base64"`
	Scheme string `json:"scheme"`
	SHA256 string `json:"sha256"`
}

type digestFile struct {
	Format  int            `json:"format"`
	Cases   []documentCase `json:"cases"`
	Schemes []schemeCase   `json:"schemes"`
	Raw     []rawCase      `json:"raw"`
}

func TestJSONDigestsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	file := loadVectors[digestFile](t, "digest.json")
	if len(file.Cases) < 60 || len(file.Schemes) < 20 || len(file.Raw) < 3 {
		t.Fatalf("loaded %d cases, %d schemes and %d raw cases, want at least 60, 20 and 3", len(file.Cases), len(file.Schemes), len(file.Raw))
	}
	kinds := map[Kind]bool{}
	for _, c := range file.Cases {
		kinds[c.Error] = true
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			s := newTestScheme(t, Config{Include: c.Include, Optional: c.Optional, Exclude: c.Exclude})
			if (c.Error == "") != (c.Canonical != "") {
				t.Fatal("the case must specify either a canonical text or an error")
			}
			if c.Error != "" {
				wantRejected(t, s, &c)
				return
			}
			text, err := s.Canonical(c.document())
			if err != nil || string(text) != c.Canonical {
				t.Errorf("canonical form\n%s, want\n%s: %v", text, c.Canonical, err)
			}
			d, err := s.JSON(c.document())
			if err != nil || hex.EncodeToString(d.Value) != c.SHA256 || d.Scheme != "jcs-sha256/test.v1" {
				t.Errorf("%s %x, want %s: %v", d.Scheme, d.Value, c.SHA256, err)
			}
			checkCanonical(t, text)
		})
	}
	for kind := range kindTexts {
		if !kinds[kind] && kind != Unencodable { // only a Go value can be unencodable
			t.Errorf("no vector covers the error kind %s", kind)
		}
	}
}

func newTestScheme(t testing.TB, c Config) *Scheme {
	t.Helper()
	c.Schema, c.Version = "test", 1
	s, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func wantRejected(t *testing.T, s *Scheme, c *documentCase) {
	t.Helper()
	d, err := s.JSON(c.document())
	refused, ok := errors.AsType[*Error](err)
	if !ok || refused.Kind != c.Error || refused.Pointer != c.Pointer || d.Value != nil {
		t.Errorf("%v, %v; want %s at %q", d, err, c.Error, c.Pointer)
	}
}

// checkCanonical checks that neither Canonical nor the standard library changes text.
func checkCanonical(t *testing.T, text []byte) {
	t.Helper()
	again, err := Canonical(text)
	if err != nil || !bytes.Equal(again, text) {
		t.Errorf("canonicalizing again = %s, %v; want the same text", again, err)
	}
	if other, err := rfc8785(text); !hasUnsafeInteger(text) && (err != nil || !bytes.Equal(other, text)) {
		t.Errorf("rfc8785 = %s, %v; want the same text", other, err)
	}
}

func rfc8785(document []byte) ([]byte, error) {
	text := jsontext.Value(document).Clone()
	err := text.Canonicalize()
	return text, err
}

// hasUnsafeInteger reports whether a document has an integer that RFC 8785 would round.
func hasUnsafeInteger(document []byte) bool {
	d := json.NewDecoder(bytes.NewReader(document))
	d.UseNumber()
	for token, err := d.Token(); err == nil; token, err = d.Token() {
		if n, ok := token.(json.Number); ok {
			if _, kind := canonicalNumber(string(n)); kind == Integer {
				return true
			}
		}
	}
	return false
}

func TestSchemeNamesMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	for _, c := range loadVectors[digestFile](t, "digest.json").Schemes {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			s, err := New(Config{Schema: c.Schema, Version: c.Version, Include: c.Include, Optional: c.Optional, Exclude: c.Exclude})
			if c.Refused != (err != nil) || err == nil && s.String() != c.Scheme {
				t.Errorf("New = %v, %v; want scheme %q, refused %t", s, err, c.Scheme, c.Refused)
			}
		})
	}
}

func TestRawDigestsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	for _, c := range loadVectors[digestFile](t, "digest.json").Raw {
		if d := Raw(c.Input); d.Scheme != c.Scheme || hex.EncodeToString(d.Value) != c.SHA256 {
			t.Errorf("%s: Raw = %s %x, want %s %s", c.Name, d.Scheme, d.Value, c.Scheme, c.SHA256)
		}
	}
}

// The vectors are the table of RFC 8785, appendix B. A double that formats as an integer beyond
// 2^53-1 has a canonical form, but this package rejects it.
func TestNumberFormattingMatchesRFC8785(t *testing.T) {
	t.Parallel()
	file := loadVectors[struct {
		Format int `json:"format"`
		Cases  []struct {
			Bits  string `json:"ieee754"`
			Text  string `json:"text"`
			Error string `json:"error"`
		} `json:"cases"`
	}](t, "numbers.json")
	if len(file.Cases) < 24 {
		t.Fatalf("loaded %d cases, want at least 24", len(file.Cases))
	}
	for _, c := range file.Cases {
		bits, err := strconv.ParseUint(c.Bits, 16, 64)
		if err != nil {
			t.Fatal(err)
		}
		f := math.Float64frombits(bits)
		if c.Error == "NOT_FINITE" { // JSON cannot express it
			continue
		}
		// Parse both the shortest and the full decimal form of the double.
		for _, written := range []string{strconv.FormatFloat(f, 'e', -1, 64), strconv.FormatFloat(f, 'e', 800, 64)} {
			got, kind := canonicalNumber(written)
			if string(kind) != c.Error || kind == "" && got != c.Text {
				t.Errorf("%s: %s %s, want %s %s", c.Bits, got, kind, c.Text, c.Error)
			}
		}
	}
}

func TestCompositeKeysMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	file := loadVectors[struct {
		Format int `json:"format"`
		Cases  []struct {
			Parts []string `json:"parts"`
			Key   string   `json:"key"`
		} `json:"cases"`
	}](t, "keys.json")
	seen := map[string]bool{}
	for _, c := range file.Cases {
		if got := Key(c.Parts...); got != c.Key || seen[got] {
			t.Errorf("Key(%q) = %q, want the unique key %q", c.Parts, got, c.Key)
		}
		seen[c.Key] = true
	}
	if len(seen) < 10 {
		t.Errorf("loaded %d distinct keys, want at least 10", len(seen))
	}
}
