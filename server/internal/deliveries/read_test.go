package deliveries

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// The delivery log counts each event's duplicates, takeovers and refusals. Find returns one event's
// counts, and Problems lists the tenant's latest refusals, such as MISMATCH and TOO_OLD. DroppedUntil
// is the time up to which counts may be missing. The head is the tenant's summary row.

func anyConsumer(string) bool { return true }

// Problems must return the newest entries that Find returns. Some entries have expired.
func TestProblemsAgreeWithFind(t *testing.T) {
	w, random := newFixture(t), rand.New(rand.NewPCG(1, 2))
	const events = 60
	names := []string{"a", "a", "a", "a", "b"}
	for range 400 {
		w.clock.Advance(time.Duration(random.IntN(3)) * 5 * time.Minute)
		r := newRequest(strconv.Itoa(random.IntN(events)), consumer(names[random.IntN(len(names))]), completed)
		found, err := w.records.Get(t.Context(), []claim.Key{r.Key})
		w.must(err)
		switch rec := &found[0].Record; {
		case rec.State != claim.Absent && !rec.Expired(w.now()):
		case random.IntN(2) == 0:
			tooOld(r)
			w.send(w.Log, r, claim.TooOld)
			continue
		default:
			w.send(w.Log, r, claim.Granted)
		}
		w.claim(r.Key.EventID, claim.Mismatch, consumer(r.Key.Consumer), otherDigest)
		w.saveAll()
	}
	w.saveAll()
	for _, include := range []func(string) bool{anyConsumer, func(name string) bool { return name == "b" }} {
		var all []Problem
		for i := range events {
			for _, e := range w.find(shop, strconv.Itoa(i)).Entries {
				if include(e.Consumer) {
					all = append(all, Problem{strconv.Itoa(i), e})
				}
			}
		}
		slices.SortFunc(all, func(a, b Problem) int { return cmp.Compare(b.Last, a.Last) })
		if len(all) < 10 {
			t.Fatalf("the test generated only %d problems, want at least 10", len(all))
		}
		for limit := 1; limit <= 100; limit++ {
			got, err := w.Problems(t.Context(), shop, limit, include)
			w.must(err)
			if !slices.EqualFunc(got, all[:min(limit, len(all))], func(a, b Problem) bool { return a.Last == b.Last && slices.Contains(all, a) }) {
				t.Fatalf("limit %d: %v, want the first of %v", limit, got, all)
			}
		}
	}
}

func TestReadCostDoesNotGrowWithStoredEvents(t *testing.T) {
	cost := func(events int) string {
		w := newFixture(t)
		for i := range events {
			w.claim(strconv.Itoa(i), claim.TooOld, tooOld)
		}
		w.saveAll()
		w.activity.reads, w.activity.rowsRead = 0, 0
		w.expectEntries("1", "TOO_OLD 1")
		if got, err := w.Problems(t.Context(), shop, 20, anyConsumer); err != nil || len(got) != 20 {
			t.Fatalf("%d problems (error %v), want 20", len(got), err)
		}
		return fmt.Sprint(w.activity.reads, " reads of ", w.activity.rowsRead, " rows")
	}
	if small, large := cost(100), cost(1000); small != large {
		t.Errorf("cost = %s, and %s with ten times the events; want the same", small, large)
	}
}

func TestFindReportsTruncationAtTheConsumerLimit(t *testing.T) {
	w := newFixture(t)
	for i := range findConsumersMax + 1 {
		w.claim("e", claim.TooOld, tooOld, consumer(strconv.Itoa(i)))
	}
	w.saveAll()
	if got := w.find(shop, "e"); len(got.Entries) != findConsumersMax || got.DroppedUntil != w.now() {
		t.Errorf("%d entries with DroppedUntil %d, want findConsumersMax and now", len(got.Entries), got.DroppedUntil)
	}
}

func TestCorruptEventIsSkippedButACorruptHeadFails(t *testing.T) {
	w := newFixture(t)
	overwrite := func(key string) {
		guard := activity.Row{Key: "test " + key, Value: []byte{1}}
		_, err := w.activity.Write(t.Context(), activity.Batch{Tenant: shop, Guard: guard, Puts: []activity.Row{{Key: key, Value: []byte{99}}}})
		w.must(err)
	}
	w.completeAndRedeliver("e")
	w.saveAll()
	overwrite(eventKey{"e", "orders"}.row())
	if got := w.find(shop, "e"); len(got.Entries) != 0 || got.DroppedUntil != w.now() {
		t.Errorf("a corrupt event: Find = %+v, want no entries and DroppedUntil now", got)
	}
	// The corrupt row can still be evicted, and blocks neither new entries nor the cleanup.
	w.eventsMax[routine] = 1
	w.completeAndRedeliver("other")
	w.saveAll()
	w.expectEntries("other", "DUPLICATE 1")
	w.advance(retention)
	w.expectStored(0, 0)

	overwrite(headKey)
	if _, err := w.Find(t.Context(), shop, "e", "", ""); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("a corrupt head: Find = %v, want ErrDamaged", err)
	}
}

// Later releases must be able to read these bytes.
func TestStoredFormatMatchesVersion1(t *testing.T) {
	e := event{recordExpires: 1, tooOldExpires: 2, due: 3, fences: []claim.Fence{4}, entries: []Entry{{
		Consumer: "c", Decision: claim.Mismatch, Count: 5, First: 6, Last: 7, EventTime: 8,
		Caller: claim.Caller{KeyID: "k", Worker: "w", TraceID: claim.TraceID{9}},
	}}}
	h := head{revision: 1, events: [classes]int64{2, 3}, droppedUntil: 4, writers: []writer{{5, 6}}}
	got := hex.EncodeToString(e.encode()) + " " + hex.EncodeToString(h.encode())
	if want := "01020406020208040a0c0e10016b01771009000000000000000000000000000000 0102040608020a0c"; got != want {
		t.Errorf("encoded event and head = %s, want %s", got, want)
	}
	for n := range len(e.encode()) + 1 {
		if back, ok := decodeEvent("c", e.encode()[:n]); ok != (n == len(e.encode())) || ok != reflect.DeepEqual(back, e) {
			t.Errorf("the first %d bytes decode as %+v, %t; want only the whole encoding to decode", n, back, ok)
		}
	}
	if back, err := decodeHead(h.encode()); err != nil || !reflect.DeepEqual(back, h) {
		t.Errorf("decodeHead = %+v, %v; want the original", back, err)
	}
}
