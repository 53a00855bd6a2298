package pebble

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// smallBlocks is for tests that corrupt tables. Pebble tries every bit flip of a block whose
// checksum fails, which takes time in the square of the block's size.
var smallBlocks = hooks{tableBlock: 1 << 10}

// flipsPerFile is how many random bytes of each file are flipped, one at a time.
func flipsPerFile() int {
	if soak() {
		return 30
	}
	return 3
}

// Each file of a store is flipped, truncated and deleted in turn, after a clean shutdown and after
// a crash. The store must refuse to open, report corruption on a read, or return everything that
// was acknowledged. openAndCheck asserts that, and the tally is only logged.
func TestCorruptFilesNeverLoseClaimsSilently(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	for _, crashed := range []bool{false, true} {
		t.Run(fmt.Sprintf("crashed=%v", crashed), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(seed, 7))
			fs, acked := populatedDisk(t, rng, crashed)
			tally := map[string]int{}
			for _, d := range storeCorruptions(t, fs, rng) {
				tally[fileKind(d.file)+" "+d.kind+": "+d.openAndCheck(t, fs, acked)]++
			}
			for what, n := range tally {
				t.Logf("%4d %s", n, what)
			}
		})
	}
}

// populatedDisk returns the disk of a store with flushed tables, a live log and large
// bodies, and the acknowledged records.
func populatedDisk(t *testing.T, rng *rand.Rand, crashed bool) (*crashdisk.Disk, map[claim.Key]claim.Record) {
	t.Helper()
	fs, l := crashdisk.New(), newAckedRecords()
	clock := storagetest.NewClock(epoch)
	for g := range 3 {
		s := mustOpen(t, Config{FS: fs, Clock: clock.Now, hooks: smallBlocks})
		if err := runWorkload(s, []*ackedRecords{l}, rng, fmt.Sprintf("g%d", g), turnsOf(40)); err != nil {
			t.Fatal(err)
		}
		if crashed {
			fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rng})
		} else if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	return fs, l.snapshot()
}

// corruption is one corruption of one file.
type corruption struct {
	kind string
	what string
	file string
	do   func(data []byte) []byte // nil: delete
}

// storeCorruptions returns the corruptions to try on a store. Tables are many and alike, so outside a soak
// run the oldest and the newest get every corruption, and each of the others gets one at random.
func storeCorruptions(t *testing.T, fs vfs.FS, rng *rand.Rand) (all []corruption) {
	t.Helper()
	files := slices.Sorted(slices.Values(listFiles(t, fs, "store")))
	tables := slices.DeleteFunc(slices.Clone(files), func(file string) bool { return fileKind(file) != ".sst" })
	for _, file := range files {
		ds := fileCorruptions(t, fs, file, rng)
		if i := slices.Index(tables, file); i > 0 && i < len(tables)-1 && !soak() {
			ds = ds[rng.IntN(len(ds)):][:1]
		}
		all = append(all, ds...)
	}
	// Outside a soak run, only a random sample is tried.
	return slices.DeleteFunc(all, func(corruption) bool { return !storagetest.Chosen(rng) })
}

func fileCorruptions(t *testing.T, fs vfs.FS, file string, rng *rand.Rand) []corruption {
	t.Helper()
	data, err := readFile(fs, file)
	if err != nil {
		t.Fatal(err)
	}
	out := []corruption{{kind: "delete", what: "deleted", file: file}}
	for _, n := range []int{0, len(data) / 2, len(data) - 1} {
		if n >= 0 && n < len(data) {
			out = append(out, corruption{"cut", fmt.Sprintf("cut to %d of %d", n, len(data)), file, func(b []byte) []byte { return b[:n] }})
		}
	}
	if len(data) == 0 {
		return out
	}
	positions := []int{0, len(data) / 2, len(data) - 1}
	used := len(data)
	if strings.Contains(file, "wal.") {
		for used > 1 && data[used-1] == 0 {
			used--
		}
	}
	for range flipsPerFile() {
		positions = append(positions, rng.IntN(used))
	}
	for _, p := range positions {
		bit := byte(1) << rng.IntN(8)
		out = append(out, corruption{"flip", fmt.Sprintf("bit %#x of byte %d of %d flipped", bit, p, len(data)), file,
			func(b []byte) []byte { b[p] ^= bit; return b }})
	}
	return out
}

// openAndCheck opens a corrupted copy of the disk, fails the test on silent loss, and returns the outcome for the log.
func (d corruption) openAndCheck(t *testing.T, base *crashdisk.Disk, acked map[claim.Key]claim.Record) string {
	t.Helper()
	fs := base.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	d.apply(t, fs)
	clock := storagetest.NewClock(epoch)
	s, err := Open(withSmallBuffers(Config{Dir: "store", FS: fs, Clock: clock.Now, Fatal: func(m string) { panic(m) }}))
	if errors.Is(err, storage.ErrDamaged) {
		return "refused"
	}
	if err != nil {
		t.Errorf("%s %s: Open = %v, want nil or ErrDamaged", d.file, d.what, err)
		return "refused with another error"
	}
	defer func() {
		if err := s.Close(); err != nil {
			t.Errorf("%s %s: close: %v", d.file, d.what, err)
		}
	}()
	err = checkHasAcked(s, acked)
	switch {
	case err == nil:
		return "intact"
	case errors.Is(err, storage.ErrDamaged):
		if err := s.Ready(context.Background()); !errors.Is(err, storage.ErrDamaged) {
			t.Errorf("%s %s: Ready = %v after a corrupt read, want ErrDamaged", d.file, d.what, err)
		}
		return "reported corruption"
	}
	t.Errorf("%s %s: %v", d.file, d.what, err)
	return "LOST"
}

func (d corruption) apply(t *testing.T, fs vfs.FS) {
	t.Helper()
	data, err := readFile(fs, d.file)
	if err != nil {
		t.Fatal(err)
	}
	if err := fs.Remove(d.file); err != nil {
		t.Fatal(err)
	}
	if d.do == nil {
		return
	}
	f, err := fs.Create(d.file, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.Write(d.do(data))
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}

func listFiles(t *testing.T, fs vfs.FS, dir string) []string {
	t.Helper()
	names, err := fs.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, name := range names {
		full := path.Join(dir, name)
		info, err := fs.Stat(full)
		if err != nil {
			t.Fatal(err)
		}
		if info.IsDir() {
			out = append(out, listFiles(t, fs, full)...)
		} else {
			out = append(out, full)
		}
	}
	return out
}

// fileKind names the kind of a file.
func fileKind(file string) string {
	name := path.Base(file)
	switch {
	case strings.HasPrefix(name, "MANIFEST"), strings.HasPrefix(name, "OPTIONS"):
		return name[:strings.IndexByte(name, '-')]
	case strings.HasPrefix(name, "marker."):
		return strings.Join(strings.Split(name, ".")[:2], ".")
	case path.Ext(name) != "" && !strings.HasPrefix(name, "wal."):
		return path.Ext(name)
	}
	return name
}
