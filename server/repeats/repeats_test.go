package repeats

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"
	"unsafe"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/claim"
)

const start = claim.Time(1_772_366_400_000_000)

func key(tenant claim.TenantID, event string) *claim.Key {
	return &claim.Key{Tenant: tenant, Consumer: "orders", EventID: event}
}

func anyKey(*claim.Key) bool { return true }

// A repeat is a further delivery of an event. Its counts expire Kept after the last one.
func TestRepeatsAreCountedPerEventAndDecisionUntilExpiry(t *testing.T) {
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
		t.Errorf("Of(a) = %+v, %v, want 3 duplicates and 1 held, from 1 s to 4 s after the start", got, ok)
	}
	if _, ok := m.Of(key(1, "c"), now); ok {
		t.Error("Of found an event that never repeated")
	}
	// top formats each result as tenant, event ID and total: "1a4" is 4 repeats of tenant 1's event a.
	top := func(now claim.Time, wanted func(*claim.Key) bool, limit int) string {
		out := ""
		for _, r := range m.Top(limit, now, wanted) {
			out += fmt.Sprint(r.Key.Tenant, r.Key.EventID, r.Total(), " ")
		}
		return out
	}
	if got := top(now, anyKey, 10); got != "1a4 1b1 2a1 " && got != "1a4 2a1 1b1 " {
		t.Errorf("top 10 = %q, want 1a4, then 1b1 and 2a1 in either order", got)
	}
	if got := top(now, func(k *claim.Key) bool { return k.Tenant == 2 }, 10); got != "2a1 " {
		t.Errorf("top 10 of tenant 2 = %q, want 2a1", got)
	}
	if got := top(now, anyKey, 1); got != "1a4 " {
		t.Errorf("top 1 = %q, want 1a4", got)
	}
	expiry := start.Add(4*time.Second + Kept)
	if _, ok := m.Of(key(1, "a"), expiry); !ok {
		t.Error("the event expired before Kept had passed since its last repeat")
	}
	expiry = expiry.Add(time.Microsecond)
	if _, ok := m.Of(key(1, "a"), expiry); ok || top(expiry, anyKey, 10) != "" {
		t.Error("an event is still reported after Kept has passed")
	}
	m.Note(key(1, "a"), claim.Duplicate, expiry)
	if got, _ := m.Of(key(1, "a"), expiry); got.Total() != 1 || got.First != expiry {
		t.Errorf("after expiry: Of(a) = %+v, want a new count of 1", got)
	}
}

func TestStoredKeySharesNoMemoryWithTheRequest(t *testing.T) {
	t.Parallel()
	m, k := New(start), key(1, "event")
	m.Note(k, claim.Duplicate, start)
	got := m.Top(1, start, anyKey)[0].Key
	if got != *k || unsafe.StringData(got.EventID) == unsafe.StringData(k.EventID) || unsafe.StringData(got.Consumer) == unsafe.StringData(k.Consumer) {
		t.Errorf("stored key = %+v, want a deep copy of %+v", got, *k)
	}
}

// The table has capacity for Events events.
func TestFrequentEventsSurviveAFloodOfOneOffEvents(t *testing.T) {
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
	top := m.Top(hot, now, anyKey)
	for i := range top {
		if top[i].Key.EventID[:4] != "hot " || top[i].Total() < 4*Events/10/hot/2 {
			t.Errorf("top[%d] = %+v, want a hot event with at least half its expected count", i, top[i])
		}
	}
	// Expired hot events do not keep new events out.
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
		t.Errorf("new events hold %d of %d slots, want all", kept, Events)
	}
}

func TestConcurrentNotesLoseNoCounts(t *testing.T) {
	t.Parallel()
	m := New(start)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for i := range 100 {
				m.Note(key(1, fmt.Sprint(i%10)), claim.Duplicate, start)
				m.Top(3, start, anyKey)
				m.Of(key(1, "1"), start)
			}
		})
	}
	all.Wait()
	// Each of the 8 goroutines noted each of the 10 events 10 times.
	for _, r := range m.Top(20, start, anyKey) {
		if r.Total() != 80 {
			t.Errorf("counts = %+v, want a total of 80", r)
		}
	}
}

func BenchmarkParallelNote(b *testing.B) {
	m := New(start)
	keys := make([]*claim.Key, 1<<16)
	for i := range keys {
		keys[i] = key(1, fmt.Sprintf("order-%016d", i))
	}
	for name, spread := range map[string]int{"one event": 1, "more events than slots": len(keys)} {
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
