package pebble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"
)

// The engine writes a Bloom filter of each table's keys into that table, under a checksum. Tables
// never change, and a compaction adds no key. The filters of the tables that exist at one moment
// therefore contain every key that was flushed by then, whichever release wrote it.

// tablePolicy is the format of the tables' filters.
const tablePolicy = bloom.FilterPolicy(filterBitsPerKey)

// tableReadTries bounds the tries to read the filters while compactions delete tables.
const tableReadTries = 3

var errFiltersTooLarge = errors.New("the filters of the tables exceed the filter's memory")

// tableFilter is the Bloom filter of one table, whose keys are from smallest to largest inclusive.
type tableFilter struct{ smallest, largest, data []byte }

// tableFilters is an immutable set of filters. The zero value contains no key.
type tableFilters struct {
	runs  [][]tableFilter // each is sorted and has no overlaps, so it has one candidate for a key
	bytes int64
}

func newTableFilters(tables []tableFilter) (f tableFilters) {
	slices.SortFunc(tables, func(a, b tableFilter) int { return bytes.Compare(a.smallest, b.smallest) })
	for _, t := range tables {
		i := slices.IndexFunc(f.runs, func(run []tableFilter) bool { return bytes.Compare(run[len(run)-1].largest, t.smallest) < 0 })
		if i < 0 {
			i, f.runs = len(f.runs), append(f.runs, nil)
		}
		f.runs[i] = append(f.runs[i], t)
		f.bytes += int64(len(t.data))
	}
	return f
}

func (f *tableFilters) mayContain(key []byte) bool {
	for _, run := range f.runs {
		i := sort.Search(len(run), func(i int) bool { return bytes.Compare(run[i].largest, key) >= 0 })
		if i < len(run) && bytes.Compare(run[i].smallest, key) <= 0 && tablePolicy.MayContain(pebble.TableFilter, run[i].data, key) {
			return true
		}
	}
	return false
}

// readTableFilters returns the filters of all tables that may hold records, or an error.
func (s *Store) readTableFilters(bytesMax int64) (f tableFilters, err error) {
	for range tableReadTries {
		if f, err = s.tryTableFilters(bytesMax); !errors.Is(err, os.ErrNotExist) {
			break
		}
	}
	return f, err
}

func (s *Store) tryTableFilters(bytesMax int64) (_ tableFilters, err error) {
	// An iterator keeps its tables from being deleted. The list differs from them only if a
	// compaction ends between the two calls.
	pin, err := s.db.NewIter(nil)
	if err != nil {
		return tableFilters{}, err
	}
	defer func() { err = errors.Join(err, pin.Close()) }()
	levels, err := s.db.SSTables(pebble.WithKeyRangeFilter(recordLower, recordUpper))
	if err != nil {
		return tableFilters{}, err
	}
	var filters []tableFilter
	for _, table := range slices.Concat(levels...) {
		// A virtual table is a part of its backing file, so that file's filter covers it.
		name := table.BackingSSTNum.String() + ".sst"
		data, err := s.readTableFilter(s.cfg.FS.PathJoin(s.cfg.Dir, "db", name))
		if err != nil {
			return tableFilters{}, fmt.Errorf("%s: %w", name, err)
		}
		if bytesMax -= int64(len(data)); bytesMax < 0 {
			return tableFilters{}, errFiltersTooLarge
		}
		filters = append(filters, tableFilter{table.Smallest.UserKey, table.Largest.UserKey, data})
	}
	return newTableFilters(filters), nil
}

// readTableFilter returns a table file's filter, after the engine's reader has verified its checksum.
func (s *Store) readTableFilter(path string) (data []byte, err error) {
	ctx := context.Background()
	file, err := s.cfg.FS.Open(path)
	if err != nil {
		return nil, err
	}
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	r, err := sstable.NewReader(ctx, readable, s.opts.MakeReaderOptions())
	if err != nil {
		return nil, errors.Join(err, readable.Close())
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	layout, err := r.Layout()
	if err != nil {
		return nil, err
	}
	handle, ok := layout.FilterByName("fullfilter." + tablePolicy.Name())
	if !ok {
		return nil, errors.New("the table has no Bloom filter")
	}
	buf, err := r.BlockReader().Read(ctx, block.NoReadEnv, nil, handle, blockkind.Filter, func(*block.Metadata, []byte) error { return nil })
	if err != nil {
		return nil, err
	}
	defer buf.Release()
	return bytes.Clone(buf.BlockData()), nil
}
