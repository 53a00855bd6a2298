package leases

import (
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func setup(t testing.TB) *Table {
	t.Helper()
	h, err := New(time.Now)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func key(i int) Key { return Key{Consumer: "orders", EventID: "event-" + strconv.Itoa(i)} }

func in(d time.Duration) time.Time { return time.Now().Add(d) }

func wants(t *testing.T, h *Table, k Key, attempt string, left time.Duration) {
	t.Helper()
	a, l, ok := h.Held(k, time.Now())
	if a != attempt || l != left || ok != (attempt != "") {
		t.Errorf("%v is held by %q for %v, %v; want %q for %v", k, a, l, ok, attempt, left)
	}
}

func TestConfig(t *testing.T) {
	t.Parallel()
	if _, err := New(nil); err == nil {
		t.Error("a table without a clock is made")
	}
}

func TestLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, k := setup(t), key(7)
		if !h.Add(k, "a", in(time.Minute)) || h.Add(k, "b", in(time.Hour)) {
			t.Error("it is not the first attempt's")
		}
		wants(t, h, k, "a", time.Minute)
		wants(t, h, Key{Consumer: "other", EventID: k.EventID}, "", 0)
		time.Sleep(time.Minute - time.Nanosecond)
		wants(t, h, k, "a", 1)
		if h.Add(k, "b", in(time.Hour)) {
			t.Error("it is lost before its end")
		}
		time.Sleep(time.Nanosecond)
		wants(t, h, k, "", 0)
		if !h.Add(k, "b", in(time.Hour)) {
			t.Error("it is kept after its end")
		}
		h.Drop(k, "a")
		wants(t, h, k, "b", time.Hour)
	})
}

func TestUntilDropped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, k := setup(t), key(7)
		h.Add(k, "a", time.Time{})
		time.Sleep(1000 * time.Hour)
		wants(t, h, k, "a", 0)
		if h.Add(k, "b", time.Time{}) {
			t.Error("it is another's")
		}
		h.Drop(k, "b")
		h.Drop(key(8), "a")
		wants(t, h, k, "a", 0)
		h.Drop(k, "a")
		wants(t, h, k, "", 0)
		h.Drop(k, "a")
		if !h.Add(k, "b", time.Time{}) {
			t.Error("it is not free")
		}
	})
}

func TestExtended(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, k := setup(t), key(7)
		h.Add(k, "a", in(time.Minute))
		time.Sleep(30 * time.Second)
		if !h.Add(k, "a", in(time.Minute)) {
			t.Error("it is not its own")
		}
		wants(t, h, k, "a", time.Minute)
		h.Add(k, "a", time.Time{})
		time.Sleep(time.Hour)
		wants(t, h, k, "a", 0)
	})
}

// TestFull: a table that is full tracks no more, counts what it does not, still
// knows its own, and finds room in what lapsed.
func TestFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := setup(t)
		held, until := 0, time.Now().Add(time.Minute)
		var refused Key
		for i := range 2 * KeysMax {
			if k := key(i); h.Add(k, "a", until) {
				held++
			} else {
				refused = k
			}
		}
		if held != KeysMax || h.Untracked() != KeysMax {
			t.Errorf("of %d keys %d are held, and %d were not tracked", 2*KeysMax, held, h.Untracked())
		}
		wants(t, h, refused, "", 0)
		if wants(t, h, key(1), "a", time.Minute); !h.Add(key(1), "a", until.Add(time.Hour)) {
			t.Error("its own are not extended")
		}
		time.Sleep(time.Minute)
		if !h.Add(refused, "b", time.Time{}) {
			t.Error("lapsed ones make no room")
		}
		wants(t, h, refused, "b", 0)
		wants(t, h, key(1), "a", time.Hour)
		if s := h.shard(refused); len(s.mu.keys) > 2 {
			t.Errorf("%d keys stay in the shard", len(s.mu.keys))
		}
	})
}

// TestRaces: of all attempts that want a key at the same time one holds it.
func TestRaces(t *testing.T) {
	t.Parallel()
	h := setup(t)
	var holders [20]atomic.Int32
	var all sync.WaitGroup
	for g := range 8 {
		all.Go(func() {
			for i := range 2000 {
				n, attempt := i%len(holders), fmt.Sprint(g, i)
				if !h.Add(key(n), attempt, time.Time{}) {
					continue
				}
				if a, _, ok := h.Held(key(n), time.Now()); holders[n].Add(1) != 1 || !ok || a != attempt {
					t.Errorf("key %d is %q's too", n, a)
				}
				holders[n].Add(-1)
				h.Drop(key(n), attempt)
			}
		})
	}
	all.Wait()
	for n := range holders {
		wants(t, h, key(n), "", 0)
	}
}

// BenchmarkHolding is what a claim and its completion pay; full is what a claim pays
// whose key finds no room.
func BenchmarkHolding(b *testing.B) {
	keys := make([]Key, 1<<12)
	for i := range keys {
		keys[i] = key(i)
	}
	until := time.Now().Add(time.Hour)
	b.Run("add and drop", func(b *testing.B) {
		h := setup(b)
		var callers atomic.Int64
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			for i := int(callers.Add(1)) * 1000; pb.Next(); i++ {
				k := keys[i&(1<<12-1)]
				h.Add(k, "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11", until)
				h.Drop(k, "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11")
			}
		})
	})
	b.Run("held", func(b *testing.B) {
		h := setup(b)
		h.Add(keys[0], "a", until)
		now := time.Now()
		b.ReportAllocs()
		for b.Loop() {
			h.Held(keys[0], now)
		}
	})
	b.Run("full", func(b *testing.B) {
		h := setup(b)
		for i := range 2 * KeysMax {
			h.Add(key(1_000_000+i), "a", until)
		}
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			h.Add(keys[i&(1<<12-1)], "a", until)
		}
	})
}
