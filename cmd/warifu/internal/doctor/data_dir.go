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

	"github.com/warifu/warifu/api/input"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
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
		results = append(results, checkFormat(dir), checkLock(dir))
		if !stores.Locked(dir) {
			results = append(results, checkStoredTime(dir, now))
		}
	}
	return append(results, checkPermissions(dir, info), checkFreeSpace(dir))
}

func checkStoreExists(dir string) checkResult {
	_, err := os.Stat(filepath.Join(dir, "STORE"))
	if errors.Is(err, fs.ErrNotExist) {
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

func checkPermissions(dir string, info fs.FileInfo) checkResult {
	if info.Mode().Perm()&0o077 != 0 {
		return checkResult{"mode", statusWarn, fmt.Sprintf("other users can access %s (mode %04o); run chmod 700 on it", dir, info.Mode().Perm())}
	}
	return checkResult{"mode", statusOK, fmt.Sprintf("%04o", info.Mode().Perm())}
}

func checkFreeSpace(dir string) checkResult {
	usage, err := vfs.Default.GetDiskUsage(dir)
	if err != nil {
		return checkResult{"space", statusFail, err.Error()}
	}
	detail := input.FormatSize(float64(usage.AvailBytes)) + " free of " + input.FormatSize(float64(usage.TotalBytes))
	if usage.AvailBytes < freeBytesWarn {
		return checkResult{"space", statusWarn, detail + "; the server rejects new claims when space runs out"}
	}
	return checkResult{"space", statusOK, detail}
}
