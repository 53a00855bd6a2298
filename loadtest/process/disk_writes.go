package process

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
)

// FamilyWrittenBytes returns an upper bound on the bytes that a process and its running and exited
// children wrote to disk. It may include socket writes. It works only on Linux, and needs
// permission to read /proc/<pid>/io.
func FamilyWrittenBytes(pid int) (int64, error) {
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return 0, fmt.Errorf("written bytes: %w", err)
	}
	total := int64(0)
	for _, file := range files {
		id := filepath.Base(filepath.Dir(file))
		s, err := readStat(id)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errGone) {
			continue
		}
		if err != nil {
			return 0, err
		}
		if s.parent == pid {
			n, err := writtenBytes(id)
			if err != nil && !errors.Is(err, errGone) {
				return 0, err
			}
			total += n
		}
	}
	// Linux adds an exited child's count to its parent's, so read the parent last. A child that
	// exits during the scan may then count twice, but is never missed.
	n, err := writtenBytes(strconv.Itoa(pid))
	return total + n, err
}

// writtenBytes returns one process's count, or errGone if the process has exited.
func writtenBytes(pid string) (int64, error) {
	text, err := os.ReadFile("/proc/" + pid + "/io")
	if err != nil {
		if _, gone := os.Stat("/proc/" + pid); gone != nil {
			err = errors.Join(errGone, gone)
		}
		return 0, fmt.Errorf("written bytes: %w", err)
	}
	return parseWritten(text)
}

// parseWritten returns the smaller of two counters in /proc/<pid>/io, because both overestimate
// disk writes. wchar includes socket writes. write_bytes counts whole dirtied pages, which can be 2
// MiB each on newer kernels.
func parseWritten(text []byte) (int64, error) {
	least, found := int64(math.MaxInt64), 0
	for line := range bytes.Lines(text) {
		name, value, _ := bytes.Cut(line, []byte(": "))
		if string(name) != "wchar" && string(name) != "write_bytes" {
			continue
		}
		n, err := strconv.ParseInt(string(bytes.TrimSpace(value)), 10, 64)
		if err != nil {
			return 0, fmt.Errorf("written bytes: %w", err)
		}
		least, found = min(least, n), found+1
	}
	if found != 2 {
		return 0, fmt.Errorf("written bytes: no counter found in %q", text)
	}
	return least, nil
}
