// Package machine describes the host from Linux's /proc. Its functions return the zero value if the
// information is unavailable.
package machine

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// CPU returns the model name of the first processor.
func CPU() string { return procLine("/proc/cpuinfo", "model name") }

// Memory returns the total RAM in bytes.
func Memory() int64 {
	number, _, _ := strings.Cut(procLine("/proc/meminfo", "MemTotal"), " ")
	kB, _ := strconv.ParseInt(number, 10, 64)
	return kB << 10
}

// Kernel returns the kernel release.
func Kernel() string { return firstLine("/proc/sys/kernel/osrelease") }

// LoadAverage returns the 1, 5 and 15 minute load averages.
func LoadAverage() string {
	fields := strings.Fields(firstLine("/proc/loadavg"))
	return strings.Join(fields[:min(3, len(fields))], " ")
}

// FileSystem is the type of the file system that holds dir.
func FileSystem(dir string) string {
	dir, _ = filepath.EvalSymlinks(dir)
	text, _ := os.ReadFile("/proc/mounts")
	var longest, kind string
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if len(f) < 3 || len(f[1]) < len(longest) {
			continue
		}
		if rel, err := filepath.Rel(f[1], dir); err == nil && rel != ".." && !strings.HasPrefix(rel, "../") {
			longest, kind = f[1], f[2]
		}
	}
	return kind
}

func firstLine(file string) string {
	text, _ := os.ReadFile(file)
	line, _, _ := strings.Cut(string(text), "\n")
	return line
}

// procLine is the value of the first "name : value" line.
func procLine(file, name string) string {
	text, _ := os.ReadFile(file)
	for line := range strings.Lines(string(text)) {
		if key, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}
