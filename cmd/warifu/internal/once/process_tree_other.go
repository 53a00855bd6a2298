//go:build !linux

package once

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
)

// tree tracks the command and its descendants as a process group. Unlike on Linux, it misses
// processes that leave the group, and the command survives if this process is killed.
//
// On a terminal, the command stays in this process's group, because a background group is suspended
// when it reads input. Descendants then get only the terminal's own signals.
type tree struct {
	group int // process group ID; 0 on a terminal
}

func (t *tree) prepare(cmd *exec.Cmd, terminal bool) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: !terminal}
}

// started must be called after cmd.Start.
func (t *tree) started(cmd *exec.Cmd) {
	if cmd.SysProcAttr.Setpgid {
		t.group = cmd.Process.Pid
	}
}

// reap does nothing, because init adopts the orphans.
func (t *tree) reap() (stop func()) { return func() {} }

// signal sends sig to the process group, or to the command if it has no separate group. It returns
// 1 if the group still has members, and otherwise 0.
//
// onlyNew asks to skip processes that were signaled before. A group signal cannot do that, so with
// onlyNew nothing is sent and the call only checks that the group exists.
func (t *tree) signal(command *os.Process, sig syscall.Signal, onlyNew bool) (others int, err error) {
	if onlyNew {
		sig = 0
	}
	if t.group != 0 {
		err = syscall.Kill(-t.group, sig)
	} else if command != nil {
		err = command.Signal(sig)
	}
	switch {
	case errors.Is(err, syscall.ESRCH), errors.Is(err, os.ErrProcessDone):
		return 0, nil
	case err != nil || t.group == 0:
		return 0, err
	}
	return 1, nil
}
