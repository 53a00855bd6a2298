package pebble

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/storagetest"
)

// TestIdleMemoryIsWrittenOut: what rests in memory goes to the engine; a little of
// it, or what was written to since, stays.
func TestIdleMemoryIsWrittenOut(t *testing.T) {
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
		t.Fatal("a little was written out")
	}
	insertMany(t, s, "b", 300)
	now := s.freezeIdle(seen)
	if active() != first || now.bytes <= seen.bytes {
		t.Fatalf("%d bytes were seen, %d are there, and what is written to was written out", seen.bytes, now.bytes)
	}
	insertMany(t, s, "c", 1) // a server at rest writes a little
	s.freezeIdle(now)
	<-first.flushed
	if rests := active().bytes; rests != 0 {
		t.Errorf("%d bytes are in memory", rests)
	}
	s.mustGet(t, "a-3")
}
