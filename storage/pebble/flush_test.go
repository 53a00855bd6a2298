package pebble

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/storagetest"
)

// freezeIdle takes the size from its previous call. It flushes a memtable that has barely
// grown since, unless the memtable is small.
func TestIdleMemtableIsFlushedUnlessItIsSmall(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now, MemTableBytes: 1 << 20})
	active := func() *memtable {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.mu.memtables.active
	}
	insertMany(t, s, "a", 10)
	first := active()
	seen := s.freezeIdle(memtableSize{})
	if s.freezeIdle(seen); active() != first {
		t.Fatal("a small memtable was flushed")
	}
	insertMany(t, s, "b", 300)
	now := s.freezeIdle(seen)
	if active() != first || now.bytes <= seen.bytes {
		t.Fatalf("memtable went from %d to %d bytes, want it to grow and stay active", seen.bytes, now.bytes)
	}
	insertMany(t, s, "c", 1) // even an idle server writes a little
	s.freezeIdle(now)
	<-first.flushed
	if remaining := active().bytes; remaining != 0 {
		t.Errorf("%d bytes remain in the active memtable, want 0", remaining)
	}
	s.mustGet(t, "a-3")
}
