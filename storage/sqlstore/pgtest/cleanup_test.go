package pgtest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// With these variables set, the test binary starts a server and waits to be killed.
const (
	childStage = "WARIFU_PGTEST_CHILD"
	childDir   = "WARIFU_PGTEST_DIR"
)

// runChild starts a server, brings it to a stage, prints its process IDs as JSON, and waits.
func runChild(stage, dir string) {
	s, err := New(context.Background(), Config{Dir: dir})
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	all, err := s.mu.main.processes()
	serverIDs := []int{s.watchdog.cmd.Process.Pid}
	for _, p := range all {
		serverIDs = append(serverIDs, p.pid)
	}
	if err == nil && stage == "paused" {
		err = s.Pause()
	}
	if err == nil && stage == "stopped" {
		err = s.Stop()
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	_ = json.NewEncoder(os.Stdout).Encode(serverIDs)
	if stage == "exits" {
		os.Exit(0)
	}
	time.Sleep(time.Hour) // until it is killed; the runtime could report an empty select as a deadlock
}

func TestServerDoesNotOutliveItsParentProcess(t *testing.T) {
	t.Parallel()
	needPostgres(t)
	for _, c := range []struct {
		stage string
		group bool // the whole process group is killed, as a test runner does
	}{
		{stage: "running"}, {stage: "running", group: true}, {stage: "paused"}, {stage: "stopped"},
		{stage: "initdb"}, {stage: "exits"},
	} {
		t.Run(fmt.Sprintf("%s,group=%v", c.stage, c.group), func(t *testing.T) {
			t.Parallel()
			dir := worldWritableDir(t)
			child, ids := startChild(t, c.stage, dir)
			if len(ids) == 0 {
				t.Fatalf("the server's processes = %v, want some", ids)
			}
			if c.stage != "exits" {
				target := child.PID()
				if c.group {
					target = -target
				}
				sendSignal(t, target, syscall.SIGKILL)
			}
			child.MustAwaitExit(t)
			poll.EventuallyNoError(t, "the cleanup", func() error { return leftovers(t, ids, dir) })
		})
	}
}

// startChild starts a process with a server, and returns the server's
// processes once it has come to the stage.
func startChild(t *testing.T, stage, dir string) (*subprocess.Process, []int) {
	t.Helper()
	cmd := subprocess.Command(os.Args[0])
	cmd.Env = subprocess.Environ(childStage+"="+stage, childDir+"="+dir)
	child := subprocess.MustStart(t, cmd)
	if stage == "initdb" {
		return child, stopInitdb(t, dir)
	}
	var ids []int
	child.MustAwait(t, "the server's processes", func() bool { return json.Unmarshal([]byte(child.Stdout()), &ids) == nil })
	return child, ids
}

// stopInitdb waits for an initdb and suspends it, so that it cannot exit by itself.
func stopInitdb(t *testing.T, dir string) []int {
	t.Helper()
	var stopped []int
	poll.Eventually(t, "initdb to start", func() bool {
		for _, pid := range processesWorkingIn(t, dir) {
			exe, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
			if err == nil && filepath.Base(exe) == "initdb" {
				sendSignal(t, pid, syscall.SIGSTOP)
				stopped = append(stopped, pid)
			}
		}
		return len(stopped) > 0
	})
	return stopped
}

// processesWorkingIn returns the processes whose working directory is a data directory below dir.
// It finds none where root may not inspect other users' processes.
func processesWorkingIn(t *testing.T, dir string) []int {
	t.Helper()
	links, err := filepath.Glob("/proc/[0-9]*/cwd")
	mustNil(t, err)
	var ids []int
	for _, link := range links {
		to, err := os.Readlink(link)
		if err != nil {
			continue // it ended meanwhile
		}
		if inside, err := filepath.Match(filepath.Join(dir, "*", "data*"), to); err == nil && inside {
			var pid int
			if _, err := fmt.Sscanf(link, "/proc/%d/cwd", &pid); err == nil {
				ids = append(ids, pid)
			}
		}
	}
	return ids
}

func TestCloseLeavesNothingBehindInAnyState(t *testing.T) {
	t.Parallel()
	needPostgres(t)
	for name, before := range map[string]func(*testing.T, *Server){
		"running": func(*testing.T, *Server) {},
		"busy": func(t *testing.T, s *Server) {
			t.Helper()
			mustExec(t, dial(t, s.URL()), "BEGIN", "CREATE TABLE half (n int)")
		},
		"paused":  func(t *testing.T, s *Server) { t.Helper(); mustNil(t, s.Pause()) },
		"stopped": func(t *testing.T, s *Server) { t.Helper(); mustNil(t, s.Stop()) },
		"its watchdog was killed": func(t *testing.T, s *Server) {
			t.Helper()
			sendSignal(t, s.watchdog.cmd.Process.Pid, syscall.SIGKILL)
			<-s.watchdog.exited
		},
		"one backend is suspended": func(t *testing.T, s *Server) {
			t.Helper()
			// An open transaction, and a backend that cannot react to a shutdown.
			mustExec(t, dial(t, s.URL()), "BEGIN")
			all, err := s.mu.main.processes()
			mustNil(t, err)
			sendSignal(t, all[len(all)-1].pid, syscall.SIGSTOP)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := worldWritableDir(t)
			s := startServer(t, Config{Dir: dir})
			ids := serverPIDs(t, s)
			before(t, s)
			mustNil(t, s.Close())
			mustNil(t, leftovers(t, ids, dir))
			mustNil(t, s.Close())
		})
	}
}
