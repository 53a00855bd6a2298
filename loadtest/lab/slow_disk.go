package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// SlowDisk wraps a file system and delays each sync. The named file holds the delay, such as
// "50ms", and there is no delay while it does not exist. It is read at every sync, which takes a
// few microseconds.
func SlowDisk(base vfs.FS, file string) vfs.FS {
	return errorfs.Wrap(base, errorfs.InjectorFunc(func(op errorfs.Op) error {
		switch op.Kind {
		case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo:
		default:
			return nil
		}
		delay, err := readDelay(file)
		if err != nil {
			return err
		}
		time.Sleep(delay)
		return nil
	}))
}

func readDelay(file string) (time.Duration, error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("slow disk: %w", err)
	}
	delay, err := time.ParseDuration(string(text))
	if err != nil {
		return 0, fmt.Errorf("slow disk: %w", err)
	}
	return delay, nil
}
