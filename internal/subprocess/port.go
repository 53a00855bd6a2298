package subprocess

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"syscall"
)

// These ports lie below the ephemeral range, so the kernel never gives one to an outgoing
// connection or to a listener on port 0.
const (
	firstPort = 20_000
	portCount = 10_000
)

// FreePort reserves a TCP port on 127.0.0.1 until this process exits, so a server can stop and
// restart on it. No other call returns the same port, not even in another process.
func FreePort() (string, error) {
	var err error
	for range 100 {
		port := firstPort + rand.IntN(portCount)
		if err = reserve(port); err == nil {
			return strconv.Itoa(port), nil
		}
	}
	return "", fmt.Errorf("find a free port: %w", err)
}

// reserve checks that the TCP port is free. It keeps the UDP port of the same number bound, as a
// lock that the kernel releases on exit.
func reserve(port int) error {
	// Block forks: a child would inherit the sockets and hold the port.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	probe, err := bind(syscall.SOCK_STREAM, port)
	if err != nil {
		return err
	}
	_, err = bind(syscall.SOCK_DGRAM, port)
	return errors.Join(err, syscall.Close(probe))
}

func bind(socketType, port int) (fd int, err error) {
	if fd, err = syscall.Socket(syscall.AF_INET, socketType, 0); err != nil {
		return 0, err
	}
	syscall.CloseOnExec(fd)
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port}); err != nil {
		return 0, errors.Join(err, syscall.Close(fd))
	}
	return fd, nil
}
