package pebble

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/internal/clocktest"
)

// host is a machine with an embedded store.
type host struct {
	*hands
	t     *testing.T
	fs    vfs.FS
	store *Store
}

func newHost(t *testing.T) *host { return &host{hands: newHands(), t: t, fs: vfs.NewMem()} }

func (h *host) Jump(d time.Duration) { h.wall.Advance(d) }
func (h *host) Pass(d time.Duration) { h.pass(d) }

func (h *host) Start() clocktest.Store {
	h.store = mustOpen(h.t, Config{FS: h.fs, Clock: h.wall.Now, Monotonic: func() time.Duration { return h.mono }})
	return h.store
}

func TestClockJumps(t *testing.T) {
	t.Parallel()
	clocktest.Run(t, func(t *testing.T) clocktest.Host { return newHost(t) })
}
