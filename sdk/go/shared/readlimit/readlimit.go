// Package readlimit reads a whole file or stream whose size has a limit. A wrong path, such as that of
// a database dump or a device, is refused quickly and cannot fill the memory.
package readlimit

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
)

// ErrTooLarge means that the input exceeds the limit.
var ErrTooLarge = errors.New("the file is larger than the limit")

// chunkBytesMin is the size of the first read of a stream.
const chunkBytesMin = 512

// File reads the file at path. Its errors name the file.
func File(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // read only
	data, err := All(f, limit)
	if errors.Is(err, ErrTooLarge) {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return data, err
}

// All reads the rest of r. It refuses a regular file that is too large without reading it. Of a pipe
// or a device, it reads and holds at most limit+1 bytes.
func All(r io.Reader, limit int64) ([]byte, error) {
	known := remaining(r)
	if known > limit {
		return nil, tooLarge(limit)
	}
	// One buffer that grows would copy what may yet be refused.
	var chunks [][]byte
	size := max(known+1, chunkBytesMin)
	for total := int64(0); total <= limit; size = total {
		chunk, err := fill(r, min(size, limit+1-total))
		chunks = append(chunks, chunk)
		total += int64(len(chunk))
		switch {
		case err == nil, total > limit:
		case !errors.Is(err, io.EOF):
			return nil, err
		case len(chunks) == 1:
			return chunk, nil
		default:
			return bytes.Join(chunks, nil), nil
		}
	}
	return nil, tooLarge(limit)
}

// fill reads size bytes, or fewer and an error. Unlike io.ReadFull, it tells the end of the input from
// a reader's own io.ErrUnexpectedEOF.
func fill(r io.Reader, size int64) ([]byte, error) {
	chunk := make([]byte, 0, size)
	for len(chunk) < cap(chunk) {
		n, err := r.Read(chunk[len(chunk):cap(chunk)])
		chunk = chunk[:len(chunk)+n]
		if err != nil {
			return chunk, err
		}
	}
	return chunk, nil
}

// remaining returns the unread bytes of a regular file, or 0 if their number is unknown.
func remaining(r io.Reader) int64 {
	f, ok := r.(interface {
		io.Seeker
		Stat() (fs.FileInfo, error)
	})
	if !ok {
		return 0
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return 0
	}
	offset, err := f.Seek(0, io.SeekCurrent) // a shell may have read a part of standard input
	if err != nil {
		return 0
	}
	return info.Size() - offset
}

func tooLarge(limit int64) error {
	switch {
	case limit%(1<<20) == 0:
		return fmt.Errorf("%w of %d MiB", ErrTooLarge, limit>>20)
	case limit%(1<<10) == 0:
		return fmt.Errorf("%w of %d KiB", ErrTooLarge, limit>>10)
	}
	return fmt.Errorf("%w of %d bytes", ErrTooLarge, limit)
}
