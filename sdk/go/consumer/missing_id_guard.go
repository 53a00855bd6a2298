package consumer

import (
	"sync"
	"time"
)

const (
	// guardGrace is how long the loop waits to see a usable ID before it dead-letters the first
	// messages without one.
	guardGrace = 5 * time.Second
	// The defaults of Config.MaxMissingIDs.
	missingAtStartMax = 3
	missingLaterMax   = 100
)

// idGuard keeps a wrong ID source from dead-lettering a whole queue.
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
