package reliability_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// stockStart is the initial number of items.
const stockStart = 100

// stock is an inventory in a directory that worker processes share. It has the number of
// items left, and a log line for each withdrawal. It does not deduplicate, so it shows every
// effect that happened.
type stock string

func newStock(t *testing.T) stock {
	t.Helper()
	s := stock(t.TempDir())
	if err := os.WriteFile(s.countFile(), []byte(strconv.Itoa(stockStart)), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(s.logFile(), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s stock) countFile() string { return filepath.Join(string(s), "left") }
func (s stock) logFile() string   { return filepath.Join(string(s), "effects") }

// take is the handlers' effect. It durably removes n items.
func (s stock) take(n int, by string) (left int, err error) {
	f, err := os.OpenFile(s.countFile(), os.O_RDWR, 0)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // synced below
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
		return 0, err
	}
	if left, err = s.count(); err != nil {
		return 0, err
	}
	left -= n
	if _, err := f.WriteAt(fmt.Appendf(nil, "%-8d", left), 0); err != nil {
		return 0, err
	}
	log, err := os.OpenFile(s.logFile(), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return 0, err
	}
	defer func() { _ = log.Close() }() // synced below
	if _, err := fmt.Fprintf(log, "%d by %s\n", n, by); err != nil {
		return 0, err
	}
	if err := log.Sync(); err != nil {
		return 0, err
	}
	return left, f.Sync()
}

func (s stock) count() (int, error) {
	b, err := os.ReadFile(s.countFile())
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(b)))
}

// read returns the number of items left and the number of effects.
func (s stock) read(t *testing.T) (left, effects int) {
	t.Helper()
	left, err := s.count()
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(s.logFile())
	if err != nil {
		t.Fatal(err)
	}
	return left, strings.Count(string(b), "\n")
}
