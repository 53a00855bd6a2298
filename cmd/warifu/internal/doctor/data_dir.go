package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	engine "github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/storage/pebble"
)

// freeBytesWarn is the free disk space below which `warifu doctor` warns. To give early warning, it
// is above the level at which the store rejects claims.
const freeBytesWarn = 2 << 30

// checkDataDir inspects an embedded store's directory without changing it.
func checkDataDir(dir string, now time.Time) []checkResult {
	info, err := os.Stat(dir)
	if err != nil {
		return []checkResult{{"data", statusFail, err.Error()}}
	}
	if !info.IsDir() {
		return []checkResult{{"data", statusFail, dir + " is not a directory"}}
	}
	results := []checkResult{checkStoreExists(dir)}
	if results[0].Status == statusOK {
		running := stores.Locked(dir)
		results = append(results, checkFormat(dir), checkLock(dir), checkOrigin(dir, running))
		if !running {
			results = append(results, checkStoredTime(dir, now))
		}
	}
	return append(results, checkFreeSpace(dir))
}

func checkStoreExists(dir string) checkResult {
	_, err := os.Stat(filepath.Join(dir, "STORE"))
	if errors.Is(err, fs.ErrNotExist) {
		if err := pebble.CheckNotBackup(vfs.Default, dir); err != nil {
			return checkResult{"store", statusFail, err.Error()}
		}
		return checkResult{"store", statusWarn, dir + " has no store yet; the server creates one when it starts"}
	}
	if err != nil {
		return checkResult{"store", statusFail, err.Error()}
	}
	return checkResult{"store", statusOK, dir}
}

func checkFormat(dir string) checkResult {
	desc, err := engine.Peek(filepath.Join(dir, "db"), vfs.Default)
	if err != nil {
		return checkResult{"format", statusFail, err.Error()}
	}
	if !desc.Exists {
		return checkResult{"format", statusFail, "the storage engine's files are missing; restore the store from a backup"}
	}
	return checkResult{"format", statusOK, fmt.Sprintf("engine format %s", desc.FormatMajorVersion)}
}

// checkLock reports whether a server has locked the directory. The check passes either way.
func checkLock(dir string) checkResult {
	lock, err := engine.LockDirectory(dir, vfs.Default)
	if err != nil {
		return checkResult{"lock", statusOK, "held: a server is running on this directory"}
	}
	if err := lock.Close(); err != nil {
		return checkResult{"lock", statusWarn, err.Error()}
	}
	return checkResult{"lock", statusOK, "free: no server is running on this directory"}
}

// checkOrigin fails for a file copy, on which no server starts. A running server has checked that itself.
func checkOrigin(dir string, running bool) checkResult {
	const name = "origin"
	if !running {
		if err := pebble.CheckCopy(dir); err != nil {
			return checkResult{name, statusFail, stores.ExplainCopy(dir, err).Error()}
		}
	}
	switch detects, err := pebble.DetectsCopies(dir); {
	case err != nil:
		return checkResult{name, statusFail, err.Error()}
	case !detects:
		return checkResult{name, statusWarn, "this file system has neither birth times nor stable inode numbers, so a server cannot notice a file copy; use a local disk"}
	}
	return checkResult{name, statusOK, "not a file copy"}
}

func checkFreeSpace(dir string) checkResult {
	usage, err := vfs.Default.GetDiskUsage(dir)
	if err != nil {
		return checkResult{"space", statusFail, err.Error()}
	}
	detail := format.Size(float64(usage.AvailBytes)) + " free of " + format.Size(float64(usage.TotalBytes))
	if usage.AvailBytes < freeBytesWarn {
		return checkResult{"space", statusWarn, detail + "; the server rejects new claims when space runs out"}
	}
	return checkResult{"space", statusOK, detail}
}
