package process

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// stopped reports whether a signal has stopped every thread of a child process. With WNOWAIT, the
// check can be repeated. It does not reap an exited child, so exec.Cmd still gets the exit status.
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
