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

// Ports are drawn below those that the kernel gives to outgoing connections (from
// 32768 on). Otherwise a client that tries to reach a server that is down can be given
// its port for its own end: it is connected to itself, and the server cannot have it
// back.
const (
	portMin   = 12000
	portMax   = 32000
	portTries = 20
)

// replica is one server, on the same port and data whenever it runs.
type replica struct {
	name    string
	address string
	lab     *Lab
	args    []string

	mu struct {
		sync.Mutex
		process *process.Process // nil: it has not been started, or was killed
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

func (l *Lab) delayFile() string { return filepath.Join(l.folder, delayFile) }

// freeAddress is one on loopback that was free a moment ago.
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

var listens = regexp.MustCompile(`listens on (http://\S+)`)

// start starts the server and returns when it says that it listens. It outlives the
// context, which bounds the wait only.
func (r *replica) start(ctx context.Context) error {
	p, err := process.Start(context.WithoutCancel(ctx), r.name, r.lab.folder, r.lab.config.Env, r.lab.config.Program, r.args...)
	if err != nil {
		return err
	}
	r.mu.Lock()
	r.mu.process, r.mu.pid = p, p.PID()
	r.mu.starts++
	r.mu.Unlock()
	_, err = p.AwaitOutput(ctx, "to print its address", func(said []byte) string { return string(listens.Find(said)) })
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

// now is the process that runs, or ran last, and how many have been started.
func (r *replica) now() (pid, starts int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.pid, r.mu.starts
}

// kill ends the server as a crash does. One that has ended by itself is an error.
func (r *replica) kill() error {
	p, err := r.running()
	if err != nil {
		return err
	}
	fell := p.Ended()
	err = errors.Join(fell, p.Kill())
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.process = nil
	return err
}

// close is kill for a server that need not run: its data is not kept.
func (r *replica) close() error {
	if _, err := r.running(); err != nil {
		return nil //nolint:nilerr // there is nothing to end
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
