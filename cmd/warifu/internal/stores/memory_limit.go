package stores

import "github.com/warifu/warifu/storage/pebble"

// withMemoryLimit sizes the embedded store for a memory limit in bytes; 0 keeps the defaults. Its
// four memtables, block cache and two Bloom filters together use at most 5/8 of the limit. The rest
// is for requests, compactions and uncollected garbage.
func withMemoryLimit(c pebble.Config, limit int64) pebble.Config {
	if limit == 0 {
		return c
	}
	const mib = 1 << 20
	memTable := min(limit/16/mib*mib, pebble.MemTableBytesDefault)  // larger memtables would slow a restart
	c.MemTableBytes, c.LogSegmentBytes = uint64(memTable), memTable //nolint:gosec // the limit is not negative
	c.CacheBytes, c.FilterBytesMax = limit/8, limit/8
	return c
}

// SoftLimit returns the Go runtime's share of a server's memory limit. The rest
// holds the program's code, and the block cache in a build with cgo.
func SoftLimit(limit int64) int64 {
	const code = 32 << 20
	return limit - limit/8 - code
}
