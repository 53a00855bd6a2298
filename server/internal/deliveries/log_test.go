package deliveries

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"
	"unsafe"

	"github.com/google/go-cmp/cmp"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// The delivery log counts each event's duplicates, takeovers and refusals. Note buffers a count as
// a delta, and flush, drain and saveAll store the deltas. DroppedUntil is the time up to which counts
// may be missing. expectEntries takes decisions with their counts. expectStored takes the number of
// stored events with a problem, such as MISMATCH or TOO_OLD, and then of the other, routine events.

func TestFindMergesServersCountsPerConsumerAndDecision(t *testing.T) {
	w := newFixture(t)
	start := w.now()
	first := newRequest("e", completed)
	w.send(w.Log, first, claim.Granted)
	first.Record = nil
	w.send(w.Log, first, claim.Duplicate) // the attempt's own resend
	w.claim("e", claim.Duplicate)

	// The other server stores the latest claim first.
	w.clock.Advance(time.Second)
	caller, other := claim.Caller{KeyID: "key", Worker: "worker", TraceID: claim.TraceID{1, 2}}, w.newLog()
	w.send(other, newRequest("e", func(r *claim.Request) { r.Caller, r.EventTime = caller, 7 }), claim.Duplicate)
	w.must(other.drain(t.Context()))
	w.claim("e", claim.Mismatch, otherDigest)
	w.claim("e", claim.TooOld, tooOld, consumer("billing"))
	w.claim("e2", claim.TooOld, tooOld)
	w.claim("e", claim.TooOld, tooOld, tenant(2))
	w.saveAll()

	now := w.now()
	want := Found{Entries: []Entry{
		{Consumer: "billing", Decision: claim.TooOld, Count: 1, First: now, Last: now, Caller: claim.Caller{KeyID: "key"}},
		{Consumer: "orders", Decision: claim.Duplicate, Count: 2, First: start, Last: now, Caller: caller, EventTime: 7},
		{Consumer: "orders", Decision: claim.Mismatch, Count: 1, First: now, Last: now, Caller: claim.Caller{KeyID: "key"}},
	}}
	if diff := cmp.Diff(want, w.find(shop, "e")); diff != "" {
		t.Errorf("Find (-want +got):\n%s", diff)
	}
	for _, row := range []struct {
		first, last string // range of consumer names
		want        int
	}{{"billing", "billing", 1}, {"", "order", 1}, {"billing0", "", 2}, {"orders", "orders", 2}, {"p", "", 0}} {
		if found, err := w.Find(t.Context(), shop, "e", row.first, row.last); err != nil || len(found.Entries) != row.want {
			t.Errorf("consumers %q to %q: Find = %v, %v; want %d entries", row.first, row.last, found, err, row.want)
		}
	}
}

func TestNoteCopiesStrings(t *testing.T) {
	w := newFixture(t)
	memory := []byte("abcd")
	shared := func(i int) string { return unsafe.String(&memory[i], 1) }
	w.claim(shared(0), claim.TooOld, tooOld, consumer(shared(1)), func(r *claim.Request) {
		r.Caller = claim.Caller{KeyID: shared(2), Worker: shared(3)}
	})
	copy(memory, "xxxx")
	w.saveAll()
	if got := w.find(shop, "a").Entries; len(got) != 1 || got[0].Consumer != "b" || got[0].Caller != (claim.Caller{KeyID: "c", Worker: "d"}) {
		t.Errorf("entries = %+v, want the original consumer b and caller c, d", got)
	}
}

// Each takeover is noted three times: twice on one server and once on another.
func TestResentTakeoverCountsOnce(t *testing.T) {
	w := newFixture(t)
	w.claim("e", claim.Granted)
	for n := 1; n <= 2*fencesMax; n++ {
		w.clock.Advance(lease)
		r, other := newRequest("e"), w.newLog()
		w.send(w.Log, r, claim.Granted)
		w.send(w.Log, r, claim.Granted)
		w.send(other, r, claim.Granted)
		w.saveAll()
		w.must(other.drain(t.Context()))
		w.expectEntries("e", fmt.Sprint("GRANTED ", n))
	}
}

// Three servers interleave writes that fail, lose their response, or are applied only
// after the server has given up on them.
func TestCountsStayExactDespiteFailedAndLateWrites(t *testing.T) {
	for seed := range uint64(20) {
		w, random := newFixture(t), rand.New(rand.NewPCG(seed, 0))
		logs := []*Log{w.Log, w.newLog(), w.newLog()}
		var late []activity.Batch
		w.activity.write = func(ctx context.Context, b activity.Batch) (bool, error) {
			if len(late) > 0 && random.IntN(2) == 0 {
				_, err := w.activity.Memory.Write(ctx, late[len(late)-1])
				w.must(err)
				late = late[:len(late)-1]
			}
			switch random.IntN(5) {
			case 0:
				return false, storage.ErrUnavailable
			case 1:
				late = append(late, b)
				return false, storage.ErrUnknown
			case 2:
				_, err := w.activity.Memory.Write(ctx, b)
				return false, errors.Join(err, storage.ErrUnknown)
			}
			return w.activity.Memory.Write(ctx, b)
		}
		var sent [4]int
		for i := range sent {
			w.completeAndRedeliver(strconv.Itoa(i))
			sent[i]++
		}
		for range 300 {
			l, i := logs[random.IntN(len(logs))], random.IntN(len(sent))
			w.send(l, newRequest(strconv.Itoa(i)), claim.Duplicate)
			sent[i]++
			w.clock.Advance(time.Second)
			if random.IntN(3) == 0 {
				if err := l.flush(t.Context(), 1); err != nil && !errors.Is(err, storage.ErrUnknown) && !errors.Is(err, storage.ErrUnavailable) {
					t.Fatalf("flush = %v, want only injected errors", err)
				}
			}
		}
		w.activity.write = nil
		for _, l := range logs {
			w.must(l.drain(t.Context()))
		}
		for i, n := range sent {
			w.expectEntries(strconv.Itoa(i), fmt.Sprint("DUPLICATE ", n))
		}
		w.expectStored(0, len(sent))
		if w.find(shop, "0").DroppedUntil != 0 || t.Failed() {
			t.Fatalf("seed %d lost or repeated a count", seed)
		}
	}
}

// A write's response is lost, and other servers then push its writer out of the tenant's
// list of recent writers. DroppedUntil must report that counts may be missing.
func TestUnverifiableWriteIsDroppedInsteadOfCountedTwice(t *testing.T) {
	w := newFixture(t)
	w.completeAndRedeliver("e")
	w.activity.write = func(ctx context.Context, b activity.Batch) (bool, error) {
		_, err := w.activity.Memory.Write(ctx, b)
		return false, errors.Join(err, storage.ErrUnknown)
	}
	if err := w.flush(t.Context(), 1); !errors.Is(err, storage.ErrUnknown) {
		t.Fatalf("flush = %v, want ErrUnknown", err)
	}
	w.activity.write = nil
	for range writersMax {
		other := w.newLog()
		w.send(other, newRequest("old", tooOld), claim.TooOld)
		w.must(other.drain(t.Context()))
	}
	w.saveAll()
	w.expectEntries("e", "DUPLICATE 1")
	if got := w.find(shop, "e").DroppedUntil; got != w.now() {
		t.Errorf("DroppedUntil = %d, want now, because the server cannot know whether its write was applied", got)
	}
}

// flood notes duplicates of n distinct events.
func (w *fixture) flood(id claim.TenantID, n int) {
	r, a := newRequest("", tenant(id)), &claim.Answer{Decision: claim.Duplicate, ExpiresAt: w.now().Add(retention)}
	for i := range n {
		r.Key.EventID = "flood-" + strconv.Itoa(i)
		w.Note(r, a, w.now())
	}
}

func TestDuplicateFloodDisplacesNoProblemsOrOtherTenants(t *testing.T) {
	w := newFixture(t)
	const flooders = 2 * bufferMax / bufferTenantMax
	for id := range claim.TenantID(flooders) {
		w.flood(id+1, 2*bufferTenantMax)
	}
	if got := w.buffer.size[routine]; got > bufferMax+flooders*bufferReserved {
		t.Errorf("%d deltas are buffered, want at most the limit plus each tenant's reserve", got)
	}
	const quiet = flooders + 1
	w.completeAndRedeliver("e", tenant(quiet))
	w.claim("e", claim.Granted)
	w.claim("e", claim.Mismatch, otherDigest)
	before := w.buffer.size[routine]
	w.must(w.flush(t.Context(), 1))
	// The mismatch is the 1 delta that is not routine.
	if stored := before - w.buffer.size[routine] + 1; stored != flushDeltasMax {
		t.Errorf("one flush stored %d deltas, want %d", stored, flushDeltasMax)
	}
	w.expectEntries("e", "MISMATCH 1")
	if got := w.find(shop, "e").DroppedUntil; got != w.now() {
		t.Errorf("the flooding tenant's DroppedUntil = %d, want now", got)
	}
	if got := w.find(quiet, "e"); len(got.Entries) != 1 || got.DroppedUntil != 0 {
		t.Errorf("the quiet tenant has %+v, want 1 entry and nothing dropped", got)
	}
}

func TestFlushesServeTenantsRoundRobin(t *testing.T) {
	w := newFixture(t)
	const tenants = 3 * flushTenantsMax
	for range 3 {
		for id := range claim.TenantID(tenants) {
			w.claim("e", claim.TooOld, tooOld, tenant(id+1))
		}
		w.must(w.flush(t.Context(), 1))
	}
	if w.activity.writes != tenants {
		t.Errorf("%d writes, want %d", w.activity.writes, tenants)
	}
	for id := range claim.TenantID(tenants) {
		if len(w.find(id+1, "e").Entries) != 1 {
			t.Fatalf("tenant %d was not flushed", id+1)
		}
	}
}

func TestOutageKeepsBoundedBuffer(t *testing.T) {
	w := newFixture(t)
	w.activity.write = func(context.Context, activity.Batch) (bool, error) { return false, storage.ErrUnavailable }
	w.completeAndRedeliver("e")
	for range 3 {
		if err := w.flush(t.Context(), 1); !errors.Is(err, storage.ErrUnavailable) {
			t.Fatalf("flush = %v, want ErrUnavailable", err)
		}
		w.claim("e", claim.Duplicate)
		w.flood(shop, 2*bufferTenantMax)
	}
	if err := w.drain(t.Context()); !errors.Is(err, storage.ErrUnavailable) {
		t.Fatalf("drain = %v, want ErrUnavailable", err)
	}
	w.activity.write = nil
	w.saveAll()
	// One duplicate came before the loop, and one in each round.
	w.expectEntries("e", "DUPLICATE 4")
	w.expectStored(0, bufferTenantMax)
	if w.buffer.size != [classes]int{} {
		t.Errorf("the empty buffer has size %v", w.buffer.size)
	}
}

// Events with a problem and routine events have separate limits.
func TestOldestEventsAreEvicted(t *testing.T) {
	w := newFixture(t)
	w.eventsMax = [classes]int64{problem: 2, routine: 3}
	step := func() { w.saveAll(); w.clock.Advance(time.Second) }
	w.completeAndRedeliver("reused")
	step()
	w.claim("reused", claim.Mismatch, otherDigest)
	step()
	var times []claim.Time
	for _, id := range []string{"a", "b", "c"} {
		times = append(times, w.now())
		w.completeAndRedeliver(id)
		step()
	}
	w.claim("a", claim.Duplicate) // no longer the oldest
	w.completeAndRedeliver("d")
	step()
	w.expectStored(1, 3)
	w.expectEntries("reused", "DUPLICATE 1, MISMATCH 1")
	w.expectEntries("a", "DUPLICATE 2")
	w.expectEntries("b", "")
	if got := w.find(shop, "b").DroppedUntil; got != times[1] {
		t.Errorf("DroppedUntil is %d, want %d", got, times[1])
	}
	w.claim("x", claim.TooOld, tooOld)
	w.claim("y", claim.TooOld, tooOld)
	step()
	w.expectStored(2, 3)
	w.expectEntries("reused", "")
}

// The largest possible write is a full batch of events that change class, each evicting another.
func TestLargestBatchFitsInOneWrite(t *testing.T) {
	w := newFixture(t)
	w.eventsMax[problem] = batchEventsMax
	for i := range batchEventsMax {
		w.claim(fmt.Sprint("old-", i), claim.TooOld, tooOld)
		w.completeAndRedeliver(strconv.Itoa(i))
	}
	w.saveAll()
	w.clock.Advance(retention)
	for i := range batchEventsMax {
		w.claim(strconv.Itoa(i), claim.TooOld, tooOld)
	}
	w.must(w.flush(t.Context(), 1))
	w.expectStored(batchEventsMax, 0)
}

func TestDeletingTenantGetsNoRows(t *testing.T) {
	w := newFixture(t)
	w.completeAndRedeliver("stored")
	w.saveAll()
	w.completeAndRedeliver("buffered")
	w.deleting, w.activity.writes = shop, 0
	w.saveAll()
	w.advance(retention)
	if w.activity.writes != 0 {
		t.Errorf("%d writes for a tenant that is being deleted, want 0", w.activity.writes)
	}
}

func TestRunFlushesWhenItStops(t *testing.T) {
	w := newFixture(t)
	w.flood(shop, bufferTenantMax)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	w.activity.write = func(ctx context.Context, b activity.Batch) (bool, error) {
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
		return w.activity.Memory.Write(ctx, b)
	}
	w.must(w.Run(ctx))
	w.expectStored(0, bufferTenantMax)
}

func TestNoteDoesNotAllocate(t *testing.T) {
	w := newFixture(t)
	w.flood(shop, bufferTenantMax)
	duplicate := &claim.Answer{Decision: claim.Duplicate, ExpiresAt: w.now().Add(retention)}
	for eventID, a := range map[string]*claim.Answer{"granted": {Decision: claim.Granted}, "flood-0": duplicate, "dropped": duplicate} {
		r, now := newRequest(eventID), w.now()
		if n := testing.AllocsPerRun(100, func() { w.Note(r, a, now) }); n != 0 {
			t.Errorf("%s: %v allocations, want 0", eventID, n)
		}
	}
}

func BenchmarkNote(b *testing.B) {
	for _, decision := range []claim.Decision{claim.Granted, claim.Duplicate} {
		b.Run(decision.String(), func(b *testing.B) {
			w := newFixture(b)
			ids := make([]string, 100_000)
			for i := range ids {
				ids[i] = fmt.Sprintf("%036d", i)
			}
			r, a, now := newRequest(""), &claim.Answer{Decision: decision, ExpiresAt: claim.Never}, w.now()
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				r.Key.EventID = ids[i%len(ids)]
				w.Note(r, a, now)
			}
		})
	}
}
