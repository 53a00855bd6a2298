package subprocess

import (
	"os/exec"
	"syscall"
)

// DieWithParent makes the kernel kill cmd when this process dies. It also puts cmd in a new process
// group, so that Ctrl-C reaches only the parent, which can then stop its children in order.
func DieWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
