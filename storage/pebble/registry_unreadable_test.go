package pebble

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// The test overwrites documents with invalid content under a valid checksum, and runs
// the shared suite for unreadable rows. The store must stay ready.
func TestUnreadableRegistryDocumentDoesNotStopTheStore(t *testing.T) {
	t.Parallel()
	storagetest.RunRegistryUnreadable(t, func(t storagetest.T, clock *storagetest.Clock) storagetest.Scribbler {
		fs := crashdisk.New()
		s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
		overwrite := func(t storagetest.T, key []byte, change func(payload []byte) []byte) {
			t.Helper()
			a := registryStore{s}
			payload, err := a.read(key)
			if err != nil || payload == nil {
				t.Fatalf("read %x: %v", key, err)
			}
			wait, err := a.write(t.Context(), func(b *builder) { b.set(key, change(payload)) })
			if err == nil {
				err = errors.Join(wait(), s.Ready(t.Context()))
			}
			if err != nil {
				t.Fatalf("overwrite the document: %v", err)
			}
		}
		return storagetest.Scribbler{
			RegistryHandle: storagetest.RegistryHandle{Registry: s.Registry(), Reopen: func(t storagetest.T) registry.Registry {
				fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 0, RNG: testRng()})
				s = mustOpen(t, Config{FS: fs, Clock: clock.Now})
				return s.Registry()
			}},
			Row: func(t storagetest.T, ref registry.Ref, doc string) {
				t.Helper()
				overwrite(t, rowKey(ref), func(payload []byte) []byte {
					row, err := readRow(rowKey(ref), payload)
					if err != nil {
						t.Fatalf("%v", err)
					}
					row.Doc = []byte(doc)
					return rowPayload(&row)
				})
			},
			Audit: func(t storagetest.T, e registry.AuditEntry, doc string) {
				t.Helper()
				overwrite(t, auditKey(&e), func([]byte) []byte { return append(e.Change[:], doc...) })
			},
		}
	})
}
