package pebble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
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

// tableReadTries bounds the tries to read the keys while compactions delete tables.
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

// flushedKeys covers every record key in the engine. Each table adds to one of the fields.
type flushedKeys struct {
	hashes []uint64
	tables tableFilters
}

// readFlushedKeys reads the keys of the upper tables, up to readBytes of tables, and the filters of
// the others. Upper tables are small but overlap, so their filters would cause most of the false
// positives. The result needs at most bytesMax as Bloom filters.
func (s *Store) readFlushedKeys(readBytes uint64, bytesMax int64) (keys flushedKeys, err error) {
	for range tableReadTries {
		if keys, err = s.tryFlushedKeys(readBytes, bytesMax); !errors.Is(err, os.ErrNotExist) {
			break
		}
	}
	return keys, err
}

func (s *Store) tryFlushedKeys(readBytes uint64, bytesMax int64) (_ flushedKeys, err error) {
	// An iterator keeps its tables from being deleted. The list differs from them only if a
	// compaction ends between the two calls.
	pin, err := s.db.NewIter(nil)
	if err != nil {
		return flushedKeys{}, err
	}
	defer func() { err = errors.Join(err, pin.Close()) }()
	levels, err := s.db.SSTables(pebble.WithKeyRangeFilter(recordLower, recordUpper))
	if err != nil {
		return flushedKeys{}, err
	}
	var hashes []uint64
	var filters []tableFilter
	for _, table := range slices.Concat(levels...) {
		// A virtual table is a part of its backing file, so that file's filter covers it.
		name := table.BackingSSTNum.String() + ".sst"
		err := s.readTable(name, func(r *sstable.Reader) (err error) {
			if !table.Virtual && table.Size <= readBytes {
				readBytes -= table.Size
				hashes, err = appendKeyHashes(hashes, r, s.seed)
				return err
			}
			data, err := readTableFilter(r)
			filters = append(filters, tableFilter{table.Smallest.UserKey, table.Largest.UserKey, data})
			bytesMax -= int64(len(data))
			return err
		})
		if err != nil {
			return flushedKeys{}, fmt.Errorf("%s: %w", name, err)
		}
		if int64(len(hashes))*filterBitsPerKey/8 > bytesMax {
			return flushedKeys{}, errFiltersTooLarge
		}
	}
	return flushedKeys{hashes, newTableFilters(filters)}, nil
}

// readTable opens a table file for the callback. The reader verifies the checksum of each block.
func (s *Store) readTable(name string, read func(*sstable.Reader) error) error {
	file, err := s.cfg.FS.Open(s.cfg.FS.PathJoin(s.cfg.Dir, "db", name))
	if err != nil {
		return err
	}
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	r, err := sstable.NewReader(context.Background(), readable, s.opts.MakeReaderOptions())
	if err != nil {
		return errors.Join(err, readable.Close())
	}
	return errors.Join(read(r), r.Close())
}

func appendKeyHashes(hashes []uint64, r *sstable.Reader, seed maphash.Seed) ([]uint64, error) {
	it, err := r.NewIter(sstable.NoTransforms, nil, recordUpper, sstable.AssertNoBlobHandles)
	if err != nil {
		return nil, err
	}
	for kv := it.SeekGE(recordLower, 0); kv != nil; kv = it.Next() {
		if kv.Kind() != pebble.InternalKeyKindDelete {
			hashes = append(hashes, maphash.Bytes(seed, kv.K.UserKey))
		}
	}
	return hashes, errors.Join(it.Error(), it.Close())
}

func readTableFilter(r *sstable.Reader) ([]byte, error) {
	layout, err := r.Layout()
	if err != nil {
		return nil, err
	}
	handle, ok := layout.FilterByName("fullfilter." + tablePolicy.Name())
	if !ok {
		return nil, errors.New("the table has no Bloom filter")
	}
	noMetadata := func(*block.Metadata, []byte) error { return nil }
	buf, err := r.BlockReader().Read(context.Background(), block.NoReadEnv, nil, handle, blockkind.Filter, noMetadata)
	if err != nil {
		return nil, err
	}
	defer buf.Release()
	return bytes.Clone(buf.BlockData()), nil
}
