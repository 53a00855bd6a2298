package consumer

import (
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/delivery"
)

const (
	// guardGrace is how long a starting consumer waits for a message with a usable event ID before
	// it dead-letters messages without one.
	guardGrace = 5 * time.Second
	// The defaults of Config.MaxMissingIDs, before and after the first usable event ID.
	missingAtStartMax = 3
	missingLaterMax   = 100
)

// idGuard stops the consumer after too many consecutive messages without a usable event ID. A
// consumer that looks for the ID in the wrong place would otherwise dead-letter its whole queue.
type idGuard struct {
	limit int
	seen  chan struct{} // closed by the first usable message

	mu struct {
		sync.Mutex
		consecutive int
	}
}

func newIDGuard(limit int) *idGuard {
	g := &idGuard{limit: limit, seen: make(chan struct{})}
	if limit < 0 {
		close(g.seen)
	}
	return g
}

func (g *idGuard) observe(usable bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !usable {
		g.mu.consecutive++
		return
	}
	g.mu.consecutive = 0
	if !isClosed(g.seen) {
		close(g.seen)
	}
}

func (j *job) checkIDs() delivery.InputKind {
	if j.wait(j.stopping.Done(), guardGrace, j.guard.seen) == delivery.Interrupted {
		return delivery.Interrupted
	}
	if err := j.guard.check(j.cause); err != nil {
		j.cause = err
		return delivery.Misconfigured
	}
	return delivery.Elapsed
}

func (g *idGuard) check(cause error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	limit := g.limit
	switch {
	case limit != 0:
	case isClosed(g.seen):
		limit = missingLaterMax
	default:
		limit = missingAtStartMax
	}
	if limit < 0 || g.mu.consecutive < limit {
		return nil
	}
	return ConfigError("%d consecutive messages have no usable event ID or content (%w); correct the ID source, Skip them, or set MaxMissingIDs to -1 to dead-letter them",
		g.mu.consecutive, cause)
}
