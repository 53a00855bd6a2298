package idemhttp

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/digest"
)

func TestKeyHeaderIsBareOrQuotedPrintableASCII(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		value, key string // "": invalid
	}{
		{`"8e03978e-40d5-43dd-bc93-6894a57f9324"`, "8e03978e-40d5-43dd-bc93-6894a57f9324"},
		{"8e03978e-40d5-43dd-bc93-6894a57f9324", "8e03978e-40d5-43dd-bc93-6894a57f9324"},
		{` "a" `, "a"},
		{`"a\"b\\c"`, `a"b\c`},
		{`a"b\c`, `a"b\c`},
		{"a, b", "a, b"},
		{strings.Repeat("k", 255), strings.Repeat("k", 255)},
		{`"` + strings.Repeat("k", 255) + `"`, strings.Repeat("k", 255)},
		{strings.Repeat("k", 256), ""},
		{`"` + strings.Repeat("k", 256) + `"`, ""},
		{"", ""},
		{`""`, ""},
		{`"`, ""},
		{`"a`, ""},
		{`"a" "b"`, ""},
		{`"a", "b"`, ""},
		{`"a";v=1`, ""},
		{`"a\b"`, ""},
		{`"a\`, ""},
		{"schlüssel", ""},
		{"a\tb", ""},
		{"\"a\tb\"", ""},
		{"a\x7f", ""},
	} {
		key, err := parseKey(c.value)
		if key != c.key || (err == nil) != (c.key != "") || err != nil && !errors.Is(err, ErrInvalidKey) {
			t.Errorf("parseKey(%q) = %q, %v; want %q", c.value, key, err, c.key)
		}
	}
}

// An accepted key is printable and within the size limit, and parses the same when it is quoted.
func FuzzKeyHeader(f *testing.F) {
	for _, s := range []string{`"a"`, "a", `"a\"b"`, `"a\\"`, `"`, `"a";v`, "\x00", `a"`} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, value string) {
		key, err := parseKey(value)
		if err != nil {
			return
		}
		if key == "" || len(key) > keyBytesMax || strings.ContainsFunc(key, notPrintable) {
			t.Fatalf("parseKey(%q) = %q, want a printable key of 1 to keyBytesMax bytes", value, key)
		}
		quoted := `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(key) + `"`
		if again, err := parseKey(quoted); again != key || err != nil {
			t.Fatalf("%q parses to %q, but its quoted form %s parses to %q, %v", value, key, quoted, again, err)
		}
		if trimmed := strings.Trim(value, " \t"); trimmed[0] != '"' && trimmed != key {
			t.Fatalf("the bare value %q parses to %q, want it only trimmed", value, key)
		}
	})
}

func TestJSONPointerExtractsOnlyUnambiguousStringsAndIntegers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		pointer, body, key string
		err                error
	}{
		{"/id", `{"id":"order-7"}`, "order-7", nil},
		{"/id", `{"id":1042}`, "1042", nil},
		{"/id", `{"id":123456789012345678901234567890}`, "123456789012345678901234567890", nil},
		{"/id", `{"id":"ü"}`, "ü", nil},
		{"/order/lines/1/id", `{"order":{"lines":[{"id":"a"},{"id":"b"}]}}`, "b", nil},
		{"/a~1b/~0c", `{"a/b":{"~c":"x"}}`, "x", nil},
		{"/", `{"":"x"}`, "x", nil},
		{"/id", `{"other":[{"id":"y"},{"id":"y"}],"id":"x"}`, "x", nil},
		{"/id", `{"ID":"x"}`, "", ErrNoKey},
		{"/id", `{}`, "", ErrNoKey},
		{"/id", `{"id":null}`, "", ErrNoKey},
		{"/id/x", `{"id":"x"}`, "", ErrNoKey},
		{"/01", `["a","b"]`, "", ErrNoKey},
		{"/id", ``, "", ErrInvalidKey},
		{"/id", `id=x`, "", ErrInvalidKey},
		{"/id", `{"id":"x"} {}`, "", ErrInvalidKey},
		{"/id", "{\"id\":\"\xff\"}", "", ErrInvalidKey},
		{"/id", `{"id":"x","id":"y"}`, "", ErrInvalidKey},
		{"/id", `{"id":null,"id":"y"}`, "", ErrInvalidKey},
		{"/id", `{"id":"x","\u0069d":"y"}`, "", ErrInvalidKey},
		{"/id", `{"id":""}`, "", ErrInvalidKey},
		{"/id", `{"id":"a\ud800"}`, "", ErrInvalidKey}, // every lone surrogate would decode to the same key
		{"/id", `{"id":true}`, "", ErrInvalidKey},
		{"/id", `{"id":1.0}`, "", ErrInvalidKey},
		{"/id", `{"id":1e3}`, "", ErrInvalidKey},
		{"/id", `{"id":-0}`, "", ErrInvalidKey},
		{"/id", `{"id":{"x":1}}`, "", ErrInvalidKey},
		{"/id", `{"id":["x"]}`, "", ErrInvalidKey},
		{"/id", `{"id":"a\nb"}`, "", ErrInvalidKey},
		{"/id", `{"id":"` + strings.Repeat("k", 256) + `"}`, "", ErrInvalidKey},
	} {
		e := JSONPointer(c.pointer)
		if err := e.check(); err != nil {
			t.Fatal(err)
		}
		key, err := e.extract(nil, []byte(c.body))
		if key != c.key || !errors.Is(err, c.err) {
			t.Errorf("%s in %s: %q, %v; want %q, %v", c.pointer, c.body, key, err, c.key, c.err)
		}
	}
}

func TestCompositeKeyKeepsTheBoundariesOfItsParts(t *testing.T) {
	t.Parallel()
	e := Composite(Header("X-Shop"), JSONPointer("/id"))
	get := func(shop, body string) (string, error) {
		return e.extract(&http.Request{Header: http.Header{"X-Shop": {shop}}}, []byte(body))
	}
	one, err1 := get("ab", `{"id":"c"}`)
	two, err2 := get("a", `{"id":"bc"}`)
	if err := errors.Join(err1, err2); err != nil || one == two || one != digest.Key("ab", "c") || one != "2:ab1:c" {
		t.Errorf("keys = %q and %q, %v; want 2:ab1:c and a different key", one, two, err)
	}
	if _, err := get("ab", `{}`); !errors.Is(err, ErrNoKey) {
		t.Errorf("with a missing part: %v, want ErrNoKey", err)
	}
	if _, err := get("", `{"id":"c"}`); !errors.Is(err, ErrInvalidKey) {
		t.Errorf("with an empty part: %v, want ErrInvalidKey", err)
	}
	if !e.needsBody || e.header != "" {
		t.Error("want the extractor to need the body and have no header to echo")
	}
}

func TestEmptyKeyFromExtractFuncIsNoKey(t *testing.T) {
	t.Parallel()
	e := ExtractFunc(func(*http.Request, []byte) (string, error) { return "", nil })
	if _, err := e.extract(nil, nil); !errors.Is(err, ErrNoKey) {
		t.Errorf("extract = %v, want ErrNoKey, because all requests would share an empty key", err)
	}
}

func TestDifferentRequestsGetDifferentEventIDs(t *testing.T) {
	t.Parallel()
	seen := map[string][]string{}
	for _, parts := range [][]string{
		{"acme", "POST", "/orders", "k"}, {"acmeP", "OST", "/orders", "k"}, {"acme", "POST", "/order", "sk"},
		{"acme", "PATCH", "/orders", "k"}, {"", "acmePOST", "/orders", "k"}, {"acme", "POST", "/orders", "K"},
		{strings.Repeat("a", 2000), "POST", "/orders", "k"}, {"acme\x00", "POST", "/orders", "k"},
	} {
		id := EventID(parts[0], parts[1], parts[2], parts[3])
		if seen[id] != nil || len(id) > 512 {
			t.Errorf("%q has event ID %s, already used by %q; want a unique ID of at most 512 bytes", parts, id, seen[id])
		}
		seen[id] = parts
	}
}
