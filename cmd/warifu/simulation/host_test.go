package simulation

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
	"github.com/warifu/warifu/storage/storetime"
)

// This file simulates machines, their supervisors, and the processes that run on them.

const (
	// killAfter is how long the supervisor lets a process drain.
	killAfter       = 45 * time.Second
	restartDelayMax = 2 * time.Second
)

// host is a machine whose supervisor keeps one server or worker running.
type host struct {
	random
	sim     *simulation
	name    string
	service *service // nil on a server
	current atomic.Pointer[process]
	// deployed is what the next worker process starts with.
	deployed atomic.Pointer[deployment]

	down, paused, partitioned, lossy condition
	storeDown, storeSlow             condition
	clockError                       atomic.Int64
}

// process is one start of a host's program. Goroutines cannot be killed, so a process that
// has exited is only cut off from the network, its disk, the store and the ledger.
type process struct {
	*host
	deployment // set as a worker starts
	id         string
	dir        string // for journals
	disk       *crashdisk.Disk
	listener   *listener
	storeTime  storetime.Keeper // set before a server listens
	store      storage.Store    // likewise, without injected faults
	crashed    chan struct{}
	crash      func()
	// diskAfterCrash returns what a power failure at its first call leaves of the disk.
	diskAfterCrash func() *crashdisk.Disk
	writesLeft     atomic.Int64 // until a power failure, if positive
	wrongID        bool         // set before a worker consumes

	life, serving context.Context //nolint:containedctx // they end with SIGKILL and SIGTERM
	kill, drain   context.CancelFunc
}

func (p *process) exited() bool { return p.life.Err() != nil }

// awake blocks during a pause, and reports whether the process can still act.
func (p *process) awake() bool { return p.paused.awaitClear(p.life) }

func (h *host) supervise(ctx context.Context, main func(*process) error) {
	sim := h.sim
	p := h.newProcess(ctx, 0, crashdisk.New())
	for n := 1; h.down.awaitClear(ctx); n++ {
		running := p
		h.current.Store(p)
		sim.ledger.noteHost(h, "%s starts", p.id)
		sim.tasks.Go(func() {
			defer running.crash()
			defer sim.ledger.returned(running)
			if err := main(running); err != nil && !running.exited() {
				sim.ledger.noteHost(h, "%s fails: %v", running.id, err)
			}
		})
		p.awaitExit()
		// At a random nanosecond every other goroutine is blocked, so the disks are at rest.
		// They are copied before the kill, so that no clean-up reaches them.
		time.Sleep(1 + h.upTo(time.Microsecond))
		sim.ledger.processExited(p)
		sim.check(sim.ledger.judgeShutdown(p))
		p = h.newProcess(ctx, n, p.diskAfterCrash())
		sim.check(os.CopyFS(p.dir, os.DirFS(running.dir)))
		running.kill()
		sim.network.disconnect(running)
		sleep(ctx, h.between(100*time.Millisecond, restartDelayMax))
	}
}

func (p *process) awaitExit() {
	select {
	case <-p.crashed:
	case <-p.serving.Done():
	}
	select {
	case <-p.crashed:
	case <-p.life.Done():
	case <-time.After(killAfter):
	}
}

func (h *host) newProcess(ctx context.Context, n int, disk *crashdisk.Disk) *process {
	p := &process{host: h, id: fmt.Sprintf("%s-%d", h.name, n), disk: disk, listener: newListener(), crashed: make(chan struct{})}
	p.crash = sync.OnceFunc(func() { close(p.crashed) })
	p.diskAfterCrash = sync.OnceValue(func() *crashdisk.Disk {
		return disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: pick(h.random, 0, 50, 100), RNG: h.fork().Rand})
	})
	p.dir = filepath.Join(h.sim.dir, p.id)
	h.sim.check(os.Mkdir(p.dir, 0o700))
	p.life, p.kill = context.WithCancel(ctx)
	p.serving, p.drain = context.WithCancel(p.life)
	return p
}

// condition is a state that overlapping faults set. It holds until the last of them ends.
type condition struct {
	mu      sync.Mutex
	count   int
	since   time.Time
	until   time.Time // when it last ended
	cleared chan struct{}
}

func (c *condition) set() (unset func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.count++; c.count == 1 {
		c.since, c.cleared = time.Now(), make(chan struct{})
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.count--; c.count == 0 {
			c.until = time.Now()
			close(c.cleared)
		}
	}
}

func (c *condition) active() bool { return c.activeFor(0) }

func (c *condition) activeFor(d time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.count > 0 && time.Since(c.since) >= d
}

// activeSince reports whether the condition has held at any time since t.
func (c *condition) activeSince(t time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.count > 0 || c.until.After(t)
}

// awaitClear returns false if ctx has ended.
func (c *condition) awaitClear(ctx context.Context) bool {
	c.mu.Lock()
	cleared := c.cleared
	c.mu.Unlock()
	if cleared != nil {
		select {
		case <-cleared:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}
