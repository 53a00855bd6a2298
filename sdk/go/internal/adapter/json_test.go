package adapter

import "testing"

// The expected texts are those of Go 1.26, with which released workers stored their digests.
func TestJSONBodyKeepsTheBytesOfEarlierReleases(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		value      any
		escapeHTML bool
		want       string
	}{
		"invalid bytes":         {"a\xff\xfeb\n", false, `"a\ufffd\ufffdb\n"`},
		"beside a real U+FFFD":  {"\ufffd\xff\ufffd\xef\xbf", false, "\"\ufffd\\ufffd\ufffd\\ufffd\\ufffd\""},
		"names in byte order":   {map[string]any{"\xff": 1, "é": 2, "\x80": 3}, false, `{"\ufffd":3,"é":2,"\ufffd":1}`},
		"nested":                {[]any{nil, 1.5, []byte{0xff}, map[string]any{"k": []any{"\xff"}}}, false, `[null,1.5,"/w==",{"k":["\ufffd"]}]`},
		"empty":                 {[]any{[]any{}, map[string]any{}, ""}, false, `[[],{},""]`},
		"HTML, escaped":         {"<\xff\u2028", true, `"\u003c\ufffd\u2028"`},
		"HTML, without escapes": {"<\xff\u2028", false, `"<\ufffd\u2028"`},
	} {
		if got := string(JSONBody(c.value, c.escapeHTML)); got != c.want {
			t.Errorf("%s: JSONBody = %s, want %s", name, got, c.want)
		}
	}
}
