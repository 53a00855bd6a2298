package pebble

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/transfer"
)

// keyFamily matches the declaration of a key prefix, or of a family below one.
var keyFamily = regexp.MustCompile(`\b(\w+Prefix|tag\w+)(?:\s+byte)?\s*=\s*(?:byte\()?'.'|\{(\w+Prefix, '.')`)

// A copy moves a store's contents to another store with Export and Import. The test finds all key
// prefixes in the package's source. A new one must be added to the copy, or listed here as something
// that the target rebuilds or does not need.
func TestCopyKnowsEveryKeyPrefix(t *testing.T) {
	t.Parallel()
	copied := []string{"recordPrefix", "bodyPrefix", "registryPrefix", "tagState", "tagRow", "tagAudit", "tagKeyUsed", "tagNote", "tagActivity"}
	rebuilt := []string{
		"expiryPrefix", "metaPrefix", "metaPrefix, 'c'", "metaPrefix, 'i'", "metaPrefix, 'u'",
		"tagLabel", "tagByOwner", "tagByTime", "tagAuditByTime", "tagProof",
	}
	dropped := []string{"tagLease"}

	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := map[string]bool{}
	for _, file := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range keyFamily.FindAllStringSubmatch(string(source), -1) {
			declared[m[1]+m[2]] = true
		}
	}
	known := slices.Sorted(slices.Values(slices.Concat(copied, rebuilt, dropped)))
	if got := slices.Sorted(maps.Keys(declared)); !slices.Equal(got, known) {
		t.Errorf("the store has the key prefixes\n%q\nand the copy knows\n%q", got, known)
	}
}

func openCopy(t *testing.T, fs vfs.FS) copyStore {
	t.Helper()
	s, err := OpenCopy(withSmallBuffers(Config{Dir: "store", FS: fs, Clock: time.Now}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s.(copyStore)
}

func TestExportRefusesUnknownRegistryKeys(t *testing.T) {
	t.Parallel()
	s := openCopy(t, vfs.NewMem())
	if err := s.commitMark(t.Context(), []byte("mark"), func(b *builder) { b.set(namedKey('?', "name"), nil) }); err != nil {
		t.Fatal(err)
	}
	if err := s.Export(t.Context(), nil, func(*transfer.Batch) error { return nil }); err == nil {
		t.Error("Export skipped the unknown key, want an error")
	}
}

// A server drops results on a full disk. A copy must stop instead.
func TestImportStopsOnAFullDisk(t *testing.T) {
	t.Parallel()
	s := openCopy(t, noSpaceFS{vfs.NewMem()})
	if err := s.Import(t.Context(), &transfer.Batch{}, nil, []byte("mark")); !errors.Is(err, storage.ErrFull) {
		t.Errorf("Import = %v, want ErrFull", err)
	}
}

type noSpaceFS struct{ vfs.FS }

func (noSpaceFS) GetDiskUsage(string) (vfs.DiskUsage, error) { return vfs.DiskUsage{}, nil }
