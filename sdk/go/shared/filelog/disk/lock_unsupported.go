//go:build !unix

package disk

import (
	"errors"
	"os"
)

// lockFile always fails, because without a lock two processes could write the same files.
func lockFile(*os.File) error {
	return errors.New("file-based logs need directory locking, which is not supported on this operating system")
}
