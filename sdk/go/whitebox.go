//go:build whitebox

package warifu

import (
	"time"

	"github.com/warifu/warifu/sdk/go/internal/eventcache"
	"github.com/warifu/warifu/sdk/go/internal/runjournal"
)

// This file is for the tests in sdk/gotests.

// JournalLimits has the size limit of each field of a journaled run.
var JournalLimits = runjournal.Limits

// CachedDigest is a digest in the client's caches.
type CachedDigest = eventcache.Digest

// CacheMatches reports whether a cache that holds an event with the stored digests returns it for the given ones.
func CacheMatches(stored, given []CachedDigest, acceptNoCommonScheme bool) (bool, error) {
	cache, err := eventcache.New[bool](1<<20, time.Now)
	if err != nil {
		return false, err
	}
	cache.Put(eventcache.Key{}, stored, true, 0, time.Hour)
	_, found := cache.Get(eventcache.Key{}, given, acceptNoCommonScheme)
	return found == eventcache.Match, nil
}
