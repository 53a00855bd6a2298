//go:build !linux

package subprocess

import "os/exec"

// DieWithParent does nothing on this platform. On Linux, it makes the kernel kill the command when
// this process dies.
func DieWithParent(*exec.Cmd) {}
