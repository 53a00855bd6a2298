package eventcache

import (
	"testing"
	"time"
	"unsafe"
)

// A digest is a hash of an event's content. Its scheme names the way in which it was computed.

// putArgsAliasing returns arguments for Put whose key and digests share the memory of text.
func putArgsAliasing(text []byte) (Key, []Digest, string, int, time.Duration) {
	s := unsafe.String(&text[0], len(text)) // as a decoder that does not copy
	return Key{s[:10], s[10:20]}, []Digest{{s[20:30], text[30:40]}}, "done", 0, time.Hour
}

func TestGetMatchesOnlyIfDigestsOfCommonSchemesAreEqual(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		stored, given []Digest
		want          Found
		lenient       Found // the result when Get accepts digests with no scheme in common
	}{
		"none on either side":                    {nil, nil, Match, Match},
		"the same":                               {digestsOf("a", "1"), digestsOf("a", "1"), Match, Match},
		"different value":                        {digestsOf("a", "1"), digestsOf("a", "2"), Mismatch, Mismatch},
		"prefix of the value":                    {digestsOf("a", "12"), digestsOf("a", "1"), Mismatch, Mismatch},
		"one of two":                             {digestsOf("a", "1", "b", "2"), digestsOf("b", "2"), Match, Match},
		"one of two differs":                     {digestsOf("a", "1", "b", "2"), digestsOf("a", "1", "b", "3"), Mismatch, Mismatch},
		"in another order":                       {digestsOf("a", "1", "b", "2"), digestsOf("b", "2", "a", "1"), Match, Match},
		"one extra scheme on each side":          {digestsOf("a", "1", "b", "2"), digestsOf("a", "1", "c", "2"), Match, Match},
		"none stored":                            {nil, digestsOf("a", "1"), Mismatch, Match},
		"none given":                             {digestsOf("a", "1"), nil, Mismatch, Match},
		"no scheme in common":                    {digestsOf("a", "1"), digestsOf("b", "1"), Mismatch, Match},
		"schemes are case-sensitive":             {digestsOf("a", "1"), digestsOf("A", "1"), Mismatch, Match},
		"same concatenation of scheme and value": {digestsOf("ab", "c"), digestsOf("a", "bc"), Mismatch, Match},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newCache(t, 1<<20)
			m.Put(key(1), row.stored, "done", 0, time.Hour)
			for accept, want := range map[bool]Found{false: row.want, true: row.lenient} {
				if v, f := m.Get(key(1), row.given, accept); f != want || v != "done" {
					t.Errorf("Get(lenient=%v) = %d, %q; want %d with the stored value", accept, f, v, want)
				}
			}
		})
	}
}
