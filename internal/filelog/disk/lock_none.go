//go:build !unix

package disk

import (
	"errors"
	"os"
)

func syncData(f *os.File) error { return f.Sync() }

// lockFile refuses: without a lock two processes would write the same files.
func lockFile(*os.File) error {
	return errors.New("file-based logs need directory locking, which is not supported on this operating system")
}
