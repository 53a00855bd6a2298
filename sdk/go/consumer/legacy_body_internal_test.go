package consumer

import (
	"errors"
	"testing"
)

// LegacyBody is the text from which the ID and digest functions derived stored records. Their
// results must not change in an upgrade, so it is preferred. An empty body probes whether a function
// reads the text at all.
func TestLegacyBodyIsUsedIfTheFunctionCanReadIt(t *testing.T) {
	t.Parallel()
	// Each case maps a body to the function's result. Another body is an error, and "down" an outage.
	for name, c := range map[string]struct {
		results map[string]string
		want    string
	}{
		"reads both":          {map[string]string{"legacy": "a", "json": "b", "": "c"}, "a"},
		"reads the old text":  {map[string]string{"legacy": "a"}, "a"},
		"reads only JSON":     {map[string]string{"json": "b"}, "b"},
		"ignores the text":    {map[string]string{"legacy": "a", "json": "b", "": "a"}, "b"},
		"panics on the text":  {map[string]string{"legacy": "panic", "json": "b"}, "b"},
		"outage on the text":  {map[string]string{"legacy": "down", "json": "b"}, "down"},
		"outage in the probe": {map[string]string{"legacy": "a", "json": "b", "": "down"}, "down"},
	} {
		got, err := readLegacyBody(func(m *Message) (string, error) {
			switch result := c.results[string(m.Body)]; result {
			case "":
				return "", errors.New("invalid")
			case "panic":
				panic(result)
			case "down":
				return result, Unavailable(errors.New(result))
			default:
				return result, nil
			}
		})(&Message{Body: []byte("json"), LegacyBody: []byte("legacy")})
		if got != c.want || isUnavailable(err) != (c.want == "down") {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}
