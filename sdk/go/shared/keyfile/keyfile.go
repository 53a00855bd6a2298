// Package keyfile follows an API key in a file that may be replaced while the program runs.
package keyfile

import (
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/readlimit"
)

const (
	rereadInterval = time.Second
	// previousKept is how long a replaced key remains a fallback. Every server knows a new key long
	// before that, and a wrong one must not stay hidden.
	previousKept = time.Minute
	bytesMax     = 4 << 10
)

var errIncomplete = errors.New("it holds no complete API key; save the key as UTF-8, or as UTF-16 with a byte order mark")

// File is the latest complete key of a file. It reads by path, so it sees a rename and a changed
// symbolic link too. It is safe for concurrent use and starts no goroutine.
type File struct {
	path string
	now  func() time.Time
	log  *slog.Logger
	keys atomic.Pointer[keys]
	mu   struct {
		sync.Mutex // held during a read
		failing    bool
	}
}

type keys struct {
	current, previous string
	changedAt, readAt time.Time
}

// Open reads the key. A file that is not regular, such as a pipe, is read only this once.
func Open(path string, now func() time.Time, log *slog.Logger) (*File, error) {
	key, err := read(path)
	if err != nil {
		return nil, fmt.Errorf("API key file: %w", err)
	}
	return Follow(path, key, now, log), nil
}

// Follow is Open for a caller that has already read the key. With an empty path, the key is fixed.
func Follow(path, key string, now func() time.Time, log *slog.Logger) *File {
	f, first := &File{now: now, log: log}, &keys{current: key}
	if CanFollow(path) {
		f.path, _ = filepath.Abs(path) // the program may change its directory
		first.readAt = now()
	}
	f.keys.Store(first)
	return f
}

// CanFollow reports whether the file can be read more than once.
func CanFollow(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

// Key returns the key. One caller a second rereads the file, and the others do not wait for it.
func (f *File) Key() string {
	if f.path != "" && f.now().Sub(f.keys.Load().readAt) >= rereadInterval && f.mu.TryLock() {
		f.reread()
		f.mu.Unlock()
	}
	return f.keys.Load().current
}

// Instead rereads the file after a server has refused a key, and returns another key to try. That is
// the file's new key, or else the one before it, because a server may not know a new key yet.
func (f *File) Instead(refused string) (string, bool) {
	if f.path != "" && f.keys.Load().current == refused {
		f.mu.Lock()
		f.reread()
		f.mu.Unlock()
	}
	k := f.keys.Load()
	if k.current != refused {
		return k.current, true
	}
	return k.previous, k.previous != "" && f.now().Sub(k.changedAt) < previousKept
}

func (f *File) reread() {
	next := *f.keys.Load()
	next.readAt = f.now()
	key, err := read(f.path)
	if err == nil && hasChecksum(next.current) && !hasChecksum(key) {
		err = fmt.Errorf("%s: %w", f.path, errIncomplete)
	}
	switch {
	case err != nil && !f.mu.failing:
		f.log.Warn("warifu: cannot read the API key file; the last key stays in use", "error", err)
	case err == nil && key != next.current:
		next.current, next.previous, next.changedAt = key, next.current, next.readAt
		f.log.Info("warifu: the API key file has a new key", "path", f.path)
	}
	f.mu.failing = err != nil
	f.keys.Store(&next)
}

func read(path string) (string, error) {
	data, err := readlimit.File(path, bytesMax)
	if err != nil {
		return "", err
	}
	text := strings.TrimPrefix(string(data), "\ufeff")
	if strings.HasPrefix(text, "\xff\xfe") || strings.HasPrefix(text, "\xfe\xff") {
		text = strings.ReplaceAll(text[2:], "\x00", "") // a key is ASCII, so the SDK needs no UTF-16 library
	}
	key := strings.TrimSpace(text)
	if key == "" || strings.ContainsFunc(key, func(r rune) bool { return r < '!' || r > '~' }) {
		return "", fmt.Errorf("%s: %w", path, errIncomplete)
	}
	return key, nil
}

// hasChecksum reports whether the key ends in the CRC-32 of the rest, as every key that a server
// issues does. A half-written one does not.
func hasChecksum(key string) bool {
	i := strings.LastIndexByte(key, '_')
	return i > 0 && key[i+1:] == fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(key[:i])))
}
