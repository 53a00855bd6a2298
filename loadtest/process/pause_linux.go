package process

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// stopped reports whether every thread of a child process has stopped. WNOWAIT
// keeps the status for the next call, and the exit status is left to exec.Cmd.
func stopped(pid int) (bool, error) {
	var info unix.Siginfo
	err := unix.Waitid(unix.P_PID, pid, &info, unix.WSTOPPED|unix.WNOHANG|unix.WNOWAIT, nil)
	if errors.Is(err, unix.ECHILD) { // it has exited
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("wait for process %d to stop: %w", pid, err)
	}
	return info.Signo != 0, nil
}
