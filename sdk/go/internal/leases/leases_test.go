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

// A Table tracks which attempt of this process holds each event. A zero expiry time means no expiry.

func newTable(t testing.TB) *Table {
	t.Helper()
	h, err := New(time.Now)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func key(i int) Key { return Key{Consumer: "orders", EventID: "event-" + strconv.Itoa(i)} }

func fromNow(d time.Duration) time.Time { return time.Now().Add(d) }

// wantHolder checks which attempt holds k ("" for none) and the lease time left (0 if unlimited).
func wantHolder(t *testing.T, h *Table, k Key, attempt string, left time.Duration) {
	t.Helper()
	a, l, ok := h.Held(k, time.Now())
	if a != attempt || l != left || ok != (attempt != "") {
		t.Errorf("%v is held by %q for %v, %v; want %q for %v", k, a, l, ok, attempt, left)
	}
}

func TestNewRequiresAClock(t *testing.T) {
	t.Parallel()
	if _, err := New(nil); err == nil {
		t.Error("New(nil) succeeded, want an error")
	}
}

func TestFirstAttemptHoldsAKeyUntilItsLeaseExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, k := newTable(t), key(7)
		if !h.Add(k, "a", fromNow(time.Minute)) || h.Add(k, "b", fromNow(time.Hour)) {
			t.Error("want Add to succeed for the first attempt and fail for the second")
		}
		wantHolder(t, h, k, "a", time.Minute)
		wantHolder(t, h, Key{Consumer: "other", EventID: k.EventID}, "", 0)
		time.Sleep(time.Minute - time.Nanosecond)
		wantHolder(t, h, k, "a", 1)
		if h.Add(k, "b", fromNow(time.Hour)) {
			t.Error("a second attempt took the key 1ns before the lease expired")
		}
		time.Sleep(time.Nanosecond)
		wantHolder(t, h, k, "", 0)
		if !h.Add(k, "b", fromNow(time.Hour)) {
			t.Error("a second attempt could not take the key after the lease expired")
		}
		h.Drop(k, "a")
		wantHolder(t, h, k, "b", time.Hour)
	})
}

func TestLeaseWithoutExpiryLastsUntilItsHolderDropsIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, k := newTable(t), key(7)
		h.Add(k, "a", time.Time{})
		time.Sleep(1000 * time.Hour)
		wantHolder(t, h, k, "a", 0)
		if h.Add(k, "b", time.Time{}) {
			t.Error("a second attempt took a key that is still held")
		}
		h.Drop(k, "b")
		h.Drop(key(8), "a")
		wantHolder(t, h, k, "a", 0)
		h.Drop(k, "a")
		wantHolder(t, h, k, "", 0)
		h.Drop(k, "a")
		if !h.Add(k, "b", time.Time{}) {
			t.Error("a second attempt could not take the dropped key")
		}
	})
}

func TestHolderExtendsItsLeaseByAddingAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, k := newTable(t), key(7)
		h.Add(k, "a", fromNow(time.Minute))
		time.Sleep(30 * time.Second)
		if !h.Add(k, "a", fromNow(time.Minute)) {
			t.Error("Add by the holder = false, want true")
		}
		wantHolder(t, h, k, "a", time.Minute)
		h.Add(k, "a", time.Time{})
		time.Sleep(time.Hour)
		wantHolder(t, h, k, "a", 0)
	})
}

func TestFullTableRefusesNewKeysUntilLeasesExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newTable(t)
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
			t.Errorf("of %d keys, %d are held and %d counted as untracked; want half each", 2*KeysMax, held, h.Untracked())
		}
		wantHolder(t, h, refused, "", 0)
		if wantHolder(t, h, key(1), "a", time.Minute); !h.Add(key(1), "a", until.Add(time.Hour)) {
			t.Error("the full table refused to extend a lease that it holds")
		}
		time.Sleep(time.Minute)
		if !h.Add(refused, "b", time.Time{}) {
			t.Error("Add = false after the leases expired, want their slots to be reused")
		}
		wantHolder(t, h, refused, "b", 0)
		wantHolder(t, h, key(1), "a", time.Hour)
		if s := h.shard(refused); len(s.mu.keys) > 2 {
			t.Errorf("the shard has %d keys, want at most the 2 unexpired ones", len(s.mu.keys))
		}
	})
}

func TestConcurrentAttemptsNeverHoldTheSameKey(t *testing.T) {
	t.Parallel()
	h := newTable(t)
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
					t.Errorf("key %d is held by %q, want the attempt that just added it as its only holder", n, a)
				}
				holders[n].Add(-1)
				h.Drop(key(n), attempt)
			}
		})
	}
	all.Wait()
	for n := range holders {
		wantHolder(t, h, key(n), "", 0)
	}
}

// "add and drop" is the cost of a claim and its completion. "full" is the cost of a claim
// when the table has no capacity left.
func BenchmarkLeaseTracking(b *testing.B) {
	keys := make([]Key, 1<<12)
	for i := range keys {
		keys[i] = key(i)
	}
	until := time.Now().Add(time.Hour)
	b.Run("add and drop", func(b *testing.B) {
		h := newTable(b)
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
		h := newTable(b)
		h.Add(keys[0], "a", until)
		now := time.Now()
		b.ReportAllocs()
		for b.Loop() {
			h.Held(keys[0], now)
		}
	})
	b.Run("full", func(b *testing.B) {
		h := newTable(b)
		for i := range 2 * KeysMax {
			h.Add(key(1_000_000+i), "a", until)
		}
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			h.Add(keys[i&(1<<12-1)], "a", until)
		}
	})
}
