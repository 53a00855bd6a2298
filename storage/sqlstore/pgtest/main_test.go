package pgtest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	if stage := os.Getenv(childStage); stage != "" {
		runChild(stage, os.Getenv(childDir))
		return
	}
	goleak.VerifyTestMain(m)
}

// needPostgres is testdb.Require, which this package cannot import.
func needPostgres(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
}

// startServer starts a server that ends with the test.
func startServer(t *testing.T, cfg Config) *Server {
	t.Helper()
	needPostgres(t)
	s, err := New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { mustNil(t, s.Close()) })
	return s
}

func mustNil(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// dial connects until the end of the test. It ignores errors from Close, because tests break connections.
func dial(t *testing.T, url string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

func mustExec(t *testing.T, conn *pgx.Conn, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := conn.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

// queryValue returns a query's single value as text.
func queryValue(t *testing.T, conn *pgx.Conn, query string) string {
	t.Helper()
	var v string
	if err := conn.QueryRow(t.Context(), query).Scan(&v); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return v
}

// worldWritableDir returns a directory that the server's account can enter, unlike root's T.TempDir.
func worldWritableDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "pgtest-parent-") //nolint:usetesting // see above
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { mustNil(t, os.RemoveAll(dir)) })
	mustNil(t, os.Chmod(dir, 0o777))
	return dir
}

// serverPIDs returns the IDs of a server's processes, with its watchdog's last.
func serverPIDs(t *testing.T, s *Server) []int {
	t.Helper()
	all, err := s.mu.main.processes()
	if err != nil {
		t.Fatal(err)
	}
	var ids []int
	for _, p := range all {
		ids = append(ids, p.pid)
	}
	return append(ids, s.watchdog.cmd.Process.Pid)
}

// isRunning reports whether a process exists and is not a zombie. A container may have no init
// process that reaps orphans.
func isRunning(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	state, _, err := parseStat(stat)
	return err != nil || state != 'Z' && state != 'X'
}

// leftovers returns an error that lists the processes, directory entries and shared memory
// segments that a server has left behind.
func leftovers(t *testing.T, ids []int, dir string) error {
	t.Helper()
	var left []string
	for _, pid := range append(processesWorkingIn(t, dir), ids...) {
		if isRunning(pid) {
			left = append(left, fmt.Sprintf("process %d", pid))
		}
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		left = append(left, "directory "+filepath.Join(dir, entry.Name()))
	}
	segments, err := os.ReadFile("/proc/sysvipc/shm")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(segments)) {
		for _, pid := range ids {
			if fields := strings.Fields(line); len(fields) > 4 && fields[4] == strconv.Itoa(pid) {
				left = append(left, "shared memory "+fields[1])
			}
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("left behind: %s", strings.Join(left, ", "))
	}
	return nil
}

func sendSignal(t *testing.T, pid int, sig syscall.Signal) {
	t.Helper()
	mustNil(t, syscall.Kill(pid, sig))
}
