package identity

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"
)

// A worker parks a message by publishing a copy to a retry queue. The identity header carries the
// original's event ID, digests and time to that copy.
func TestIdentityHeaderRoundTripsAsInTheSharedVectors(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../testdata/vectors/identity.json")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Format int
		Valid  []struct {
			Header, ID string
			Digests    []string
			Time       time.Time
		}
		Invalid []struct{ Header string }
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&file); err != nil || file.Format != 1 {
		t.Fatalf("vectors have format %d and error %v, want format 1", file.Format, err)
	}
	for _, c := range file.Valid {
		got, err := Decode(c.Header)
		var digests []string
		for _, d := range got.Digests {
			digests = append(digests, fmt.Sprintf("%s %x", d.Scheme, d.Value))
		}
		if err != nil || got.ID != c.ID || !slices.Equal(digests, c.Digests) || !got.Time.Equal(c.Time) ||
			got.Complete != (c.Digests != nil) || got.Encode() != c.Header {
			t.Errorf("%s: decoded %+v, %v and encoded %s; want the vector's fields and the same header", c.Header, got, err, got.Encode())
		}
	}
	for _, c := range file.Invalid {
		if _, err := Decode(c.Header); err == nil {
			t.Errorf("%s was accepted", c.Header)
		}
	}
}
