package pgtest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

// Freezing the server sends SIGSTOP to all its processes. It is complete after freezeQuiet
// consecutive polls find none running, because one poll could miss a child that was just forked.
// freezePollsMax bounds the wait for a process that cannot stop at once, such as one in fsync.
const (
	freezeQuiet    = 2
	freezePollsMax = 5000
	freezePoll     = 2 * time.Millisecond
)

// process is the postmaster (PostgreSQL's main process) or one of its children.
type process struct {
	pid   int
	state byte // as in proc(5): T is stopped by a signal
}

func (pm *postmaster) freeze() error {
	ticker := time.NewTicker(freezePoll)
	defer ticker.Stop()
	quiet := 0
	for range freezePollsMax {
		running, err := pm.stopRunning()
		if err != nil {
			return err
		}
		if quiet++; running > 0 {
			quiet = 0
		}
		if quiet == freezeQuiet {
			return nil
		}
		select {
		case <-pm.exited:
			return fmt.Errorf("the server ended: %s", pm.exitReport())
		case <-ticker.C:
		}
	}
	return fmt.Errorf("server processes are still running after %v", freezePollsMax*freezePoll)
}

// stopRunning sends SIGSTOP to the processes that are still running, and returns their number.
func (pm *postmaster) stopRunning() (int, error) {
	// Stop the postmaster first, so that it forks no more children.
	if err := pm.signal(syscall.SIGSTOP); err != nil {
		return 0, err
	}
	all, err := pm.processes()
	if err != nil {
		return 0, err
	}
	running := 0
	for _, p := range all {
		if p.state != 'T' {
			running++
			err = errors.Join(err, p.signal(syscall.SIGSTOP))
		}
	}
	return running, err
}

// signal signals only the postmaster.
func (pm *postmaster) signal(sig syscall.Signal) error {
	if err := pm.cmd.Process.Signal(sig); err != nil {
		return fmt.Errorf("signal the server: %w", err)
	}
	return nil
}

// signalAll signals the children first and the postmaster last. A frozen postmaster thus stays
// frozen meanwhile, and cannot fork a child that would miss the signal.
func (pm *postmaster) signalAll(sig syscall.Signal) error {
	all, err := pm.processes()
	if err != nil {
		return err
	}
	for _, p := range all {
		if p.pid != pm.cmd.Process.Pid {
			err = errors.Join(err, p.signal(sig))
		}
	}
	return errors.Join(err, pm.signal(sig))
}

// signal ignores a process that has already exited.
func (p process) signal(sig syscall.Signal) error {
	if err := syscall.Kill(p.pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("signal process %d of the server: %w", p.pid, err)
	}
	return nil
}

// processes lists the postmaster and its children. There are no grandchildren.
func (pm *postmaster) processes() ([]process, error) {
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return nil, err
	}
	var all []process
	for _, file := range files {
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if err != nil {
			continue
		}
		stat, err := os.ReadFile(file)
		if err != nil {
			continue // the process has exited
		}
		state, parent, err := parseStat(stat)
		if err != nil {
			return nil, err
		}
		if pid == pm.cmd.Process.Pid || parent == pm.cmd.Process.Pid {
			if state != 'Z' && state != 'X' { // skip zombie and dead processes
				all = append(all, process{pid, state})
			}
		}
	}
	return all, nil
}

// parseStat reads fields 3 and 4 of /proc/PID/stat. Field 2 is a name in parentheses that may
// contain any character, so parsing starts after the last ')'.
func parseStat(stat []byte) (state byte, parent int, err error) {
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 2 || len(fields[0]) != 1 {
		return 0, 0, fmt.Errorf("find the server's processes: cannot read %q", stat)
	}
	parent, err = strconv.Atoi(string(fields[1]))
	if err != nil {
		return 0, 0, fmt.Errorf("find the server's processes: cannot read %q", stat)
	}
	return fields[0][0], parent, nil
}
