package pebble

import (
	"bytes"
	"context"
	"slices"
	"sort"

	"github.com/warifu/warifu/storage/registry"
)

// recentWritesMax bounds recentWrites. Caches load after every change, so they are rarely that far behind.
const recentWritesMax = 4096

// recentWrites lists the latest writes of tenants, consumers and keys, so that a Load reads only
// the rows that changed. It is kept in memory, and the first scan of the rows starts it. A write
// that then fails may be listed too. Store.registryLock guards it.
type recentWrites struct {
	started bool
	after   registry.Revision // every write after this revision is listed
	writes  []recentWrite     // oldest first
	aliases changedAliases    // kept from Open on, and read without the lock
}

type recentWrite struct {
	ref      registry.Ref
	revision registry.Revision
}

func (r *recentWrites) add(rows []registry.Next) {
	for i := range rows {
		if r.started && rows[i].Ref.Kind.Loaded() {
			r.writes = append(r.writes, recentWrite{rows[i].Ref, rows[i].Revision})
		}
	}
	if extra := len(r.writes) - recentWritesMax; extra > 0 {
		r.after = r.writes[extra-1].revision
		r.writes = r.writes[extra:]
	}
}

// keysSince returns the sorted keys of the rows written after a revision, if it knows all of them.
func (r *recentWrites) keysSince(since registry.Revision) (keys [][]byte, known bool) {
	if !r.started || since < r.after {
		return nil, false
	}
	first := sort.Search(len(r.writes), func(i int) bool { return r.writes[i].revision > since })
	for _, w := range r.writes[first:] {
		keys = append(keys, rowKey(w.ref))
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal), true
}

// loadRows adds the rows that changed after a revision to c. The caller holds the registry lock.
func (s registryStore) loadRows(ctx context.Context, c *registry.Changes, since registry.Revision) error {
	keys, known := s.recentWrites.keysSince(since)
	if !known || c.Full {
		return s.scanRows(ctx, c, since)
	}
	for _, key := range keys {
		row, exists, err := s.rowAt(key) // an erased tenant's consumers leave no tombstones
		if err != nil {
			return err
		}
		if exists && row.Revision > since {
			c.Decode(&row)
		}
	}
	return nil
}

func (s registryStore) scanRows(ctx context.Context, c *registry.Changes, since registry.Revision) error {
	lower := registryKey(tagRow, 1)
	upper := append(registryKey(tagRow, 1), byte(registry.KindKey)+1)
	var newest registry.Revision
	err := s.each(ctx, lower, upper, func(key, payload []byte) (bool, error) {
		row, err := readRow(key, payload)
		newest = max(newest, row.Revision)
		if err == nil && row.Revision > since && !(c.Full && row.Deleted) {
			c.Decode(&row)
		}
		return true, err
	})
	if err == nil && !s.recentWrites.started {
		// Not the registry's revision: a cache loads from its newest row, which may be much older.
		s.recentWrites.started, s.recentWrites.after = true, newest
	}
	return err
}
