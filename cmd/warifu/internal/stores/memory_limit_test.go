package stores

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/pebble"
)

func TestStoreFitsTheMemoryLimit(t *testing.T) {
	t.Parallel()
	for _, limit := range []int64{128 << 20, 333_333_333, 1 << 30, 64 << 30} {
		c := withMemoryLimit(pebble.Config{Dir: "store", FS: vfs.NewMem(), Clock: time.Now}, limit)
		// The embedded store can hold four memtables, a block cache and two Bloom filters at once.
		// SoftLimit is the part of the limit that the Go runtime may use.
		if most := 4*int64(c.MemTableBytes) + c.CacheBytes + 2*c.FilterBytesMax; most == 0 || most > SoftLimit(limit) {
			t.Errorf("the store may take %d bytes, want more than 0 and at most the soft limit of %d", most, SoftLimit(limit))
		}
		s, err := pebble.Open(c)
		if err == nil {
			err = s.Close()
		}
		if err != nil {
			t.Errorf("limit %d: opening the store: %v", limit, err)
		}
	}
}
