package pebble

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"github.com/cockroachdb/pebble/v2"
)

// The store appends each commit to its own write-ahead log, which consists of numbered segment
// files, and to a memtable. It later flushes the memtable into the Pebble database, called the
// engine. On startup, it applies the logged commits that were never flushed.

const firstSegment = 1

// engineMeta records the last flushed commit and the first log segment that recovery must read.
type engineMeta struct {
	meta
	segment uint64
}

func (s *Store) readMeta() (engineMeta, error) {
	v, closer, err := s.db.Get(metaKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return engineMeta{segment: firstSegment}, nil
	}
	if err != nil {
		return engineMeta{}, err
	}
	if len(v) != metaLen+8 {
		return engineMeta{}, errors.Join(errBadKey, closer.Close())
	}
	m, err := parseMeta(v[:metaLen])
	return engineMeta{m, binary.BigEndian.Uint64(v[metaLen:])}, errors.Join(err, closer.Close())
}

// recover flushes the logged commits, starts a new log and returns the last commit's metadata. It
// also returns the number of records, or countUnknown.
func (s *Store) recover() (last meta, records int64, err error) {
	m, err := s.readMeta()
	if err != nil {
		return meta{}, 0, err
	}
	if err := s.loadIndexState(m.seq); err != nil {
		return meta{}, 0, err
	}
	if records, err = s.readRecordCount(m.seq); err != nil {
		return meta{}, 0, err
	}
	if err := s.cfg.FS.Remove(s.cfg.FS.PathJoin(s.cfg.Dir, flushName)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return meta{}, 0, fmt.Errorf("remove files left by an interrupted flush: %w", err)
	}
	last, mem, segment := m.meta, newMemtable(s.seed), m.segment
	err = replay(s.cfg.FS, s.cfg.Dir, m.segment, m.seq, func(commitSegment uint64, c meta, ops []byte) error {
		if mem.bytes >= int64(s.cfg.MemTableBytes) {
			records = mem.countAfter(records)
			mem.records = records
			if err := s.flush(mem, commitSegment); err != nil {
				return err
			}
			mem = newMemtable(s.seed)
		}
		last.seq, last.hwm, last.ceil = c.seq, c.hwm, max(last.ceil, c.ceil)
		mem.meta, segment = last, commitSegment
		if !mem.add(ops) {
			return fmt.Errorf("%w: commit %d cannot be read", errCorruptLog, c.seq)
		}
		return nil
	})
	if err != nil {
		return meta{}, 0, err
	}
	mem.meta, mem.records = last, mem.countAfter(records)
	return last, mem.records, s.beginLog(mem, segment)
}

// beginLog starts a new segment, flushes the memtable and deletes the old segments. The deletion
// must be durable before the next commit. Nothing in the old segments points to the new one, so a
// later recovery that found them could stop at their end and miss the new commits.
func (s *Store) beginLog(mem *memtable, segment uint64) error {
	old, err := segments(s.cfg.FS, s.cfg.Dir)
	if err != nil {
		return err
	}
	number := segment
	for _, n := range old {
		number = max(number, n)
	}
	number++
	if err := s.wal.begin(number); err != nil {
		return err
	}
	if err := s.flush(mem, number); err != nil {
		// Delete the empty segment, so that repeated failed starts do not fill the disk.
		return errors.Join(err, s.wal.close(), s.cfg.FS.Remove(s.wal.path(number)))
	}
	for _, n := range old {
		if err := s.cfg.FS.Remove(s.cfg.FS.PathJoin(s.cfg.Dir, segmentName(n))); err != nil {
			return errors.Join(fmt.Errorf("remove old log: %w", err), s.wal.close())
		}
	}
	if err := syncDir(s.cfg.FS, s.cfg.Dir); err != nil {
		return errors.Join(fmt.Errorf("remove old log: %w", err), s.wal.close())
	}
	return nil
}
