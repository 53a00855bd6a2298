package pebble

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// This file reads the write-ahead log when the store opens. The log is a series of numbered files
// (segments). A segment has a header and then frames, which hold the commits. The header and every
// frame are written twice. A frame is valid only if it carries the nonce from its segment's header.
// A segment is sealed by a final frame which says that the log continues in the next segment.

var errCorruptLog = errors.New("the write-ahead log is corrupt")

// replay reads the log, starting at the segment with the given number, and passes every commit
// after sequence number seq to the callback, in order. It returns errCorruptLog if an acknowledged
// commit may be missing.
func replay(fs vfs.FS, dir string, number, seq uint64, visit func(segment uint64, m meta, ops []byte) error) error {
	r := replayer{seq: seq, visit: visit}
	for {
		data, nonce, err := readSegment(fs, dir, number)
		if err != nil {
			return err
		}
		sealed, err := r.segment(number, nonce, data)
		if err != nil {
			return err
		}
		number++
		if !sealed {
			return r.checkUnused(fs, dir, number)
		}
	}
}

func readSegment(fs vfs.FS, dir string, number uint64) ([]byte, uint64, error) {
	name := segmentName(number)
	data, err := readFile(fs, fs.PathJoin(dir, name))
	if errors.Is(err, os.ErrNotExist) {
		return nil, 0, fmt.Errorf("%w: %s is missing", errCorruptLog, name)
	}
	if isSystemError(err) {
		return nil, 0, fmt.Errorf("read %s: %w", name, err)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("%w: read %s: %w", errCorruptLog, name, err)
	}
	h, ok := readHeader(data)
	switch {
	case !ok:
		return nil, 0, fmt.Errorf("%w: %s has no readable header", errCorruptLog, name)
	case h.number != number:
		return nil, 0, fmt.Errorf("%w: the header of %s has the wrong segment number %d", errCorruptLog, name, h.number)
	case h.size != int64(len(data)):
		return nil, 0, fmt.Errorf("%w: %s has %d bytes, expected %d", errCorruptLog, name, len(data), h.size)
	}
	return data, h.nonce, nil
}

// readHeader reads whichever copy of a segment's header is readable.
func readHeader(data []byte) (h segmentHeader, ok bool) {
	for _, at := range [...]int{0, blockBytes} {
		if at < len(data) {
			if h, ok = parseHeader(data[at:]); ok {
				return h, true
			}
		}
	}
	return segmentHeader{}, false
}

type replayer struct {
	seq   uint64 // last commit that was flushed or replayed
	next  uint64 // expected first commit of the next frame; 0 before the first frame
	visit func(segment uint64, m meta, ops []byte) error
}

// segment replays one segment and reports whether another follows.
func (r *replayer) segment(number, nonce uint64, data []byte) (sealed bool, err error) {
	for off := firstFrameOffset; off < len(data); {
		f, ok, err := r.find(nonce, data, off)
		if err != nil {
			return false, fmt.Errorf("%w: %s: %w", errCorruptLog, segmentName(number), err)
		}
		if !ok || f.seals {
			return f.seals, nil
		}
		if err := r.frame(number, f); err != nil {
			return false, err
		}
		off += 2 * f.size
	}
	return false, nil
}

// checkUnused checks that the given segment has no frames. The previous segment was not sealed, so
// the log should have ended there. The file itself may exist, because segments are preallocated.
func (r *replayer) checkUnused(fs vfs.FS, dir string, number uint64) error {
	data, err := readFile(fs, fs.PathJoin(dir, segmentName(number)))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: read %s: %w", errCorruptLog, segmentName(number), err)
	}
	h, ok := readHeader(data)
	if !ok || h.number != number {
		return nil // a crash interrupted the file's preallocation
	}
	for off := firstFrameOffset; off < len(data); off += blockBytes {
		if f, ok := parseFrame(data[off:]); ok && f.nonce == h.nonce {
			return fmt.Errorf("%w: %s contains commits, but the previous segment was not closed", errCorruptLog, segmentName(number))
		}
	}
	return nil
}

// find returns the frame at offset off, using its second copy if the first is corrupt. If neither
// copy is valid, the log ends there and find returns false. But if a valid frame exists at a higher
// offset, commits were lost from the middle of the log, and find returns an error.
func (r *replayer) find(nonce uint64, data []byte, off int) (frame, bool, error) {
	for at := off; at < len(data); at += blockBytes {
		f, ok := parseFrame(data[at:])
		switch {
		case !ok || f.nonce != nonce:
		case r.next == 0 && f.first > r.seq+1:
			return frame{}, false, fmt.Errorf("commits %d to %d are missing", r.seq+1, f.first-1)
		case r.next != 0 && f.first != r.next:
			return frame{}, false, fmt.Errorf("commit %d is missing; the next commit is %d", r.next, f.first)
		case at != off && at != off+f.size:
			return frame{}, false, fmt.Errorf("the frame at offset %d is unreadable, but a valid frame follows at %d", off, at)
		default:
			return f, true, nil
		}
	}
	return frame{}, false, nil
}

// frame replays the commits in f that come after r.seq.
func (r *replayer) frame(number uint64, f frame) error {
	r.next = f.first
	for body := f.body; len(body) > 0; {
		if len(body) < metaLen+4 {
			return fmt.Errorf("%w: a frame is truncated", errCorruptLog)
		}
		m, err := parseMeta(body[:metaLen])
		n := int(binary.LittleEndian.Uint32(body[metaLen:]))
		body = body[metaLen+4:]
		if err != nil || n > len(body) || m.seq != r.next {
			return fmt.Errorf("%w: a frame's contents do not match its header", errCorruptLog)
		}
		if m.seq > r.seq {
			if err := r.visit(number, m, body[:n]); err != nil {
				return err
			}
			r.seq = m.seq
		}
		r.next++
		body = body[n:]
	}
	return nil
}
