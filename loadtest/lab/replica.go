package lab

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"

	"github.com/warifu/warifu/loadtest/process"
)

// Replicas listen below the kernel's ephemeral port range, which starts at 32768. Otherwise a
// client that dials a stopped replica could be assigned the same port and connect to itself, and
// the replica could not bind it again.
const (
	portMin   = 12000
	portMax   = 32000
	portTries = 20
)

// replica is one server. It keeps its port and data across restarts.
type replica struct {
	name    string
	address string
	lab     *Lab
	args    []string

	mu struct {
		sync.Mutex
		process *process.Process // nil before start and after kill
		pid     int
		starts  int
	}
}

func (l *Lab) newReplica(ctx context.Context, number int, store []string) (*replica, error) {
	address, err := freeAddress(ctx)
	if err != nil {
		return nil, err
	}
	args := append([]string{"loadtest", "server", "--listen", address}, store...)
	if slowsDisk(l.config.Scenario) && l.database == nil {
		args = append(args, "--sync-delay-file", l.delayFile())
	}
	return &replica{name: fmt.Sprintf("replica %d", number), address: address, lab: l, args: args}, nil
}

func (l *Lab) delayFile() string { return filepath.Join(l.dir, delayFile) }

// freeAddress returns a loopback address whose port was free when it was checked.
func freeAddress(ctx context.Context) (string, error) {
	var lc net.ListenConfig
	var err error
	for range portTries {
		address := net.JoinHostPort("127.0.0.1", strconv.Itoa(portMin+rand.IntN(portMax-portMin)))
		var l net.Listener
		if l, err = lc.Listen(ctx, "tcp", address); err == nil {
			return address, l.Close()
		}
	}
	return "", fmt.Errorf("find a free port: %w", err)
}

var listenPattern = regexp.MustCompile(`listens on (http://\S+)`)

// start starts the server and waits until it prints its address. ctx limits only the wait, not the
// server's lifetime.
func (r *replica) start(ctx context.Context) error {
	p, err := process.Start(context.WithoutCancel(ctx), r.name, r.lab.dir, r.lab.config.Env, r.lab.config.Program, r.args...)
	if err != nil {
		return err
	}
	r.mu.Lock()
	r.mu.process, r.mu.pid = p, p.PID()
	r.mu.starts++
	r.mu.Unlock()
	_, err = p.AwaitOutput(ctx, "to print its address", func(output []byte) string { return string(listenPattern.Find(output)) })
	return err
}

func (r *replica) running() (*process.Process, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.process == nil {
		return nil, fmt.Errorf("%s is not running", r.name)
	}
	return r.mu.process, nil
}

func (r *replica) processInfo() (pid, starts int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.pid, r.mu.starts
}

// kill sends SIGKILL. It returns an error if the server had already exited.
func (r *replica) kill() error {
	p, err := r.running()
	if err != nil {
		return err
	}
	exitErr := p.Ended()
	err = errors.Join(exitErr, p.Kill())
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.process = nil
	return err
}

// close kills the server if it is running. Its data is discarded, so it needs no graceful shutdown.
func (r *replica) close() error {
	if _, err := r.running(); err != nil {
		return nil //nolint:nilerr // already stopped
	}
	return r.kill()
}

func (r *replica) pause() error {
	p, err := r.running()
	if err != nil {
		return err
	}
	return p.Pause()
}

func (r *replica) resume() error {
	p, err := r.running()
	if err != nil {
		return err
	}
	return p.Resume()
}
