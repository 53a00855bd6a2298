package system

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// PendingSecret is a file that waits for an API key. The server returns a key only once, so open
// the file before you create the key.
type PendingSecret struct {
	path string
	temp *os.File
}

// OpenPendingSecret checks that path can be created or replaced, and leaves it unchanged. It follows
// a symbolic link to an existing file. Call Close when you are done.
func OpenPendingSecret(path string) (*PendingSecret, error) {
	old, err := os.Stat(path)
	switch {
	case os.IsPathSeparator(path[len(path)-1]), err == nil && !old.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file", path)
	case errors.Is(err, fs.ErrNotExist):
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	case err == nil:
		path, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		return nil, err
	}
	temp, err := os.CreateTemp(filepath.Dir(path), ".new-*") // created with mode 0600
	if err != nil {
		return nil, err
	}
	p := &PendingSecret{path: path, temp: temp}
	if old == nil {
		return p, nil
	}
	if err := keepOwner(temp, old); err != nil { // only the owner can read the new file
		p.Close()
		return nil, fmt.Errorf("keep the owner of %s: %w", path, err)
	}
	return p, nil
}

// Write replaces the file atomically, so that a reader sees either the old key or the new one.
func (p *PendingSecret) Write(text string) error {
	return finishSecretFile(p.temp, p.path, text, os.Rename)
}

// Close removes the temporary file, if Write has not moved it.
func (p *PendingSecret) Close() {
	_ = p.temp.Close()
	_ = os.Remove(p.temp.Name())
}
