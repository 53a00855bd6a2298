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

	"github.com/warifu/warifu/storage/storagetest/testseed"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func setup(t testing.TB, bytesMax int64) *Cache[string] {
	t.Helper()
	m, err := New[string](bytesMax, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func key(i int) Key { return Key{"orders", fmt.Sprintf("event-%06d", i)} }

func ds(pairs ...string) (out []Digest) {
	for i := 0; i < len(pairs); i += 2 {
		out = append(out, Digest{pairs[i], []byte(pairs[i+1])})
	}
	return out
}

func wants(t *testing.T, m *Cache[string], k Key, digests []Digest, want string, f Found) {
	t.Helper()
	if v, got := m.Get(k, digests, false); v != want || got != f {
		t.Errorf("%v is %d, %q; want %d, %q", k, got, v, f, want)
	}
}

func TestConfig(t *testing.T) {
	t.Parallel()
	if _, err := New[string](-1, nil); err == nil || !strings.Contains(err.Error(), "clock") || !strings.Contains(err.Error(), "-1") {
		t.Errorf("two faults are %v", err)
	}
	m := setup(t, 0)
	m.Put(key(1), nil, "", 0, time.Hour)
	wants(t, m, key(1), nil, "", Miss)
}

// TestLife: a completed key is what it was until its time is over, to the
// nanosecond, and may then be remembered anew.
func TestLife(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := setup(t, 1<<20)
		k, seven, eight := key(7), ds("sha256", "7"), ds("sha256", "8")
		wants(t, m, k, seven, "", Miss)
		m.Put(k, seven, "never", 0, 0)
		wants(t, m, k, seven, "", Miss)
		m.Put(k, seven, "first", 5, time.Hour)
		m.Put(k, eight, "second", 6, 2*time.Hour)
		m.Put(k, seven, "third", 5, 2*time.Hour)
		wants(t, m, k, seven, "first", Match)
		wants(t, m, k, eight, "first", Mismatch)
		wants(t, m, Key{"other", k.EventID}, seven, "", Miss)
		wants(t, m, Key{k.Consumer, "other"}, seven, "", Miss)
		time.Sleep(time.Hour - time.Nanosecond)
		wants(t, m, k, seven, "first", Match)
		time.Sleep(time.Nanosecond)
		wants(t, m, k, seven, "", Miss)
		wants(t, m, k, eight, "", Miss)
		m.Put(k, eight, "anew", 4, time.Hour)
		wants(t, m, k, eight, "anew", Match)
		wants(t, m, k, seven, "anew", Mismatch)
	})
}

// TestCopies: what is remembered does not change with the caller's memory, nor keep
// it alive.
func TestCopies(t *testing.T) {
	t.Parallel()
	m := setup(t, 1<<20)
	value, given := []byte("digest"), ds("sha256", "digest")
	for i := range 3 {
		m.Put(key(i), []Digest{{"sha256", value}, {"raw", value}}, "done", 0, time.Hour)
	}
	clear(value)
	wants(t, m, key(0), given, "done", Match)
	wants(t, m, key(0), ds("raw", "digest"), "done", Match)

	gone := make(chan struct{})
	func() {
		large := make([]byte, 1<<20)
		runtime.AddCleanup(&large[0], func(struct{}) { close(gone) }, struct{}{})
		for i := range large {
			large[i] = 'x'
		}
		m.Put(parts(large))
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
	t.Error("a message stays in memory for the key that was cut from it")
}

// TestNewestStay: of more than fit the newest are remembered, whatever their sizes
// and however often others were met; what can never fit pushes nobody out.
func TestNewestStay(t *testing.T) {
	t.Parallel()
	m := setup(t, 0)
	each := m.entryBytes + textBytes(key(0), nil)
	m.bytesMax = 10 * each
	for i := range 30 {
		m.Put(key(i), nil, "v", 0, time.Hour)
		for range 100 {
			m.Get(key(0), nil, false)
		}
	}
	for i := range 30 {
		wants(t, m, key(i), nil, map[bool]string{true: "v"}[i >= 20], map[bool]Found{true: Match}[i >= 20])
	}
	m.Put(key(98), nil, "too large", int(10*each), time.Hour)
	wants(t, m, key(98), nil, "", Miss)
	wants(t, m, key(20), nil, "v", Match)
	m.Put(key(99), nil, "large", int(7*each), time.Hour)
	wants(t, m, key(99), nil, "large", Match)
	wants(t, m, key(27), nil, "", Miss)
	wants(t, m, key(28), nil, "v", Match)
}

// TestSweeps: what is expired makes room as others come, and not before others.
func TestSweeps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := setup(t, 1<<20)
		for i := range 100 {
			m.Put(key(i), nil, "v", 0, time.Minute)
		}
		time.Sleep(time.Minute)
		for i := range 100 {
			m.Put(key(1000+i), nil, "v", 0, time.Minute)
		}
		if n := len(m.mu.entries); n != 100 {
			t.Errorf("%d are kept of 100 that live", n)
		}
		if want := 100 * (m.entryBytes + textBytes(key(0), nil)); m.mu.bytes != want {
			t.Errorf("they are %d bytes, want %d", m.mu.bytes, want)
		}
	})
}

// TestHistories: a key is known exactly if it is not expired and all that came since
// fits beside it.
func TestHistories(t *testing.T) {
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
			m := setup(t, 6000)
			var came []put
			known := func(k Key) (value string, f Found) {
				room := m.bytesMax
				for i := len(came) - 1; i >= 0; i-- {
					if room -= came[i].bytes; room < 0 {
						return "", Miss
					}
					if came[i].k == k {
						if !time.Now().Before(came[i].expires) {
							return "", Miss
						}
						return came[i].value, Match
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
				if _, f := known(k); f == Miss && p.bytes <= m.bytesMax {
					came = append(came, p)
				}
				m.Put(k, nil, p.value, size, ttl)
				if m.mu.bytes > m.bytesMax {
					t.Fatalf("%d bytes are kept", m.mu.bytes)
				}
				k = key(r.IntN(40))
				if value, f := known(k); true {
					wants(t, m, k, nil, value, f)
				}
			}
			if t.Failed() {
				return
			}
		}
	})
}

func TestRaces(t *testing.T) {
	t.Parallel()
	m := setup(t, 20_000)
	var all sync.WaitGroup
	for g := range 8 {
		all.Go(func() {
			for i := range 2000 {
				k := key((i*7 + g) % 200)
				m.Put(k, ds("s", k.EventID), k.EventID, i%100, time.Duration(1+i%3)*time.Millisecond)
				if v, f := m.Get(k, ds("s", k.EventID), false); f == Mismatch || f == Match && v != k.EventID {
					t.Errorf("%v is %d, %q", k, f, v)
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
		t.Errorf("%d bytes are counted, of %d", m.mu.bytes, sum)
	}
}
