package disk

import (
	"errors"
	"os"
	"syscall"
)

// syncData syncs f's contents and size, but not metadata such as timestamps.
func syncData(f *os.File) error {
	for {
		err := syscall.Fdatasync(int(f.Fd()))
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}
