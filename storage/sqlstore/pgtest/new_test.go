package pgtest

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
)

func TestNewAppliesDefaultAndCustomSettings(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		cfg  Config
		want map[string]string
	}{
		{"fast", Config{}, map[string]string{
			"fsync": "off", "synchronous_commit": "off", "full_page_writes": "off", "shared_buffers": "64MB",
			"max_connections": "200", "listen_addresses": "127.0.0.1", "TimeZone": "UTC", "server_encoding": "UTF8",
		}},
		{"durable, with overrides", Config{Durable: true, Settings: map[string]string{"max_connections": "20", "work_mem": "7MB"}},
			map[string]string{
				"fsync": "on", "synchronous_commit": "on", "full_page_writes": "on", "shared_buffers": "256MB",
				"max_connections": "20", "work_mem": "7MB",
			}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := startServer(t, c.cfg)
			conn := dial(t, s.URL())
			for name, want := range c.want {
				if got := queryValue(t, conn, "SHOW "+name); got != want {
					t.Errorf("%s is %s, want %s", name, got, want)
				}
			}
			for query, want := range map[string]string{
				"SELECT current_user || ' ' || current_database()": "warifu warifu",
				// The default collation is linguistic, not byte order.
				"SELECT (('a' < 'B') AND NOT ('a' COLLATE \"C\" < 'B' COLLATE \"C\"))::text": "true",
			} {
				if got := queryValue(t, conn, query); got != want {
					t.Errorf("%s: %s, want %s", query, got, want)
				}
			}
			environ, err := os.ReadFile(filepath.Join("/proc", queryValue(t, conn, "SELECT pg_backend_pid()::text"), "environ"))
			if err != nil {
				t.Logf("cannot read the server's environment: %v", err) // as in a container
			} else if strings.Contains(string(environ), "HOME=") {
				t.Errorf("the server inherited the test's environment: %q", environ)
			}
		})
	}
}

func TestServersCreatedConcurrentlyAreIndependent(t *testing.T) {
	t.Parallel()
	needPostgres(t)
	var group sync.WaitGroup
	var servers [2]*Server
	for i := range servers {
		group.Go(func() {
			s, err := New(context.Background(), Config{})
			if err != nil {
				t.Error(err)
				return
			}
			servers[i] = s
		})
	}
	group.Wait()
	for _, s := range servers {
		if s == nil {
			continue
		}
		t.Cleanup(func() { mustNil(t, s.Close()) })
	}
	if t.Failed() {
		return
	}
	a, b := servers[0], servers[1]
	mustExec(t, dial(t, a.URL()), "CREATE TABLE here (n int)")
	mustExec(t, dial(t, b.URL()), "CREATE TABLE here (n int)")
	mustNil(t, a.Pause())
	mustExec(t, dial(t, b.URL()), "SELECT * FROM here")
	mustNil(t, a.Close())
	mustExec(t, dial(t, b.URL()), "SELECT * FROM here")
}

func TestCopiedClustersHaveDistinctSystemIdentifiers(t *testing.T) {
	t.Parallel()
	ids := map[string]bool{}
	for range 3 { // the last two are copies
		ids[queryValue(t, dial(t, startServer(t, Config{}).URL()), "SELECT system_identifier::text FROM pg_control_system()")] = true
	}
	if len(ids) != 3 {
		t.Errorf("system identifiers = %v, want three different ones", ids)
	}
}

// The port belongs to another PostgreSQL server, which New must not mistake for its own.
func TestNewRetriesATakenPortButStartReportsIt(t *testing.T) {
	t.Parallel()
	other := startServer(t, Config{})
	s, err := prepare(t.Context(), Config{})
	mustNil(t, err)
	t.Cleanup(func() { mustNil(t, s.Close()) })
	draws := 0
	s.freePort = func(ctx context.Context) (int, error) {
		if draws++; draws < 3 {
			return other.port, nil
		}
		return freePort(ctx)
	}
	mustNil(t, s.create(t.Context()))
	if draws != 3 || s.Addr() == other.Addr() {
		t.Errorf("%d ports tried, addresses %s and %s; want 3 tries and different addresses", draws, s.Addr(), other.Addr())
	}

	// Start must keep the port.
	mustNil(t, s.Stop())
	l, err := net.Listen("tcp4", s.Addr())
	mustNil(t, err)
	if err := s.Start(); !errors.Is(err, errPortTaken) {
		t.Errorf("Start on a taken port = %v, want errPortTaken", err)
	}
	mustNil(t, l.Close())
	mustNil(t, s.Start())
	mustExec(t, dial(t, s.URL()), "SELECT 1")
}

func TestNewRejectsBadSettingsAndCleansUp(t *testing.T) {
	t.Parallel()
	needPostgres(t)
	for _, c := range []struct {
		name     string
		settings map[string]string
		want     string
	}{
		{"unknown setting", map[string]string{"nonsense": "1"}, `unrecognized configuration parameter "nonsense"`},
		{"bad value", map[string]string{"work_mem": "much"}, `invalid value for parameter "work_mem"`},
		{"reserved setting", map[string]string{"port": "1"}, "port is chosen by New"},
		{"reserved, spelled differently", map[string]string{"Listen-Addresses": "*"}, "Listen-Addresses is chosen by New"},
		{"no name", map[string]string{"": "1"}, "not the name of a setting"},
		{"value in the name", map[string]string{"port=1 ": "1"}, "not the name of a setting"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir := worldWritableDir(t)
			s, err := New(t.Context(), Config{Dir: dir, Settings: c.settings})
			if err == nil {
				mustNil(t, s.Close())
				t.Fatal("New succeeded, want an error")
			}
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v, want %s", err, c.want)
			}
			mustNil(t, leftovers(t, nil, dir))
		})
	}
}

func TestNewCanceledBeforeInitdbLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	needPostgres(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	dir := worldWritableDir(t)
	if _, err := New(ctx, Config{Dir: dir}); !errors.Is(err, context.Canceled) {
		t.Errorf("New: %v, want a cancellation", err)
	}
	other := account{name: "other", credential: &syscall.Credential{}}
	if err := other.checkAccess(ctx, dir); !errors.Is(err, context.Canceled) || strings.Contains(err.Error(), "Config.Dir") {
		t.Errorf("checkAccess: %v, want a cancellation that does not blame the directory", err)
	}
	mustNil(t, leftovers(t, nil, dir))
}

func TestNewCanceledDuringInitdbLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	needPostgres(t)
	dir := worldWritableDir(t)
	var creating sync.WaitGroup
	defer creating.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var err error
	creating.Go(func() {
		var s *Server
		if s, err = New(ctx, Config{Dir: dir, Durable: true}); err == nil { // a durable server always runs initdb
			t.Errorf("New returned a server; Close: %v", s.Close())
		}
	})
	stopped := stopInitdb(t, dir)
	cancel()
	for _, pid := range stopped { // a stopped fork of initdb would keep its output open
		mustNil(t, process{pid: pid}.signal(syscall.SIGCONT))
	}
	creating.Wait()
	if err == nil || !strings.Contains(err.Error(), "initdb") {
		t.Errorf("error = %v, want one from initdb", err)
	}
	mustNil(t, leftovers(t, nil, dir))
}

func TestNewRejectsAMissingOrInaccessibleDir(t *testing.T) {
	t.Parallel()
	needPostgres(t)
	if _, err := New(t.Context(), Config{Dir: filepath.Join(t.TempDir(), "missing")}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("missing Dir: err = %v, want ErrNotExist", err)
	}
	if os.Geteuid() != 0 {
		return // only root runs the server under another account
	}
	dir := t.TempDir()
	_, err := New(t.Context(), Config{Dir: dir})
	if err == nil || !strings.Contains(err.Error(), "cannot enter") || !strings.Contains(err.Error(), "Config.Dir") {
		t.Errorf("Dir that only root can enter: err = %v, want it to blame Config.Dir", err)
	}
	mustNil(t, leftovers(t, nil, dir))
}
