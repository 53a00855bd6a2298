//go:build !linux

package process

import "os/exec"

// DieTogether does nothing on this platform. On Linux, it makes the kernel kill the command when
// this process dies.
func DieTogether(*exec.Cmd) {}
