//go:build !linux

package process

// stopped reports whether a process has stopped after SIGSTOP. It always returns true here, because
// checking needs waitid, which golang.org/x/sys provides only on Linux.
func stopped(int) (bool, error) { return true, nil }
