package eventcache

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func newCache(t testing.TB, bytesMax int64) *Cache[string] {
	t.Helper()
	m, err := New[string](bytesMax, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func key(i int) Key { return Key{"orders", fmt.Sprintf("event-%06d", i)} }

// digestsOf builds digests from pairs of scheme and value.
func digestsOf(pairs ...string) (out []Digest) {
	for i := 0; i < len(pairs); i += 2 {
		out = append(out, Digest{pairs[i], []byte(pairs[i+1])})
	}
	return out
}

// wantGet checks the value and the result of Get. Mismatch means that the key is cached with other digests.
func wantGet(t *testing.T, m *Cache[string], k Key, digests []Digest, want string, f Found) {
	t.Helper()
	if v, got := m.Get(k, digests, false); v != want || got != f {
		t.Errorf("Get(%v) = %d, %q; want %d, %q", k, got, v, f, want)
	}
}

func TestNewRejectsBadConfigAndZeroSizeCachesNothing(t *testing.T) {
	t.Parallel()
	if _, err := New[string](-1, nil); err == nil || !strings.Contains(err.Error(), "clock") || !strings.Contains(err.Error(), "-1") {
		t.Errorf("New(-1, nil) = %v, want an error that names both the size and the clock", err)
	}
	m := newCache(t, 0)
	m.Put(key(1), nil, "", 0, time.Hour)
	wantGet(t, m, key(1), nil, "", Miss)
}

func TestFirstValueStaysUntilItsTTLExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newCache(t, 1<<20)
		k, seven, eight := key(7), digestsOf("sha256", "7"), digestsOf("sha256", "8")
		wantGet(t, m, k, seven, "", Miss)
		// Put's last two arguments are the value's size and its TTL. A TTL of 0 caches nothing.
		m.Put(k, seven, "never", 0, 0)
		wantGet(t, m, k, seven, "", Miss)
		m.Put(k, seven, "first", 5, time.Hour)
		m.Put(k, eight, "second", 6, 2*time.Hour)
		m.Put(k, seven, "third", 5, 2*time.Hour)
		wantGet(t, m, k, seven, "first", Match)
		wantGet(t, m, k, eight, "first", Mismatch)
		wantGet(t, m, Key{"other", k.EventID}, seven, "", Miss)
		wantGet(t, m, Key{k.Consumer, "other"}, seven, "", Miss)
		time.Sleep(time.Hour - time.Nanosecond)
		wantGet(t, m, k, seven, "first", Match)
		time.Sleep(time.Nanosecond)
		wantGet(t, m, k, seven, "", Miss)
		wantGet(t, m, k, eight, "", Miss)
		m.Put(k, eight, "anew", 4, time.Hour)
		wantGet(t, m, k, eight, "anew", Match)
		wantGet(t, m, k, seven, "anew", Mismatch)
	})
}

func TestPutNeitherAliasesNorRetainsTheCallersMemory(t *testing.T) {
	t.Parallel()
	m := newCache(t, 1<<20)
	value, given := []byte("digest"), digestsOf("sha256", "digest")
	for i := range 3 {
		m.Put(key(i), []Digest{{"sha256", value}, {"raw", value}}, "done", 0, time.Hour)
	}
	clear(value)
	wantGet(t, m, key(0), given, "done", Match)
	wantGet(t, m, key(0), digestsOf("raw", "digest"), "done", Match)

	gone := make(chan struct{})
	func() {
		large := make([]byte, 1<<20)
		runtime.AddCleanup(&large[0], func(struct{}) { close(gone) }, struct{}{})
		for i := range large {
			large[i] = 'x'
		}
		m.Put(putArgsAliasing(large))
	}()
	for range 100 {
		runtime.GC()
		select {
		case <-gone:
			runtime.KeepAlive(m)
			return
		case <-time.After(10 * time.Millisecond):
		}
	}
	t.Error("the caller's buffer was not garbage collected, want the cache to copy the key")
}

// Reads do not delay an eviction. An entry larger than the whole cache evicts nothing.
func TestFullCacheEvictsTheOldestEntries(t *testing.T) {
	t.Parallel()
	m := newCache(t, 0)
	each := m.entryBytes + textBytes(key(0), nil)
	m.bytesMax = 10 * each
	for i := range 30 {
		m.Put(key(i), nil, "v", 0, time.Hour)
		for range 100 {
			m.Get(key(0), nil, false)
		}
	}
	// The cache has space for 10 entries, so only keys 20 to 29 remain.
	for i := range 30 {
		wantGet(t, m, key(i), nil, map[bool]string{true: "v"}[i >= 20], map[bool]Found{true: Match}[i >= 20])
	}
	m.Put(key(98), nil, "too large", int(10*each), time.Hour)
	wantGet(t, m, key(98), nil, "", Miss)
	wantGet(t, m, key(20), nil, "v", Match)
	// This entry costs 7 + 1 times as much as a small one, so it evicts keys 20 to 27.
	m.Put(key(99), nil, "large", int(7*each), time.Hour)
	wantGet(t, m, key(99), nil, "large", Match)
	wantGet(t, m, key(27), nil, "", Miss)
	wantGet(t, m, key(28), nil, "v", Match)
}

func TestPutRemovesExpiredEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newCache(t, 1<<20)
		for i := range 100 {
			m.Put(key(i), nil, "v", 0, time.Minute)
		}
		time.Sleep(time.Minute)
		for i := range 100 {
			m.Put(key(1000+i), nil, "v", 0, time.Minute)
		}
		if n := len(m.mu.entries); n != 100 {
			t.Errorf("the cache has %d entries, want only the 100 unexpired ones", n)
		}
		if want := 100 * (m.entryBytes + textBytes(key(0), nil)); m.mu.bytes != want {
			t.Errorf("counted bytes = %d, want %d", m.mu.bytes, want)
		}
	})
}

// The model finds a key only if it has not expired and it fits in the cache together with
// every later entry.
func TestRandomPutsAndGetsMatchAModel(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 1))
	type put struct {
		k       Key
		value   string
		expires time.Time
		bytes   int64
	}
	synctest.Test(t, func(t *testing.T) {
		for range 20 {
			m := newCache(t, 6000)
			var accepted []put
			modelGet := func(k Key) (value string, f Found) {
				free := m.bytesMax
				for i := len(accepted) - 1; i >= 0; i-- {
					if free -= accepted[i].bytes; free < 0 {
						return "", Miss
					}
					if accepted[i].k == k {
						if !time.Now().Before(accepted[i].expires) {
							return "", Miss
						}
						return accepted[i].value, Match
					}
				}
				return "", Miss
			}
			for n := range 500 {
				time.Sleep(time.Duration(r.IntN(3)) * time.Second)
				k, size, ttl := key(r.IntN(40)), r.IntN(600), time.Duration(1+r.IntN(60))*time.Second
				if r.IntN(50) == 0 {
					size = 7000
				}
				p := put{k, fmt.Sprint(n), time.Now().Add(ttl), m.entryBytes + textBytes(k, nil) + int64(size)}
				if _, f := modelGet(k); f == Miss && p.bytes <= m.bytesMax {
					accepted = append(accepted, p)
				}
				m.Put(k, nil, p.value, size, ttl)
				if m.mu.bytes > m.bytesMax {
					t.Fatalf("the cache holds %d bytes, want at most %d", m.mu.bytes, m.bytesMax)
				}
				k = key(r.IntN(40))
				if value, f := modelGet(k); true {
					wantGet(t, m, k, nil, value, f)
				}
			}
			if t.Failed() {
				return
			}
		}
	})
}

func TestConcurrentUseKeepsValuesAndByteCountConsistent(t *testing.T) {
	t.Parallel()
	m := newCache(t, 20_000)
	var all sync.WaitGroup
	for g := range 8 {
		all.Go(func() {
			for i := range 2000 {
				k := key((i*7 + g) % 200)
				m.Put(k, digestsOf("s", k.EventID), k.EventID, i%100, time.Duration(1+i%3)*time.Millisecond)
				if v, f := m.Get(k, digestsOf("s", k.EventID), false); f == Mismatch || f == Match && v != k.EventID {
					t.Errorf("Get(%v) = %d, %q; want a miss or the key's own value", k, f, v)
				}
			}
		})
	}
	all.Wait()
	var sum int64
	for e := m.mu.first; e != nil; e = e.next {
		sum += e.bytes
	}
	if sum != m.mu.bytes || sum > m.bytesMax {
		t.Errorf("counted bytes = %d and the entries sum to %d, want them equal and within the limit", m.mu.bytes, sum)
	}
}
