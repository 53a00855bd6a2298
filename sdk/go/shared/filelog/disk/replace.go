package disk

import (
	"errors"
	"os"
	"path/filepath"
)

// ReplaceFile creates or replaces a private file atomically and durably. Calls for one path must not overlap.
func ReplaceFile(path string, data []byte) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return OS().SyncDir(filepath.Dir(path))
}
