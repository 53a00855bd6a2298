package pebble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
	"github.com/warifu/warifu/storage/transfer"
)

// At startup, the store's Bloom filter is loaded from the filters and keys of the engine's
// tables, instead of being rebuilt by a scan of all records.

// checkFilter fails if a ready filter rules out one of the keys. It does not add them.
func checkFilter(s *Store, keys []claim.Key) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range keys {
		key := appendRecordKey(nil, &keys[i])
		if s.filter.ready() && !s.filter.current.has(maphash.Bytes(s.seed, key)) && !s.filter.tables.mayContain(key) {
			return fmt.Errorf("%w: the filter rules out %v", errLost, keys[i])
		}
	}
	return nil
}

// wantNoneGrantedAgain claims the events of insertMany again, and fails if one is granted.
func wantNoneGrantedAgain(t *testing.T, s *Store, prefix string, n int) {
	t.Helper()
	for i := range n {
		found, err := s.InsertOrGet(t.Context(), []claim.Request{testRequest(fmt.Sprintf("%s-%d", prefix, i), claim.AttemptID{2})})
		if err != nil || found[0].Record.AttemptID != (claim.AttemptID{1}) {
			t.Fatalf("%s-%d: claim = %+v, %v; want the first attempt's record", prefix, i, found, err)
		}
	}
}

func wantFilterLoadedFromTables(t *testing.T, s *Store) {
	t.Helper()
	if st := filterStats(t, s); !st.Ready || st.Rebuilds != 0 {
		t.Fatalf("the filter did not come from the tables: %+v", st)
	}
}

func wantRecordCount(t *testing.T, s *Store, n int64) {
	t.Helper()
	if got := s.filter.recordCount(); got != n {
		t.Fatalf("%d records, want %d", got, n)
	}
}

// onlyFilters makes Open use the filter of every table, as it does for the lower levels of a large store.
// keysRead is the size in bytes up to which Open reads the keys of tables instead.
var onlyFilters = hooks{keysRead: 1, tableBlock: smallBlocks.tableBlock}

// filledStore returns the configuration of a closed store that has 500 events "old".
func filledStore(t *testing.T, fs vfs.FS) Config {
	t.Helper()
	cfg := Config{FS: fs, Clock: storagetest.NewClock(epoch).Now, hooks: onlyFilters}
	s := mustOpen(t, cfg)
	insertMany(t, s, "old", 500)
	flushAll(t, s)
	must(t, s.Close())
	return cfg
}

func TestOpenLoadsTheFilterAndLeasesWithoutAScan(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fs := crashdisk.New()
		cfg := filledStore(t, fs)
		s := mustOpen(t, cfg)
		must(t, s.db.Compact(t.Context(), recordLower, recordUpper, false))
		insertMany(t, s, "flushed", 100)
		flushAll(t, s)
		insertMany(t, s, "logged", 10)
		cfg.FS, cfg.hooks.keysRead = fs.CrashClone(vfs.CrashCloneCfg{}), 8<<10 // enough for the upper tables
		s = mustOpen(t, cfg)
		logged := testRequest("logged-1", claim.AttemptID{}).Key
		if s.filter.tables.bytes == 0 || !s.filter.current.has(maphash.Bytes(s.seed, appendRecordKey(nil, &logged))) {
			t.Fatal("the test needs both tables whose keys were read and tables with filters")
		}
		ctx, cancel := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- s.runFilter(ctx) }()
		time.Sleep(time.Second)
		wantFilterLoadedFromTables(t, s)
		// 500 old, 100 flushed and 10 logged events.
		wantRecordCount(t, s, 610)
		if _, err := s.Lapsed(ctx, storage.LapseStep{Limit: 1}); err != nil {
			t.Errorf("the leases are not loaded: %v", err)
		}
		wantNoneGrantedAgain(t, s, "old", 500)
		wantNoneGrantedAgain(t, s, "flushed", 100)
		wantNoneGrantedAgain(t, s, "logged", 10)
		insertMany(t, s, "new", 300)
		if st := filterStats(t, s); st.Skipped < 270 {
			t.Errorf("filter = %+v, want at least 270 of 300 new keys to skip the read", st)
		}
		insertMany(t, s, "more", 2000)
		time.Sleep(time.Second)
		if st := filterStats(t, s); st.Rebuilds == 0 || s.filter.tables.bytes != 0 {
			t.Errorf("the full filter was not replaced: %+v", st)
		}
		wantNoneGrantedAgain(t, s, "old", 500)
		cancel()
		must(t, <-ran)
	})
}

func TestTableFiltersFindKeysInOverlappingTables(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(testseed.New(t), 1))
	for range 200 {
		var tables []tableFilter
		var all [][]byte
		for range 1 + rng.IntN(20) {
			from := byte(rng.IntN(30))
			keys := [][]byte{{from}, {from + byte(rng.IntN(3))}, {from + byte(2+rng.IntN(4))}}[:1+rng.IntN(3)]
			w := tablePolicy.NewWriter(pebble.TableFilter)
			for _, key := range keys {
				w.AddKey(key)
			}
			tables, all = append(tables, tableFilter{keys[0], keys[len(keys)-1], w.Finish(nil)}), append(all, keys...)
		}
		f := newTableFilters(tables)
		if i := slices.IndexFunc(all, func(key []byte) bool { return !f.mayContain(key) }); i >= 0 {
			t.Fatalf("%v is missing from %v", all[i], f.runs)
		}
	}
}

// The engine can cut a range out of a table, which leaves virtual tables on one backing file.
func TestFilterCoversVirtualTables(t *testing.T) {
	t.Parallel()
	cfg := filledStore(t, vfs.NewMem())
	s := mustOpen(t, cfg)
	key := testRequest("old-25!", claim.AttemptID{}).Key
	gap := appendRecordKey(nil, &key)
	must(t, s.db.Excise(t.Context(), pebble.KeyRange{Start: gap, End: successor(gap)}))
	must(t, s.Close())
	s = mustOpen(t, cfg)
	levels, err := s.db.SSTables()
	if err != nil || !slices.ContainsFunc(slices.Concat(levels...), func(table pebble.SSTableInfo) bool { return table.Virtual }) {
		t.Fatalf("no virtual table: %v", err)
	}
	wantFilterLoadedFromTables(t, s)
	wantNoneGrantedAgain(t, s, "old", 500)
}

func TestFilterIsCompleteAfterACrashAtAnyStep(t *testing.T) {
	t.Parallel()
	disk := crashdisk.New()
	cfg := filledStore(t, disk)
	for i, crashed := range disksCrashedAtEachWrite(t, disk, func(fs vfs.FS) {
		s := mustOpen(t, Config{FS: fs, Clock: cfg.Clock})
		insertMany(t, s, "new", 40)
		flushAll(t, s)
		must(t, s.db.Compact(t.Context(), recordLower, recordUpper, false))
		must(t, s.Close())
	}) {
		s := mustOpen(t, Config{FS: crashed, Clock: cfg.Clock, hooks: hooks{keysRead: uint64(i % 2)}})
		wantFilterLoadedFromTables(t, s)
		var keys []claim.Key
		must(t, s.Scan(t.Context(), func(key claim.Key) error { keys = append(keys, key); return nil }))
		if len(keys) != 500 && len(keys) != 540 {
			t.Fatalf("%d records, want 500 or 540", len(keys))
		}
		wantRecordCount(t, s, int64(len(keys)))
		must(t, errors.Join(checkFilter(s, keys), s.Close()))
	}
}

// A filter of zeros would rule out every key.
func TestCorruptTableFilterIsNotUsed(t *testing.T) {
	t.Parallel()
	cfg := filledStore(t, vfs.NewMem())
	s := mustOpen(t, cfg)
	var largest []byte
	for _, table := range slices.Concat(s.filter.tables.runs...) {
		if len(table.data) > len(largest) {
			largest = table.data
		}
	}
	must(t, s.Close())
	const trailer = 5 // the filter's parameters
	zeroed := append(make([]byte, len(largest)-trailer), largest[len(largest)-trailer:]...)
	for _, file := range listFiles(t, cfg.FS, "store/db") {
		rewriteFile(t, cfg.FS, file, func(data []byte) []byte { return bytes.Replace(data, largest, zeroed, 1) })
	}
	s = mustOpen(t, cfg)
	if st := filterStats(t, s); st.Ready {
		t.Fatalf("the filter is in use: %+v", st)
	}
	if _, err := s.InsertOrGet(t.Context(), []claim.Request{testRequest("old-1", claim.AttemptID{2})}); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("error %v, want %v", err, storage.ErrDamaged)
	}
}

func TestKeysOfACorruptTableAreNotUsed(t *testing.T) {
	t.Parallel()
	cfg := filledStore(t, vfs.NewMem())
	for _, file := range listFiles(t, cfg.FS, "store/db") {
		if info, err := cfg.FS.Stat(file); err == nil && fileKind(file) == ".sst" && info.Size() > 16<<10 {
			rewriteFile(t, cfg.FS, file, func(data []byte) []byte { data[len(data)/2] ^= 1; return data })
		}
	}
	cfg.hooks.keysRead = 1 << 20
	if st := filterStats(t, mustOpen(t, cfg)); st.Ready {
		t.Fatalf("the filter is in use: %+v", st)
	}
}

func TestFilterLoadFailsRatherThanSkipATable(t *testing.T) {
	t.Parallel()
	faults := newFSFaults()
	cfg := filledStore(t, errorfs.Wrap(vfs.NewMem(), faults))
	s := mustOpen(t, cfg)
	insertMany(t, s, "new", 200)
	flushAll(t, s)
	whole, err := s.readFlushedKeys(0, 1<<20)
	must(t, err)
	if _, err := s.readFlushedKeys(0, whole.tables.bytes-1); !errors.Is(err, errFiltersTooLarge) {
		t.Errorf("load with too little memory = %v, want errFiltersTooLarge", err)
	}
	opened := 0
	faults.fail(func(op errorfs.Op) bool {
		if op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, ".sst") {
			opened++
		}
		return op.Kind == errorfs.OpOpen && opened == 2
	})
	if _, err := s.readFlushedKeys(0, 1<<20); err == nil {
		t.Error("an unreadable table was skipped")
	}
	faults.stop()
}

func TestFilterIsLoadedOnlyIfItFitsItsMemoryLimit(t *testing.T) {
	t.Parallel()
	cfg := filledStore(t, vfs.NewMem())
	for limit, loaded := range map[int64]bool{512: false, 2000: true} {
		cfg.FilterBytesMax = limit
		s := mustOpen(t, cfg)
		if st := filterStats(t, s); st.Ready != loaded || st.Bytes > limit {
			t.Errorf("limit of %d bytes: filter = %+v, want it within the limit and ready: %v", limit, st, loaded)
		}
		wantNoneGrantedAgain(t, s, "old", 500)
		must(t, s.Close())
	}
}

// Like an older release, a store without a filter saves no count.
func TestFilterCoversWritesMadeWithoutIt(t *testing.T) {
	t.Parallel()
	cfg := filledStore(t, vfs.NewMem())
	s := mustOpen(t, Config{FS: cfg.FS, Clock: cfg.Clock, NoFilter: true})
	insertMany(t, s, "unfiltered", 500)
	flushAll(t, s)
	must(t, s.Close())
	s = mustOpen(t, cfg)
	wantFilterLoadedFromTables(t, s)
	wantNoneGrantedAgain(t, s, "unfiltered", 500)
	if n := s.filter.recordCount(); n < 1000 || s.filter.countToSave() != countUnknown {
		t.Errorf("record count = %d and count to save = %d, want at least 1000 and countUnknown", n, s.filter.countToSave())
	}
}

func TestFilterCoversCopiedAndRestoredRecords(t *testing.T) {
	t.Parallel()
	fs, clock := vfs.NewMem(), storagetest.NewClock(epoch)
	target, err := OpenCopy(withSmallBuffers(Config{Dir: "store", FS: fs, Clock: clock.Now}))
	must(t, err)
	var batch transfer.Batch
	for i := range 300 {
		req := testRequest(fmt.Sprint("copied-", i), claim.AttemptID{1})
		rec := claim.FreshDated(&req, claim.FromTime(epoch), claim.FromTime(epoch), 0)
		rec.Version = 2
		batch.Records = append(batch.Records, rec)
	}
	must(t, errors.Join(target.Import(t.Context(), &batch, nil, nil), target.Close()))
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now, hooks: onlyFilters})
	insertMany(t, s, "old", 500)
	_, err = s.Backup(t.Context(), "backup", 0)
	must(t, err)
	for _, s := range []*Store{s, restoreAndOpen(t, fs, "backup", "restored", clock)} {
		wantFilterLoadedFromTables(t, s)
		wantNoneGrantedAgain(t, s, "old", 500)
		wantNoneGrantedAgain(t, s, "copied", 300)
		if n := s.filter.recordCount(); n < 800 {
			t.Errorf("record count = %d, want at least 800", n)
		}
	}
}
