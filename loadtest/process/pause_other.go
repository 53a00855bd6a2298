//go:build !linux

package process

// stopped assumes that SIGSTOP took effect: x/sys has waitid for Linux only.
func stopped(int) (bool, error) { return true, nil }
