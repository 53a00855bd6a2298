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

// FamilyWrittenBytes is what a process, its children, and those of them that have
// ended gave to the disk, at most: what servers write to sockets may be in it. Linux
// only; processes of another user need the right to look into them.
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
			n, err := written(id)
			if err != nil && !errors.Is(err, errGone) {
				return 0, err
			}
			total += n
		}
	}
	// Last: what a child that ends meanwhile has written may count twice, and is not
	// lost.
	n, err := written(strconv.Itoa(pid))
	return total + n, err
}

// written is 0 for a process that has ended.
func written(pid string) (int64, error) {
	text, err := os.ReadFile("/proc/" + pid + "/io")
	if err != nil {
		if _, gone := os.Stat("/proc/" + pid); gone != nil {
			err = errors.Join(errGone, gone)
		}
		return 0, fmt.Errorf("written bytes: %w", err)
	}
	return parseWritten(text)
}

// parseWritten reads /proc/<pid>/io. Two lines there are too large, each in its own
// way: wchar is what was given to any write, of sockets too, and write_bytes counts
// pages that became dirty, where newer kernels take 2 MiB for one. What went to the
// disk is no more than the smaller of them.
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
