package digest

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"

	"github.com/gowebpki/jcs"
)

// Whatever is taken has one form, which is its own, means to encoding/json what
// the document does, and is what another implementation writes.
func FuzzCanonical(f *testing.F) {
	for _, c := range load[digestFile](f, "digest.json").Cases {
		f.Add(c.document())
	}
	f.Fuzz(func(t *testing.T, document []byte) {
		text, err := Canonical(document)
		if err != nil {
			if text != nil {
				t.Errorf("%q beside %v", text, err)
			}
			return
		}
		if again, err := Canonical(text); err != nil || !bytes.Equal(again, text) {
			t.Errorf("%q becomes %q, and that %q: %v", document, text, again, err)
		}
		if hasUnsafeInteger(document) {
			return // the other implementations round it
		}
		var before, after any
		if err := json.Unmarshal(document, &before); err != nil {
			t.Fatalf("%q is no JSON: %v", document, err)
		}
		if err := json.Unmarshal(text, &after); err != nil || !reflect.DeepEqual(before, after) {
			t.Errorf("%q is %v, and %q is %v: %v", document, before, text, after, err)
		}
		if other, err := jcs.Transform(document); err != nil || !bytes.Equal(other, text) {
			t.Errorf("%q is written %q, and %q by jcs: %v", document, text, other, err)
		}
	})
}
