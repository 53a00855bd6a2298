package digest

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
)

// For any accepted document, canonicalization is idempotent, preserves the value that
// encoding/json decodes, and matches the standard library's RFC 8785 implementation.
func FuzzCanonical(f *testing.F) {
	for _, c := range loadVectors[digestFile](f, "digest.json").Cases {
		f.Add(c.document())
	}
	f.Fuzz(func(t *testing.T, document []byte) {
		text, err := Canonical(document)
		if err != nil {
			if text != nil {
				t.Errorf("Canonical returned both %q and error %v, want no text", text, err)
			}
			return
		}
		if again, err := Canonical(text); err != nil || !bytes.Equal(again, text) {
			t.Errorf("%q canonicalizes to %q, and that to %q, %v; want no second change", document, text, again, err)
		}
		if hasUnsafeInteger(document) {
			return // the other implementations round it
		}
		var before, after any
		if err := json.Unmarshal(document, &before); err != nil {
			t.Fatalf("Canonical accepted %q, but encoding/json rejects it: %v", document, err)
		}
		if err := json.Unmarshal(text, &after); err != nil || !reflect.DeepEqual(before, after) {
			t.Errorf("%q decodes to %v, but its canonical form %q decodes to %v, %v", document, before, text, after, err)
		}
		if other, err := rfc8785(document); err != nil || !bytes.Equal(other, text) {
			t.Errorf("%q canonicalizes to %q, but rfc8785 returns %q, %v", document, text, other, err)
		}
	})
}
