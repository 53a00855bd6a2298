package repeats

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"
	"unsafe"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

const start = claim.Time(1_772_366_400_000_000)

func key(tenant claim.TenantID, event string) *claim.Key {
	return &claim.Key{Tenant: tenant, Consumer: "orders", EventID: event}
}

func everything(*claim.Key) bool { return true }

// TestRepeats counts by event and answer, and forgets after its time.
func TestRepeats(t *testing.T) {
	t.Parallel()
	m := New(start)
	now := start
	for range 3 {
		now = now.Add(time.Second)
		m.Note(key(1, "a"), claim.Duplicate, now)
	}
	m.Note(key(1, "a"), claim.HeldByOther, now.Add(time.Second))
	m.Note(key(2, "a"), claim.Mismatch, now)
	m.Note(key(1, "b"), claim.Duplicate, now)
	got, ok := m.Of(key(1, "a"), now)
	if !ok || got.Counts[claim.Duplicate] != 3 || got.Counts[claim.HeldByOther] != 1 || got.Total() != 4 ||
		got.First != start.Add(time.Second) || got.Last != start.Add(4*time.Second) || got.Key != *key(1, "a") {
		t.Errorf("%+v, %v", got, ok)
	}
	if _, ok := m.Of(key(1, "c"), now); ok {
		t.Error("what did not come again is known")
	}
	events := func(now claim.Time, wanted func(*claim.Key) bool, limit int) string {
		out := ""
		for _, r := range m.Top(limit, now, wanted) {
			out += fmt.Sprint(r.Key.Tenant, r.Key.EventID, r.Total(), " ")
		}
		return out
	}
	if got := events(now, everything, 10); got != "1a4 1b1 2a1 " && got != "1a4 2a1 1b1 " {
		t.Error(got)
	}
	if got := events(now, func(k *claim.Key) bool { return k.Tenant == 2 }, 10); got != "2a1 " {
		t.Error(got)
	}
	if got := events(now, everything, 1); got != "1a4 " {
		t.Error(got)
	}
	over := start.Add(4*time.Second + Kept)
	if _, ok := m.Of(key(1, "a"), over); !ok {
		t.Error("forgotten early")
	}
	over = over.Add(time.Microsecond)
	if _, ok := m.Of(key(1, "a"), over); ok || events(over, everything, 10) != "" {
		t.Error("remembered for too long")
	}
	m.Note(key(1, "a"), claim.Duplicate, over)
	if got, _ := m.Of(key(1, "a"), over); got.Total() != 1 || got.First != over {
		t.Errorf("what is over was counted on: %+v", got)
	}
}

// TestRequestsDoNotStay: what is kept shares no memory with a request.
func TestRequestsDoNotStay(t *testing.T) {
	t.Parallel()
	m, k := New(start), key(1, "event")
	m.Note(k, claim.Duplicate, start)
	got := m.Top(1, start, everything)[0].Key
	if got != *k || unsafe.StringData(got.EventID) == unsafe.StringData(k.EventID) || unsafe.StringData(got.Consumer) == unsafe.StringData(k.Consumer) {
		t.Errorf("%+v", got)
	}
}

// TestWhoStays: of more events than there is room for the ones that come most stay,
// whatever comes once meanwhile.
func TestWhoStays(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	m, now := New(start), start
	const hot = 50
	for i := range 4 * Events {
		now = now.Add(time.Millisecond)
		m.Note(key(1, fmt.Sprint("once ", i)), claim.Duplicate, now)
		if i%10 == 0 {
			m.Note(key(1, fmt.Sprint("hot ", rng.IntN(hot))), claim.Duplicate, now)
		}
	}
	top := m.Top(hot, now, everything)
	for i := range top {
		if top[i].Key.EventID[:4] != "hot " || top[i].Total() < 4*Events/10/hot/2 {
			t.Errorf("%d: %+v", i, top[i])
		}
	}
	// What was hot an hour ago does not keep others out.
	now = now.Add(Kept + time.Second)
	for i := range 4 * Events {
		m.Note(key(2, fmt.Sprint("later ", i)), claim.Duplicate, now)
	}
	kept := 0
	for i := range m.sets {
		for j := range m.sets[i].entries {
			if m.sets[i].entries[j].Key.Tenant == 2 {
				kept++
			}
		}
	}
	if kept != Events {
		t.Errorf("%d of %d places have what comes now", kept, Events)
	}
}

// TestTogether: nothing that is counted at once is lost.
func TestTogether(t *testing.T) {
	t.Parallel()
	m := New(start)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for i := range 100 {
				m.Note(key(1, fmt.Sprint(i%10)), claim.Duplicate, start)
				m.Top(3, start, everything)
				m.Of(key(1, "1"), start)
			}
		})
	}
	all.Wait()
	for _, r := range m.Top(20, start, everything) {
		if r.Total() != 80 {
			t.Errorf("%+v", r)
		}
	}
}

func BenchmarkNote(b *testing.B) {
	m := New(start)
	keys := make([]*claim.Key, 1<<16)
	for i := range keys {
		keys[i] = key(1, fmt.Sprintf("order-%016d", i))
	}
	for name, spread := range map[string]int{"one event": 1, "more than there is room for": len(keys)} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			b.RunParallel(func(p *testing.PB) {
				for i := rand.IntN(len(keys)); p.Next(); i++ {
					m.Note(keys[i%spread], claim.Duplicate, start)
				}
			})
		})
	}
}
