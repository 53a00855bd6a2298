package eventcache_test

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/eventcache"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/claim"
)

func TestDigestComparisonMatchesTheServers(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 1))
	draw := func() (ours []eventcache.Digest, theirs []claim.Digest) {
		for _, scheme := range []string{"a", "b", "c", "d"} {
			if r.IntN(2) == 0 {
				value := []byte{byte(r.IntN(3) / 2)}
				ours, theirs = append(ours, eventcache.Digest{Scheme: scheme, Value: value}), append(theirs, claim.Digest{Scheme: scheme, Value: value})
			}
		}
		return ours, theirs
	}
	cache, err := eventcache.New[string](1<<20, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 5000 {
		key := eventcache.Key{Consumer: "orders", EventID: strconv.Itoa(i)}
		kept, stored := draw()
		given, requested := draw()
		cache.Put(key, kept, "done", 0, time.Hour)
		for _, accept := range []bool{false, true} {
			a := claim.Compare(stored, requested)
			want := a == claim.Agree || a == claim.NoCommon && accept
			if _, found := cache.Get(key, given, accept); (found == eventcache.Match) != want {
				t.Fatalf("stored %v, given %v, lenient %v: Get differs from claim.Compare, want %v", kept, given, accept, want)
			}
		}
	}
}
