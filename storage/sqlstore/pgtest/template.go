package pgtest

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
)

// template is a data directory as initdb leaves it, parents first. Writing one out takes a fraction
// of initdb's time.
type template []templateFile

type templateFile struct {
	path string // relative to the data directory
	dir  bool
	data []byte // without trailing zeros, which are most of the WAL segment
	size int64
}

// processTemplate is the result of this process's first initdb.
var processTemplate atomic.Pointer[template]

// initCluster fills the data directory. A durable server always runs initdb, which syncs its files.
func (s *Server) initCluster(ctx context.Context) error {
	if s.cfg.Durable {
		return s.initdb(ctx)
	}
	if t := processTemplate.Load(); t != nil {
		if err := t.write(s.dataDir(), s.account); err != nil {
			return fmt.Errorf("copy the data directory: %w", err)
		}
		return nil
	}
	if err := s.initdb(ctx); err != nil {
		return err
	}
	t, err := readTemplate(s.dataDir())
	if err != nil {
		return fmt.Errorf("read the data directory: %w", err)
	}
	processTemplate.Store(&t)
	return nil
}

func readTemplate(dir string) (t template, err error) {
	files := os.DirFS(dir)
	err = fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return err
		}
		var data []byte
		if !entry.IsDir() {
			data, err = fs.ReadFile(files, path)
		}
		t = append(t, templateFile{path, entry.IsDir(), bytes.Clone(trimZeroPages(data)), int64(len(data))})
		return err
	})
	return t, err
}

func trimZeroPages(data []byte) []byte {
	page := make([]byte, 8<<10)
	for len(data) > len(page) && bytes.HasSuffix(data, page) {
		data = data[:len(data)-len(page)]
	}
	return data
}

// write creates a cluster with a new system identifier, because the store uses it to tell clusters
// apart.
func (t template) write(dir string, owner account) error {
	id := make([]byte, systemIDBytes)
	_, _ = rand.Read(id) // it never fails
	for _, f := range t {
		path := filepath.Join(dir, f.path)
		if err := errors.Join(f.write(path, id), owner.chown(path)); err != nil {
			return err
		}
	}
	return nil
}

// The system identifier is the first field of pg_control, and follows the short header of a WAL
// segment's first page.
const (
	systemIDBytes     = 8
	walSystemIDOffset = 24
)

func (f templateFile) write(path string, systemID []byte) error {
	data := f.data
	switch {
	case f.dir:
		return os.Mkdir(path, 0o700)
	case f.path == "global/pg_control":
		end := controlChecksumOffset(data)
		if end == 0 {
			return errors.New("pg_control has no valid checksum")
		}
		data = bytes.Clone(data)
		copy(data, systemID)
		binary.NativeEndian.PutUint32(data[end:], controlChecksum(data[:end]))
	case filepath.Dir(f.path) == "pg_wal":
		data = bytes.Clone(data)
		copy(data[walSystemIDOffset:], systemID)
	}
	if err := os.WriteFile(path, data, 0o600); err != nil || int64(len(data)) == f.size {
		return err
	}
	return os.Truncate(path, f.size)
}

// controlChecksumOffset searches for the last field of pg_control, whose offset differs between
// versions. It returns 0 if there is none.
func controlChecksumOffset(data []byte) int {
	for end := systemIDBytes; end+crc32.Size <= len(data); end += crc32.Size {
		if binary.NativeEndian.Uint32(data[end:]) == controlChecksum(data[:end]) {
			return end
		}
	}
	return 0
}

func controlChecksum(data []byte) uint32 {
	return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli))
}
