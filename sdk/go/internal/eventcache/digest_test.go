package eventcache

import (
	"math/rand/v2"
	"testing"
	"time"
	"unsafe"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// parts cuts a key and digests from a text.
func parts(text []byte) (Key, []Digest, string, int, time.Duration) {
	s := unsafe.String(&text[0], len(text)) // as a decoder that does not copy
	return Key{s[:10], s[10:20]}, []Digest{{s[20:30], text[30:40]}}, "done", 0, time.Hour
}

func TestAgree(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		kept, given []Digest
		want        Found
		lenient     Found
	}{
		"none on either side":       {nil, nil, Match, Match},
		"the same":                  {ds("a", "1"), ds("a", "1"), Match, Match},
		"another":                   {ds("a", "1"), ds("a", "2"), Mismatch, Mismatch},
		"a part of it":              {ds("a", "12"), ds("a", "1"), Mismatch, Mismatch},
		"one of two":                {ds("a", "1", "b", "2"), ds("b", "2"), Match, Match},
		"one of two differs":        {ds("a", "1", "b", "2"), ds("a", "1", "b", "3"), Mismatch, Mismatch},
		"in another order":          {ds("a", "1", "b", "2"), ds("b", "2", "a", "1"), Match, Match},
		"a scheme more, on each":    {ds("a", "1", "b", "2"), ds("a", "1", "c", "2"), Match, Match},
		"none kept":                 {nil, ds("a", "1"), Mismatch, Match},
		"none given":                {ds("a", "1"), nil, Mismatch, Match},
		"no scheme in common":       {ds("a", "1"), ds("b", "1"), Mismatch, Match},
		"schemes have their case":   {ds("a", "1"), ds("A", "1"), Mismatch, Match},
		"text moved over the seams": {ds("ab", "c"), ds("a", "bc"), Mismatch, Match},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := setup(t, 1<<20)
			m.Put(key(1), row.kept, "done", 0, time.Hour)
			for accept, want := range map[bool]Found{false: row.want, true: row.lenient} {
				if v, f := m.Get(key(1), row.given, accept); f != want || v != "done" {
					t.Errorf("accepting %v: %d, %q; want %d", accept, f, v, want)
				}
			}
		})
	}
}

// TestAgreesWithServer: no pair of digest sets means something else here than in
// the store's rules.
func TestAgreesWithServer(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 1))
	draw := func() (ours []Digest, theirs []claim.Digest) {
		for _, scheme := range []string{"a", "b", "c", "d"} {
			if r.IntN(2) == 0 {
				value := []byte{byte(r.IntN(3) / 2)}
				ours, theirs = append(ours, Digest{scheme, value}), append(theirs, claim.Digest{Scheme: scheme, Value: value})
			}
		}
		return ours, theirs
	}
	for range 5000 {
		kept, stored := draw()
		given, asked := draw()
		_, ours := copyKey(key(1), kept)
		for _, accept := range []bool{false, true} {
			a := claim.Compare(stored, asked)
			want := a == claim.Agree || a == claim.NoCommon && accept
			if agree(ours, given, accept) != want {
				t.Fatalf("kept %v, given %v, accepting %v: not %v", kept, given, accept, want)
			}
		}
	}
}
