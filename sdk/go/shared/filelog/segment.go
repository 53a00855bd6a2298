package filelog

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
)

// A log is a series of files, or segments. A cursor is a record's sequence number, and each file is
// named after the cursor of its first record. Appends go to the last file, the active one.

// segment describes the durable part of one log file.
type segment struct {
	header
	size   int64
	next   Cursor // cursor after the last record
	oldest int64
}

func (s *segment) records() uint64 { return uint64(s.next - s.first) }

const segmentSuffix = ".journal"

func segmentName(first Cursor) string { return fmt.Sprintf("%020d%s", first, segmentSuffix) }

func (l *Log) path(first Cursor) string { return filepath.Join(l.cfg.Dir, segmentName(first)) }

// listSegments returns the first cursors of all files, ascending.
func (l *Log) listSegments() ([]Cursor, error) {
	names, err := l.fs.List(l.cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("list: %w", err)
	}
	var out []Cursor
	for _, name := range names {
		digits, ok := strings.CutSuffix(name, segmentSuffix)
		if !ok {
			continue
		}
		n, err := strconv.ParseUint(digits, 10, 64)
		if err != nil || n == 0 || segmentName(Cursor(n)) != name {
			return nil, fmt.Errorf("%s is not a valid log file name: %w", name, ErrDamaged)
		}
		out = append(out, Cursor(n))
	}
	slices.Sort(out)
	return out, nil
}

// recover reads all files and opens the last one for writing.
func (l *Log) recover() error {
	firsts, err := l.listSegments()
	if err != nil {
		return err
	}
	next := Cursor(1)
	for i, first := range firsts {
		if i > 0 && first != next {
			return fmt.Errorf("the file before %s is missing or truncated: %w", segmentName(first), ErrDamaged)
		}
		last := i == len(firsts)-1
		data, err := l.fs.ReadFile(l.path(first))
		if err != nil {
			return fmt.Errorf("read %s: %w", segmentName(first), err)
		}
		next = first
		if _, err := parseHeader(data); errors.Is(err, ErrDamaged) && last && len(data) <= headerBytes {
			// A crash interrupted the file's creation, so it has no records.
			if err := l.discard(first); err != nil {
				return err
			}
			break
		}
		seg, err := l.recoverSegment(first, data, last)
		if err != nil {
			return fmt.Errorf("%s: %w", segmentName(first), err)
		}
		l.mu.segments = append(l.mu.segments, seg)
		next = seg.next
	}
	if l.files.active == nil {
		return l.createSegment(next)
	}
	return nil
}

// recoverSegment verifies one file. In the last file, it truncates an incomplete write.
func (l *Log) recoverSegment(first Cursor, data []byte, last bool) (segment, error) {
	oldest := Never
	s, err := l.cfg.scan(data, func(f *frame) error {
		if f.count == 0 {
			return nil
		}
		at, err := l.cfg.Oldest(f.body, f.count)
		oldest = min(oldest, at)
		return err
	})
	if err == nil && (s.first != first || (s.size < int64(len(data)) && (!last || l.cfg.wasDurable(data, s.size, s.nonce)))) {
		err = ErrDamaged
	}
	if err != nil {
		return segment{}, fmt.Errorf("at byte %d: %w", s.size, err)
	}
	if last {
		if err := l.reopen(first, data[:s.size], int64(len(data))-s.size); err != nil {
			return segment{}, err
		}
		l.files.finalized = s.finalized
	}
	return segment{header: s.header, size: s.size, next: s.next, oldest: oldest}, nil
}

// reopen durably truncates the last file to its valid bytes and makes it active. It also rewrites
// those bytes, because an earlier failed sync may have left pages that are marked clean but are not
// on disk.
func (l *Log) reopen(first Cursor, valid []byte, torn int64) error {
	f, err := l.fs.Open(l.path(first))
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	_, err = f.WriteAt(valid, 0)
	if err == nil {
		err = f.Truncate(int64(len(valid)))
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = l.fs.SyncDir(l.cfg.Dir)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("truncate to the last complete write: %w", err), f.Close())
	}
	if torn > 0 {
		l.cfg.Logger.Warn("discarded an incomplete, unacknowledged write at the end of the log", "log", l.cfg.Name, "bytes", torn)
	}
	l.files.active = f
	return nil
}

// createSegment creates a file that starts at the given cursor, and makes it active. On failure, it
// removes the file. If that fails too, it returns errPartialSegment, and the caller must stop
// appending to the previous file. Otherwise both files would cover the given cursor.
func (l *Log) createSegment(first Cursor) error {
	var nonce [8]byte
	_, _ = rand.Read(nonce[:]) // never returns an error
	seg := segment{header: header{first: first, nonce: binary.LittleEndian.Uint64(nonce[:])}, size: headerBytes, next: first, oldest: Never}
	f, err := l.fs.Create(l.path(first))
	if err != nil {
		return fmt.Errorf("create a log file: %w", err)
	}
	if err := l.writeHeader(f, seg.encode()); err != nil {
		err = fmt.Errorf("create a log file: %w", errors.Join(err, f.Close()))
		if discardErr := l.discard(first); discardErr != nil {
			return fmt.Errorf("%w: %w", errPartialSegment, errors.Join(err, discardErr))
		}
		return err
	}
	if old := l.files.active; old != nil {
		_ = old.Close() // already synced
	}
	l.files.active, l.files.finalized = f, true
	l.mu.Lock()
	l.mu.segments = append(l.mu.segments, seg)
	l.mu.Unlock()
	return nil
}

var errPartialSegment = errors.New("a partially created log file may remain")

func (l *Log) writeHeader(f disk.File, b []byte) error {
	if _, err := f.WriteAt(b, 0); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	if err := f.Sync(); err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	if err := l.fs.SyncDir(l.cfg.Dir); err != nil {
		return fmt.Errorf("%w: %w", errPartialSegment, err)
	}
	return nil
}

// discard durably removes a file, if it exists.
func (l *Log) discard(first Cursor) error {
	if err := l.fs.Remove(l.path(first)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove %s: %w", segmentName(first), err)
	}
	if err := l.fs.SyncDir(l.cfg.Dir); err != nil {
		return fmt.Errorf("remove %s: %w", segmentName(first), err)
	}
	return nil
}

// End starts a new file if the active one holds records, so that [Log.Front] can return those
// records in a file that no longer grows. It returns the same errors as [Log.Append].
func (l *Log) End() error {
	l.files.Lock()
	defer l.files.Unlock()
	l.mu.Lock()
	err, empty := l.checkWritable(), l.active().records() == 0
	l.mu.Unlock()
	if err == nil && !empty {
		err = l.rotate()
	}
	return err
}

// id derives a file's ID from its random nonce and first cursor. It hashes them to keep the nonce
// secret: with the nonce, a client could craft a record that recovery mistakes for a frame.
func (s *segment) id() (id [16]byte) {
	b := binary.LittleEndian.AppendUint64([]byte("warifu/journal/file/"), s.nonce)
	sum := sha256.Sum256(binary.LittleEndian.AppendUint64(b, uint64(s.first)))
	copy(id[:], sum[:])
	return id
}

func (l *Log) rotate() error {
	l.mu.Lock()
	next := l.active().next
	l.mu.Unlock()
	if err := l.createSegment(next); err != nil {
		return l.fullOrBroken(err)
	}
	return nil
}
