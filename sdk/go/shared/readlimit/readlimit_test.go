package readlimit

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
)

func sparseFile(t *testing.T, size int64) *os.File {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "large"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	if err := f.Truncate(size); err != nil {
		t.Fatal(err)
	}
	return f
}

func TestLargeFileIsRefusedUnread(t *testing.T) {
	t.Parallel()
	f := sparseFile(t, 600<<20)
	if _, err := All(f, 256<<20); !errors.Is(err, ErrTooLarge) {
		t.Errorf("All = %v, want ErrTooLarge", err)
	}
	if read, err := f.Seek(0, io.SeekCurrent); read != 0 || err != nil {
		t.Errorf("file offset = %d, %v; want 0", read, err)
	}
	if _, err := File(f.Name(), 1); !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), f.Name()) {
		t.Errorf("File = %v, want ErrTooLarge with the file's name", err)
	}
}

func TestOnlyTheUnreadPartOfAFileCounts(t *testing.T) {
	t.Parallel()
	f := sparseFile(t, 1000)
	if _, err := f.Seek(900, io.SeekStart); err != nil {
		t.Fatal(err)
	}
	if data, err := All(f, 100); len(data) != 100 || err != nil {
		t.Errorf("got %d bytes, %v; want the last 100", len(data), err)
	}
}

type endless struct{ read int }

func (e *endless) Read(p []byte) (int, error) {
	e.read += len(p)
	return len(p), nil
}

func TestEndlessStreamIsReadOnlyToTheLimit(t *testing.T) {
	t.Parallel()
	var source endless
	if _, err := All(&source, 100_000); !errors.Is(err, ErrTooLarge) || source.read != 100_001 {
		t.Errorf("got %v after %d bytes, want ErrTooLarge one byte past the limit", err, source.read)
	}
}

func TestStreamUpToTheLimitIsReadWhole(t *testing.T) {
	t.Parallel()
	const limit = 4 * chunkBytesMin
	text := strings.Repeat("0123456789", limit)
	for _, size := range []int{0, 1, chunkBytesMin, chunkBytesMin + 1, limit - 1, limit} {
		if data, err := All(iotest.HalfReader(strings.NewReader(text[:size])), limit); string(data) != text[:size] || err != nil {
			t.Errorf("stream of %d bytes: got %d, %v; want all of them", size, len(data), err)
		}
	}
	if _, err := All(iotest.DataErrReader(strings.NewReader(text[:limit+1])), limit); !errors.Is(err, ErrTooLarge) {
		t.Errorf("one byte over the limit: %v, want ErrTooLarge", err)
	}
	if _, err := All(iotest.ErrReader(io.ErrUnexpectedEOF), limit); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("failing stream: %v, want its error", err)
	}
}
