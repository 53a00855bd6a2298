package warifu_test

import (
	"math/rand/v2"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/claim"
)

func TestDigestComparisonMatchesTheServers(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 1))
	draw := func() (ours []warifu.CachedDigest, theirs []claim.Digest) {
		for _, scheme := range []string{"a", "b", "c", "d"} {
			if r.IntN(2) == 0 {
				value := []byte{byte(r.IntN(3) / 2)}
				ours, theirs = append(ours, warifu.CachedDigest{Scheme: scheme, Value: value}), append(theirs, claim.Digest{Scheme: scheme, Value: value})
			}
		}
		return ours, theirs
	}
	for range 5000 {
		kept, stored := draw()
		given, requested := draw()
		for _, accept := range []bool{false, true} {
			a := claim.Compare(stored, requested)
			want := a == claim.Agree || a == claim.NoCommon && accept
			if got, err := warifu.CacheMatches(kept, given, accept); err != nil || got != want {
				t.Fatalf("stored %v, given %v, lenient %v: the cache gives %v, %v; claim.Compare gives %v", kept, given, accept, got, err, want)
			}
		}
	}
}
