package pebble

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// The unfinished index lists the records that are not completed, so that a list by state needs no full scan.

var unfinishedStates = []claim.State{claim.InProgress, claim.Released, claim.InDoubt, claim.Forgotten}

func listStates(t *testing.T, s *Store, limit int, states ...claim.State) (recs []claim.Record, pages int) {
	t.Helper()
	for l := (storage.List{Tenant: 1, States: states, Limit: limit}); ; {
		page, err := s.List(t.Context(), l)
		must(t, err)
		recs, pages = append(recs, page.Records...), pages+1
		if l.Cursor = page.Cursor; l.Cursor == nil {
			return recs, pages
		}
	}
}

// checkUnfinished compares a list through the index with a full scan, and returns the records.
func checkUnfinished(t *testing.T, s *Store) []claim.Record {
	t.Helper()
	want, _ := listStates(t, s, storage.ListLimitMax)
	want = slices.DeleteFunc(want, func(r claim.Record) bool { return r.State == claim.Completed })
	got, _ := listStates(t, s, 50, unfinishedStates...)
	if !slices.EqualFunc(got, want, func(a, b claim.Record) bool { return a.Key == b.Key && a.Version == b.Version }) {
		t.Fatalf("the index lists %d records and a scan %d:\n%v\n%v", len(got), len(want), got, want)
	}
	n := 0
	for lower := recordLower; ; {
		cursor, err := s.walkUnfinished(t.Context(), lower, recordUpper, 20, func(_ []byte, r *claim.Record) (bool, error) {
			if w := &want[n]; r.State != w.State || r.LeaseUntil != w.LeaseUntil || r.ExpiresAt != w.ExpiresAt || r.EndsInDoubt() != w.EndsInDoubt() {
				t.Fatalf("index summary %+v does not match the record %+v", r, w)
			}
			n++
			return false, nil
		})
		must(t, err)
		if cursor == nil {
			break
		}
		lower = append(slices.Clip(cursor), 0)
	}
	if n != len(want) {
		t.Fatalf("%d index summaries, want %d", n, len(want))
	}
	return want
}

func indexEntries(t *testing.T, s *Store) (n int) {
	t.Helper()
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: unfinishedLower, UpperBound: unfinishedUpper})
	must(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	must(t, it.Close())
	return n
}

func TestUnfinishedIndexMatchesAScanAfterRandomWrites(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(testseed.New(t), 1))
	clock, fs := storagetest.NewClock(epoch), crashdisk.New()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	done := claim.Completion{Outcome: claim.Succeeded}.Summed()
	for round := range 30 {
		for range 40 {
			req := testRequest(fmt.Sprint(rng.IntN(300)), testAttempt(rng))
			req.Policy.Hold = rng.IntN(4) == 0
			found, err := s.InsertOrGet(t.Context(), []claim.Request{req})
			must(t, err)
			rec := found[0].Record
			tr := claim.Transition{Kind: claim.Complete, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Completion: &done}
			switch rng.IntN(5) {
			case 0:
				_, err = s.Replace(t.Context(), []claim.Swap{claim.NewSwap(claim.Forget, &rec, nil)})
			case 1:
				tr.Kind, tr.Completion = claim.Release, nil
				fallthrough
			case 2, 3:
				_, err = s.Transition(t.Context(), []claim.Transition{tr})
			}
			must(t, err)
		}
		switch rng.IntN(6) {
		case 0:
			clock.Advance(100 * time.Hour)
			sweepAll(t, s, 100)
		case 1:
			purgeAll(t, s, 40)
		case 2:
			fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rng})
			s = mustOpen(t, Config{FS: fs, Clock: clock.Now})
		}
		want := checkUnfinished(t, s)
		if round%3 == 0 {
			flushAll(t, s)
			if got := indexEntries(t, s); got != len(want) || !s.unfinished.ready.Load() {
				t.Fatalf("%d index entries, want a ready index with %d", got, len(want))
			}
		}
	}
	_, err := s.Backup(t.Context(), "backup", 0)
	must(t, err)
	back := restoreAndOpen(t, fs, "backup", "restored", clock)
	if len(checkUnfinished(t, back)) != len(checkUnfinished(t, s)) || !back.unfinished.ready.Load() {
		t.Error("the restored store did not keep the index")
	}
}

// completeMany claims and completes n events.
func completeMany(t *testing.T, s *Store, prefix string, n int) {
	t.Helper()
	done := claim.Completion{Outcome: claim.Succeeded}.Summed()
	for from := 0; from < n; from += claim.BatchItemsMax {
		var reqs []claim.Request
		for i := from; i < min(n, from+claim.BatchItemsMax); i++ {
			reqs = append(reqs, testRequest(fmt.Sprintf("%s-%d", prefix, i), claim.AttemptID{1}))
		}
		found, err := s.InsertOrGet(t.Context(), reqs)
		must(t, err)
		var ts []claim.Transition
		for i := range found {
			r := &found[i].Record
			ts = append(ts, claim.Transition{Kind: claim.Complete, Key: r.Key, Attempt: r.AttemptID, Fence: r.Fence, Completion: &done})
		}
		_, err = s.Transition(t.Context(), ts)
		must(t, err)
	}
}

func TestListOfUnfinishedSkipsCompleted(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{Dir: t.TempDir(), Clock: clock.Now, MemTableBytes: 16 << 20})
	completeMany(t, s, "a", listScannedMax+1)
	claimUnderHold(t, s, "z")
	clock.Advance(time.Hour)
	for _, where := range []string{"memory", "tables"} {
		if recs, pages := listStates(t, s, 10, claim.InDoubt); len(recs) != 1 || pages != 1 {
			t.Errorf("in %s: %d records on %d pages, want 1 on 1", where, len(recs), pages)
		}
		flushAll(t, s)
	}
}

// No record matches, so the pages scan 30 and then the remaining 20 of the 50 records.
func TestListSkipsRecordsUpToTheScanLimit(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{Dir: t.TempDir(), Clock: storagetest.NewClock(epoch).Now})
	completeMany(t, s, "a", 50)
	for _, filter := range []storage.ListFilter{{AttemptsMin: 2}, {Outcomes: []claim.Outcome{claim.Rejected}}} {
		l := storage.List{Tenant: testRequest("", claim.AttemptID{}).Key.Tenant, Limit: 1, Filter: filter, ScanLimit: 30}
		for _, want := range []int{30, 20} {
			page, err := s.List(t.Context(), l)
			if l.Cursor = page.Cursor; err != nil || len(page.Records) > 0 || page.Scanned != want || (page.Cursor == nil) != (want < l.ScanLimit) {
				t.Errorf("%+v: %+v, %v; want no match in %d records", filter, page, err, want)
			}
		}
	}
}

// flushAsOlderBinary writes the active memtable without maintaining the index, and closes s.
func flushAsOlderBinary(t *testing.T, s *Store) {
	t.Helper()
	s.mu.Lock()
	m := s.mu.memtables.active
	s.mu.Unlock()
	ops, _, _ := newestOps(m.chunks, keyRange{lower: recordLower, upper: recordUpper}, m.used)
	must(t, s.ingest(func(w *sstable.Writer) error {
		must(t, w.Set(metaKey, binary.BigEndian.AppendUint64(m.meta.append(nil), s.wal.replayStart(m.meta.seq))))
		for _, o := range ops {
			must(t, w.Set(o.key, o.value))
		}
		return nil
	}))
	must(t, s.Close())
}

// An older release writes records without updating the index. The store must notice that, list
// correctly meanwhile, and rebuild the index in steps (backfill) that survive a restart.
func TestIndexIsRebuiltAfterAnOlderBinary(t *testing.T) {
	t.Parallel()
	cfg := Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now, MemTableBytes: 16 << 20, hooks: hooks{noBackfill: true}}
	open := func() *Store {
		c := withSmallBuffers(cfg)
		c.Dir, c.LogSegmentBytes = "store", 4<<20 // a full log would force a flush
		s, err := Open(c)
		must(t, err)
		return s
	}
	s := open()
	insertMany(t, s, "indexed", 20)
	flushAll(t, s)
	completeMany(t, s, "indexed", 10) // leaves stale entries
	insertMany(t, s, "unindexed", scanPauseEvery+100)
	flushAsOlderBinary(t, s)

	// Run one step of the rebuild by hand, and then write more.
	s = open()
	if s.unfinished.ready.Load() {
		t.Fatal("the older binary's writes went unnoticed")
	}
	checkUnfinished(t, s)
	s.flusher.stop() // it would flush the empty memtable below, and so reset the stored commit number
	s.flusher.quit, s.flusher.done = make(chan struct{}), make(chan struct{})
	s.mu.Lock()
	s.mu.memtables.frozen = []*memtable{newMemtable(s.seed)} // a waiting flush ends the step early
	s.mu.Unlock()
	err := s.backfill()
	s.mu.Lock()
	s.mu.memtables.frozen = nil
	s.mu.Unlock()
	go s.runFlusher() // Close waits for it
	must(t, err)
	completeMany(t, s, "unindexed", 200) // on both sides of the rebuild's position
	insertMany(t, s, "early", 5)
	must(t, s.Close())

	s = open()
	if len(s.unfinished.next) <= len(recordLower) {
		t.Fatalf("the rebuild resumes at %q, want its saved position", s.unfinished.next)
	}
	checkUnfinished(t, s)
	must(t, s.Close())

	// Let the rebuild finish.
	cfg.hooks.noBackfill = false
	s = open()
	defer func() { must(t, s.Close()) }()
	for !s.unfinished.ready.Load() {
		must(t, s.heartbeat(t.Context()))
	}
	// Unfinished are 10 of "indexed", all but 200 of "unindexed", and the 5 of "early".
	if want := 10 + scanPauseEvery + 100 - 200 + 5; len(checkUnfinished(t, s)) != want || indexEntries(t, s) != want {
		t.Errorf("%d entries, want %d", indexEntries(t, s), want)
	}
}
