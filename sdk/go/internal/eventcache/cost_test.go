package eventcache

import (
	"bytes"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"
)

// The test is not parallel, because it would measure the memory of other tests.
func TestCountedBytesMatchHeapGrowth(t *testing.T) {
	for name, row := range map[string]struct {
		digests, body int // each entry's number of digests, and the size of its value
		n             int // the number of entries
	}{
		"bare":                 {0, 0, 8_000},
		"a digest":             {1, 0, 8_000},
		"digests":              {8, 0, 2_000},
		"a result":             {1, 1024, 4_000},
		"a map that just grew": {0, 0, 7_300},
	} {
		t.Run(name, func(t *testing.T) {
			before := heapBytes()
			m, err := New[[]byte](1<<40, time.Now)
			if err != nil {
				t.Fatal(err)
			}
			for i := range row.n {
				var given []Digest
				for d := range row.digests {
					given = append(given, Digest{fmt.Sprintf("jcs-sha256/order.v%d", d), bytes.Repeat([]byte{1}, 32)})
				}
				m.Put(key(i), given, make([]byte, row.body), row.body, time.Hour)
			}
			grown, counted := heapBytes()-before, m.mu.bytes
			t.Logf("%d bytes of heap for each, %d counted", grown/int64(row.n), counted/int64(row.n))
			if grown > counted*105/100 || grown < counted*6/10 {
				t.Errorf("the heap grew by %d bytes, want 60%% to 105%% of the %d that the cache counted", grown, counted)
			}
			runtime.KeepAlive(m)
		})
	}
}

func heapBytes() int64 {
	runtime.GC()
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return int64(s.HeapAlloc)
}

func BenchmarkPutAndGet(b *testing.B) {
	keys := make([]Key, 1<<16)
	for i := range keys {
		keys[i] = key(i)
	}
	given := digestsOf("jcs-sha256/order.v2", strings.Repeat("x", 32))
	fill := func(b *testing.B) *Cache[string] {
		b.Helper()
		m := newCache(b, 8<<20)
		for _, k := range keys {
			m.Put(k, given, "v", 0, time.Hour)
		}
		b.ReportAllocs()
		b.ResetTimer()
		return m
	}
	last := keys[len(keys)-1]
	b.Run("new", func(b *testing.B) {
		m := fill(b)
		for i := range b.N {
			m.Put(keys[i&(1<<16-1)], given, "v", 0, time.Hour)
		}
	})
	b.Run("known", func(b *testing.B) {
		m := fill(b)
		for range b.N {
			m.Put(last, given, "v", 0, time.Hour)
		}
	})
	b.Run("get", func(b *testing.B) {
		m := fill(b)
		for range b.N {
			if _, f := m.Get(last, given, false); f != Match {
				b.Fatalf("Get = %d, want Match", f)
			}
		}
	})
}
