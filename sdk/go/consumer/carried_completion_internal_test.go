package consumer

import (
	"encoding/json"
	"maps"
	"os"
	"testing"
)

// A worker that stops during an outage cannot store a completion. It copies the message to a retry
// queue, with the completion in a header, and the next worker stores it.
func TestCarriedCompletionHeaderMatchesTheSharedVectors(t *testing.T) {
	t.Parallel()
	var v struct {
		Valid []struct {
			Header, Outcome, Body string
			ContentType           string `json:"content_type"`
			Metadata              map[string]string
			Omitted               bool
		}
		Invalid []string
	}
	data, err := os.ReadFile("../testdata/vectors/consumer/completions.json")
	if err == nil {
		err = json.Unmarshal(data, &v)
	}
	if err != nil || len(v.Valid) == 0 {
		t.Fatalf("loaded %d vectors with error %v, want some", len(v.Valid), err)
	}
	for _, want := range v.Valid {
		c := decodeCompletion("id=a" + want.Header)
		if c == nil || c.encode(true) != want.Header || c.omitted != want.Omitted || c.done.Outcome.String() != want.Outcome ||
			string(c.done.Body) != want.Body || c.done.ContentType != want.ContentType || !maps.Equal(c.done.Metadata, want.Metadata) {
			t.Errorf("%s: decoded %+v, want %+v and the same header when encoded", want.Header, c, want)
		}
	}
	for _, header := range v.Invalid {
		if c := decodeCompletion(header); c != nil {
			t.Errorf("%s: decoded %+v, want nil for an invalid header", header, c)
		}
	}
}
