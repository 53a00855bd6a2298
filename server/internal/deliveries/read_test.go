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

func anyConsumer(string) bool { return true }

// TestProblemsAgreeWithFind compares the list with all entries, some of them expired.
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
		w.flush()
	}
	w.flush()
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
			t.Fatalf("only %d problems", len(all))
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

func TestReadCostDoesNotGrow(t *testing.T) {
	cost := func(events int) string {
		w := newFixture(t)
		for i := range events {
			w.claim(strconv.Itoa(i), claim.TooOld, tooOld)
		}
		w.flush()
		w.activity.reads, w.activity.rowsRead = 0, 0
		w.expectEntries("1", "TOO_OLD 1")
		if got, err := w.Problems(t.Context(), shop, 20, anyConsumer); err != nil || len(got) != 20 {
			t.Fatalf("%d problems: %v", len(got), err)
		}
		return fmt.Sprint(w.activity.reads, " reads of ", w.activity.rowsRead, " rows")
	}
	if small, large := cost(100), cost(1000); small != large {
		t.Errorf("%s, and %s with ten times the events", small, large)
	}
}

func TestFindReportsTooManyConsumers(t *testing.T) {
	w := newFixture(t)
	for i := range findConsumersMax + 1 {
		w.claim("e", claim.TooOld, tooOld, consumer(strconv.Itoa(i)))
	}
	w.flush()
	if got := w.find(shop, "e"); len(got.Entries) != findConsumersMax || got.DroppedUntil != w.now() {
		t.Errorf("%d entries, dropped until %d", len(got.Entries), got.DroppedUntil)
	}
}

func TestUnreadableRows(t *testing.T) {
	w := newFixture(t)
	overwrite := func(key string) {
		guard := activity.Row{Key: "test " + key, Value: []byte{1}}
		_, err := w.activity.Write(t.Context(), activity.Batch{Tenant: shop, Guard: guard, Puts: []activity.Row{{Key: key, Value: []byte{99}}}})
		w.must(err)
	}
	w.completeAndRedeliver("e")
	w.flush()
	overwrite(eventKey{"e", "orders"}.row())
	if got := w.find(shop, "e"); len(got.Entries) != 0 || got.DroppedUntil != w.now() {
		t.Errorf("an unreadable event: %+v", got)
	}
	w.eventsMax[routine] = 1
	w.completeAndRedeliver("other")
	w.flush()
	w.expectEntries("other", "DUPLICATE 1")
	w.advance(retention)
	w.expectStored(0, 0)

	overwrite(headKey)
	if _, err := w.Find(t.Context(), shop, "e", "", ""); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("an unreadable head: %v", err)
	}
}

// TestStoredFormat pins version 1, which later releases must read.
func TestStoredFormat(t *testing.T) {
	e := event{recordExpires: 1, tooOldExpires: 2, due: 3, fences: []claim.Fence{4}, entries: []Entry{{
		Consumer: "c", Decision: claim.Mismatch, Count: 5, First: 6, Last: 7, EventTime: 8,
		Caller: claim.Caller{KeyID: "k", Worker: "w", TraceID: claim.TraceID{9}},
	}}}
	h := head{revision: 1, events: [classes]int64{2, 3}, droppedUntil: 4, writers: []writer{{5, 6}}}
	got := hex.EncodeToString(e.encode()) + " " + hex.EncodeToString(h.encode())
	if want := "01020406020208040a0c0e10016b01771009000000000000000000000000000000 0102040608020a0c"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	for n := range len(e.encode()) + 1 {
		if back, ok := decodeEvent("c", e.encode()[:n]); ok != (n == len(e.encode())) || ok != reflect.DeepEqual(back, e) {
			t.Errorf("%d bytes decode as %+v, %t", n, back, ok)
		}
	}
	if back, err := decodeHead(h.encode()); err != nil || !reflect.DeepEqual(back, h) {
		t.Errorf("%+v, %v", back, err)
	}
}
