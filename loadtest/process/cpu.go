package process

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// ticksPerSecond is USER_HZ, the unit of CPU times in /proc/<pid>/stat. It is 100 on every Linux
// platform that Go supports.
const ticksPerSecond = 100

// CPUSeconds is the user and system time of all threads of a process, to a
// hundredth of a second. Linux only.
func CPUSeconds(pid int) (float64, error) {
	s, err := readStat(strconv.Itoa(pid))
	return s.own, err
}

// FamilyCPUSeconds returns the CPU time of a process and of its running and exited children. It
// suits servers such as PostgreSQL that fork for each connection. Grandchildren count only after
// they exit.
func FamilyCPUSeconds(pid int) (float64, error) {
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return 0, fmt.Errorf("CPU time: %w", err)
	}
	total := 0.0
	for _, file := range files {
		s, err := readStat(filepath.Base(filepath.Dir(file)))
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errGone) {
			continue
		}
		if err != nil {
			return 0, err
		}
		if s.parent == pid {
			total += s.own + s.children
		}
	}
	// Read the parent last. A child that exits during the scan may then count twice, but is never
	// missed.
	s, err := readStat(strconv.Itoa(pid))
	return total + s.own + s.children, err
}

// stat holds selected fields of /proc/<pid>/stat.
type stat struct {
	parent        int
	own, children float64 // CPU seconds of the process, and of its exited children
}

var errGone = errors.New("the process has exited")

func readStat(pid string) (stat, error) {
	text, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		if _, gone := os.Stat("/proc/" + pid); gone != nil {
			err = errors.Join(errGone, gone)
		}
		return stat{}, fmt.Errorf("CPU time: %w", err)
	}
	return parseStat(text)
}

// parseStat reads fields 4 and 14 to 17. Field 2 is the command name in parentheses and may contain
// any character, so parsing starts after the last ")".
func parseStat(text []byte) (stat, error) {
	end := bytes.LastIndexByte(text, ')')
	fields := bytes.Fields(text[end+1:])
	if end < 0 || len(fields) < 15 {
		return stat{}, fmt.Errorf("CPU time: cannot read %q", text)
	}
	var n [5]int
	for i, at := range []int{1, 11, 12, 13, 14} {
		var err error
		if n[i], err = strconv.Atoi(string(fields[at])); err != nil {
			return stat{}, fmt.Errorf("CPU time: %w", err)
		}
	}
	return stat{parent: n[0], own: float64(n[1]+n[2]) / ticksPerSecond, children: float64(n[3]+n[4]) / ticksPerSecond}, nil
}

// A process is idle if it uses less than idleCPUSeconds in one idlePollInterval.
const (
	idlePollInterval = 200 * time.Millisecond
	idleCPUSeconds   = 2.0 / ticksPerSecond
	settleTimeout    = 3 * time.Second
)

// Settle waits up to 3 seconds for a process to become idle, and returns the CPU seconds that it
// used meanwhile. The callback must return the process's cumulative CPU seconds.
func Settle(ctx context.Context, cpu func() (float64, error)) (float64, error) {
	first, err := cpu()
	if err != nil {
		return 0, err
	}
	ticker := time.NewTicker(idlePollInterval)
	defer ticker.Stop()
	last := first
	for range settleTimeout / idlePollInterval {
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-ticker.C:
		}
		now, err := cpu()
		if err != nil {
			return 0, err
		}
		if now-last < idleCPUSeconds {
			return now - first, nil
		}
		last = now
	}
	return last - first, nil
}
