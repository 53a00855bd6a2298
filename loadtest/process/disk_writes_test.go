package process

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"
)

// The text is from /proc/PID/io. wchar includes sockets, and write_bytes counts whole pages.
func TestParseWrittenTakesTheSmallerOfTwoCounters(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int64{
		"rchar: 1\nwchar: 5000\nread_bytes: 3\nwrite_bytes: 4096\ncancelled_write_bytes: 5\n": 4096,
		"rchar: 1\nwchar: 500\nread_bytes: 3\nwrite_bytes: 2097152\n":                         500,
	} {
		if got, err := parseWritten([]byte(text)); err != nil || got != want {
			t.Errorf("%q: %d bytes, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "wchar: 2\n", "write_bytes: 2\n", "wchar: 2\nwrite_bytes: many\n"} {
		if _, err := parseWritten([]byte(text)); err == nil {
			t.Errorf("parseWritten(%q) succeeded, want an error", text)
		}
	}
}

func TestFamilyWrittenBytesIncludesRunningAndExitedChildren(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	const each = 1 << 20
	dir := t.TempDir()
	const write = "dd if=/dev/zero of=$0 bs=1048576 count=1 conv=fsync 2>/dev/null"
	p, err := Start(t.Context(), "writers", dir, []string{"PATH=" + os.Getenv("PATH")}, "/bin/sh", "-c",
		"sh -c '"+write+"' one; sh -c '"+write+"; echo written; exec sleep 600' two & trap 'kill $!; exit' TERM; wait")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.AwaitOutput(t.Context(), "to have written", firstLine); err != nil {
		t.Fatal(err)
	}
	got, err := FamilyWrittenBytes(p.PID())
	if err != nil {
		t.Fatal(err)
	}
	if got < 2*each && !onTmpfs(t, dir) {
		t.Errorf("%d bytes, want at least %d", got, 2*each)
	}
	if err := p.Stop(); err != nil {
		t.Fatal(err)
	}
	if _, err := FamilyWrittenBytes(p.PID()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after Stop: error = %v, want ErrNotExist", err)
	}
}

// onTmpfs reports whether dir is on tmpfs, where writes do not reach a disk.
func onTmpfs(t *testing.T, dir string) bool {
	t.Helper()
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		t.Fatal(err)
	}
	deepest, kind := "", ""
	for line := range strings.Lines(string(mounts)) {
		f := strings.Fields(line)
		if len(f) > 2 && strings.HasPrefix(dir, f[1]) && len(f[1]) >= len(deepest) {
			deepest, kind = f[1], f[2]
		}
	}
	return kind == "tmpfs"
}
