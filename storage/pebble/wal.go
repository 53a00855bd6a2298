package pebble

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The write-ahead log is a sequence of preallocated segment files. Each sync appends one frame,
// which holds a group of commits and is padded to whole disk blocks. Segment headers and frames are
// written twice, in separate blocks:
//
//	header, header, frame 1, frame 1, frame 2, frame 2, …
//
// A conventional log treats corruption in its tail as the end, and silently loses acknowledged
// writes. Here, the second copy replaces a corrupt one, the size in the header reveals truncation,
// and a final "seal" frame shows that another segment must follow. Both copies share one write and
// one sync, and later frames never touch their blocks.
//
// A sealed segment is needed until its commits are flushed from the memtables to Pebble.
const (
	// sealBytes are kept free at the end of a segment for its last frame.
	sealBytes = 2 * blockBytes
	// sealedMax is the number of sealed segments that triggers a flush. Frames with a single commit
	// are mostly padding, so the log can grow large long before the memtable is full.
	sealedMax = 2
	// sparesMax is how many flushed segments are kept for reuse, which saves filling new files with
	// zeros. It allows for all the segments that one flush typically frees.
	sparesMax = sealedMax + 1
	// zeroChunk is how many bytes of a new segment are zeroed between syncs. One large sync would
	// delay commits.
	zeroChunk = 4 << 20
	// zeroWrite is the size of each write of zeros. Linux sizes page cache folios by the write that
	// creates them, and large folios slow down every later sync.
	zeroWrite = 64 << 10
	// Under load, each new segment is segmentGrowth times as large as the last, up to the
	// configured size. Load means that payload (not padding) exceeds 1/segmentOpsDivisor of the
	// bytes written, or that half the segment filled within segmentFastFill. An idle store
	// therefore stays small.
	segmentFastFill   = 10 * time.Second
	segmentGrowth     = 2
	segmentOpsDivisor = 8
	segmentBytesMin   = 4 << 20
	frameBufMax       = 8 << 20 // a larger frame buffer is not reused
	// logSegmentBytesMin has room for headers, seal and a small frame.
	logSegmentBytesMin = firstFrameOffset + sealBytes + 2*blockBytes
)

const walPrefix = "wal."

func segmentName(number uint64) string { return fmt.Sprintf("%s%06d", walPrefix, number) }

type segment struct {
	segmentHeader
	off  int64    // where the next frame goes
	file vfs.File // nil once sealed
	last uint64   // sequence number of its last commit, once sealed
}

// wal is the write-ahead log. Calls of wal.write must not be concurrent. mu guards the state shared
// with the goroutine that flushes memtables.
type wal struct {
	fs       vfs.FS
	dir      string
	sizeMax  int64
	buf      []byte
	opsBytes int64                // payload bytes in the current segment
	elapsed  func() time.Duration // Config.Monotonic; may be nil
	began    time.Duration        // when the current segment was begun
	next     chan prepared        // delivers the next segment; nil until prepare is called

	// wantsFlush requests a memtable flush, so that sealed segments can be released.
	wantsFlush atomic.Bool

	mu struct {
		sync.Mutex
		cur    segment
		sealed []segment // oldest first
		spare  []segment // flushed, of full size, to be used again
	}
}

type prepared struct {
	segment segment
	err     error
}

// takeTries bounds the tries to obtain the next segment: the preallocated one, then two new ones.
const takeTries = 3

var errTooSmall = errors.New("the segment is too small for the frame")

func newWAL(cfg *Config) *wal {
	return &wal{fs: cfg.FS, dir: cfg.Dir, sizeMax: cfg.LogSegmentBytes, elapsed: cfg.Monotonic}
}

// initialize writes the empty log of a new store. Recovery replaces it before the first commit, so
// its one segment has the smallest size.
func (w *wal) initialize() error {
	s, err := w.create(firstSegment, logSegmentBytesMin)
	if err == nil {
		err = errors.Join(s.file.Close(), syncDir(w.fs, w.dir))
	}
	if err != nil {
		return fmt.Errorf("start log: %w", err)
	}
	return nil
}

func (w *wal) begin(number uint64) error {
	s, err := w.create(number, min(segmentBytesMin, w.sizeMax))
	if err == nil {
		err = syncDir(w.fs, w.dir)
	}
	if err != nil {
		return fmt.Errorf("start log: %w", err)
	}
	w.mu.cur = s
	w.resetUsage()
	return nil
}

func (w *wal) resetUsage() {
	if w.opsBytes = 0; w.elapsed != nil {
		w.began = w.elapsed()
	}
}

// busy reports whether the next segment should be larger. It should if enough of the current one is
// payload rather than padding, or if it filled quickly. The second test is for commits that arrive
// one at a time. Their frames are mostly padding, but they would still use up small segments fast
// and force many tiny flushes.
func (w *wal) busy() bool {
	return w.opsBytes > w.mu.cur.off/segmentOpsDivisor || w.elapsed != nil && w.elapsed()-w.began < segmentFastFill
}

// write makes the commits of a group durable.
func (w *wal) write(group []*commit) error {
	b := w.buf[:0]
	b = append(b, zeroBlock[:frameHeader]...)
	ops := int64(0)
	for _, c := range group {
		ops += int64(len(c.ops))
		b = c.append(b)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(c.ops)))
		b = append(b, c.ops...)
	}
	first := group[0].seq
	if need := 2 * int64(len(b)+padding(len(b))); w.mu.cur.off+need+sealBytes > w.mu.cur.size {
		if err := w.rotate(first, need); err != nil {
			return err
		}
	}
	b = finishFrame(b, w.mu.cur.nonce, first, false)
	if w.buf = b; cap(b) > frameBufMax {
		w.buf = nil
	}
	if err := w.append(b); err != nil {
		return err
	}
	w.opsBytes += ops
	if s := &w.mu.cur; w.next == nil && s.off > s.size/2 {
		w.prepare(0)
	}
	return nil
}

func (w *wal) append(b []byte) error {
	s := &w.mu.cur
	if _, err := s.file.WriteAt(b, s.off); err != nil {
		return fmt.Errorf("write log: %w", err)
	}
	if err := s.file.SyncData(); err != nil {
		return fmt.Errorf("sync log: %w", err)
	}
	s.off += int64(len(b))
	return nil
}

// rotate seals the current segment and switches to one with room for frameBytes. nextSeq is the
// sequence number of the next commit.
func (w *wal) rotate(nextSeq uint64, frameBytes int64) error {
	p := w.takeNext(frameBytes + firstFrameOffset + sealBytes)
	if p.err != nil {
		return fmt.Errorf("extend log: %w", p.err)
	}
	if err := w.append(finishFrame(make([]byte, frameHeader), w.mu.cur.nonce, nextSeq, true)); err != nil {
		return errors.Join(err, p.segment.file.Close())
	}
	w.mu.Lock()
	old := w.mu.cur
	old.file, old.last = nil, nextSeq-1
	w.mu.sealed = append(w.mu.sealed, old)
	file := w.mu.cur.file
	w.mu.cur = p.segment
	w.resetUsage()
	many := len(w.mu.sealed) >= sealedMax
	w.mu.Unlock()
	if many {
		w.wantsFlush.Store(true)
	}
	return file.Close()
}

// takeNext returns the next segment, of at least minBytes. It prepares another if the preallocation
// failed or was too small.
func (w *wal) takeNext(minBytes int64) (p prepared) {
	for range takeTries {
		if w.next == nil {
			w.prepare(minBytes)
		}
		p = <-w.next
		w.next = nil
		if p.err == nil && p.segment.size >= minBytes {
			return p
		}
		if p.err == nil {
			p.err = errors.Join(errTooSmall, p.segment.file.Close())
		}
	}
	return p
}

// prepare preallocates the next segment in the background.
func (w *wal) prepare(need int64) {
	size := w.mu.cur.size
	if w.busy() {
		size *= segmentGrowth
	}
	number, size := w.mu.cur.number+1, max(need, min(size, w.sizeMax))
	next := make(chan prepared, 1)
	w.next = next
	go func() {
		s, err := w.reuse(number, size)
		if err == nil {
			err = syncDir(w.fs, w.dir)
		}
		next <- prepared{s, err}
	}()
}

// reuse recycles a spare segment, or creates one. Frames are valid only with the random nonce in
// their segment's header, so writing a new header invalidates the old frames.
func (w *wal) reuse(number uint64, size int64) (segment, error) {
	w.mu.Lock()
	var spare segment
	if n := len(w.mu.spare); n > 0 && w.mu.spare[n-1].size >= size {
		spare = w.mu.spare[n-1]
		w.mu.spare = w.mu.spare[:n-1]
	}
	w.mu.Unlock()
	if spare.number == 0 {
		return w.create(number, size)
	}
	path := w.path(number)
	if err := w.fs.Rename(w.path(spare.number), path); err != nil {
		return segment{}, err
	}
	return w.writeHeader(number, spare.size)
}

// create creates a zero-filled segment, because an overwrite is cheaper to sync than an append.
func (w *wal) create(number uint64, size int64) (segment, error) {
	f, err := w.fs.Create(w.path(number), vfs.WriteCategoryUnspecified)
	if err != nil {
		return segment{}, err
	}
	zeros := make([]byte, min(zeroWrite, size))
	for off := int64(0); off < size && err == nil; {
		n := min(zeroWrite, size-off)
		_, err = f.Write(zeros[:n])
		if off += n; err == nil && (off%zeroChunk == 0 || off == size) {
			err = f.Sync()
		}
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return segment{}, err
	}
	return w.writeHeader(number, size)
}

func (w *wal) writeHeader(number uint64, size int64) (segment, error) {
	f, err := w.fs.OpenReadWrite(w.path(number), vfs.WriteCategoryUnspecified)
	if err != nil {
		return segment{}, err
	}
	var nonce [8]byte
	if _, err = rand.Read(nonce[:]); err == nil {
		h := segmentHeader{number: number, size: size, nonce: binary.LittleEndian.Uint64(nonce[:])}
		b := h.block()
		if _, err = f.WriteAt(append(b, b...), 0); err == nil {
			err = f.Sync()
		}
		if err == nil {
			return segment{segmentHeader: h, off: firstFrameOffset, file: f}, nil
		}
	}
	return segment{}, errors.Join(err, f.Close())
}

func (w *wal) path(number uint64) string { return w.fs.PathJoin(w.dir, segmentName(number)) }

// replayStart returns the first segment that recovery needs once commits up to seq are flushed.
func (w *wal) replayStart(seq uint64) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range w.mu.sealed {
		if w.mu.sealed[i].last > seq {
			return w.mu.sealed[i].number
		}
	}
	return w.mu.cur.number
}

// releaseBefore recycles or deletes the segments below the given number.
func (w *wal) releaseBefore(first uint64) error {
	w.mu.Lock()
	var obsolete []segment
	for len(w.mu.sealed) > 0 && w.mu.sealed[0].number < first {
		s := w.mu.sealed[0]
		w.mu.sealed = w.mu.sealed[1:]
		if s.size == w.sizeMax && len(w.mu.spare) < sparesMax {
			w.mu.spare = append(w.mu.spare, s)
		} else {
			obsolete = append(obsolete, s)
		}
	}
	w.mu.Unlock()
	var errs []error
	for _, s := range obsolete {
		errs = append(errs, w.fs.Remove(w.path(s.number)))
	}
	return errors.Join(errs...)
}

func (w *wal) bytes() (n int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range slices.Concat(w.mu.sealed, w.mu.spare) {
		n += s.size
	}
	return n + w.mu.cur.size
}

func (w *wal) close() error {
	var err error
	if w.next != nil {
		p := <-w.next
		if p.segment.file != nil {
			err = p.segment.file.Close()
		}
		err = errors.Join(err, p.err)
	}
	return errors.Join(err, w.mu.cur.file.Close())
}

// segments lists the numbers of the segments in dir, in order.
func segments(fs vfs.FS, dir string) ([]uint64, error) {
	names, err := fs.List(dir)
	if err != nil {
		return nil, fmt.Errorf("list log: %w", err)
	}
	var numbers []uint64
	for _, name := range names {
		digits, ok := strings.CutPrefix(name, walPrefix)
		if !ok {
			continue
		}
		n, err := strconv.ParseUint(digits, 10, 64)
		if err != nil || segmentName(n) != name {
			return nil, fmt.Errorf("list log: %q is not a log segment", name)
		}
		numbers = append(numbers, n)
	}
	slices.Sort(numbers)
	return numbers, nil
}
