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
func checkDataDir(dir string, now time.Time) []finding {
	info, err := os.Stat(dir)
	if err != nil {
		return []finding{{"data", statusFail, err.Error()}}
	}
	if !info.IsDir() {
		return []finding{{"data", statusFail, dir + " is not a directory"}}
	}
	findings := []finding{checkStoreExists(dir)}
	if findings[0].Status == statusOK {
		findings = append(findings, checkFormat(dir), checkLock(dir))
		if !stores.Locked(dir) {
			findings = append(findings, checkStoredTime(dir, now))
		}
	}
	return append(findings, checkPermissions(dir, info), checkFreeSpace(dir))
}

func checkStoreExists(dir string) finding {
	_, err := os.Stat(filepath.Join(dir, "STORE"))
	if errors.Is(err, fs.ErrNotExist) {
		return finding{"store", statusWarn, dir + " has no store yet; the server creates one when it starts"}
	}
	if err != nil {
		return finding{"store", statusFail, err.Error()}
	}
	return finding{"store", statusOK, dir}
}

func checkFormat(dir string) finding {
	desc, err := engine.Peek(filepath.Join(dir, "db"), vfs.Default)
	if err != nil {
		return finding{"format", statusFail, err.Error()}
	}
	if !desc.Exists {
		return finding{"format", statusFail, "the storage engine's files are missing; restore the store from a backup"}
	}
	return finding{"format", statusOK, fmt.Sprintf("engine format %s", desc.FormatMajorVersion)}
}

// checkLock reports whether a server has locked the directory. The check passes either way.
func checkLock(dir string) finding {
	lock, err := engine.LockDirectory(dir, vfs.Default)
	if err != nil {
		return finding{"lock", statusOK, "held: a server is running on this directory"}
	}
	if err := lock.Close(); err != nil {
		return finding{"lock", statusWarn, err.Error()}
	}
	return finding{"lock", statusOK, "free: no server is running on this directory"}
}

func checkPermissions(dir string, info fs.FileInfo) finding {
	if info.Mode().Perm()&0o077 != 0 {
		return finding{"mode", statusWarn, fmt.Sprintf("other users can access %s (mode %04o); run chmod 700 on it", dir, info.Mode().Perm())}
	}
	return finding{"mode", statusOK, fmt.Sprintf("%04o", info.Mode().Perm())}
}

func checkFreeSpace(dir string) finding {
	usage, err := vfs.Default.GetDiskUsage(dir)
	if err != nil {
		return finding{"space", statusFail, err.Error()}
	}
	detail := input.FormatSize(float64(usage.AvailBytes)) + " free of " + input.FormatSize(float64(usage.TotalBytes))
	if usage.AvailBytes < freeBytesWarn {
		return finding{"space", statusWarn, detail + "; the server rejects new claims when space runs out"}
	}
	return finding{"space", statusOK, detail}
}
