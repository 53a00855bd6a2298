package consumer

import (
	"encoding/json"
	"maps"
	"os"
	"testing"
)

func TestCarriedCompletionVectors(t *testing.T) {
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
	data, err := os.ReadFile("../../vectors/consumer/completions.json")
	if err == nil {
		err = json.Unmarshal(data, &v)
	}
	if err != nil || len(v.Valid) == 0 {
		t.Fatal(err)
	}
	for _, want := range v.Valid {
		c := decodeCompletion("id=a" + want.Header)
		if c == nil || c.encode(true) != want.Header || c.omitted != want.Omitted || c.done.Outcome.String() != want.Outcome ||
			string(c.done.Body) != want.Body || c.done.ContentType != want.ContentType || !maps.Equal(c.done.Metadata, want.Metadata) {
			t.Errorf("%s: got %+v", want.Header, c)
		}
	}
	for _, header := range v.Invalid {
		if c := decodeCompletion(header); c != nil {
			t.Errorf("%s: got %+v", header, c)
		}
	}
}
