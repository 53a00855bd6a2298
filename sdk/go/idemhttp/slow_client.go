package idemhttp

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	slowClientTimeoutDefault = 150 * time.Second
	// The time limit for one chunk is a tenth of the timeout or stallMin, whichever is longer.
	stallDivisor = 10
	stallMin     = 15 * time.Second
	chunkBytes   = 32 << 10
)

// sender writes to the client while the handler runs. It drops a client that holds the
// handler up for too long, so that the response can still be finished and stored.
// The capture's lock guards it.
type sender struct {
	w        http.ResponseWriter
	stallMax time.Duration // the limit for one write
	budget   time.Duration // the time left for all writes
	deadline time.Time     // the handler's deadline, if it has one
	chunk    []byte        // a copy, because an abandoned write must not read the handler's buffer
	dropped  bool
	onDrop   chan struct{} // closed when dropped is set
	writing  sync.WaitGroup
}

func newSender(ctx context.Context, w http.ResponseWriter, timeout time.Duration) *sender {
	deadline, _ := ctx.Deadline()
	return &sender{w: w, budget: timeout, stallMax: max(stallMin, timeout/stallDivisor), deadline: deadline, onDrop: make(chan struct{})}
}

// write sends p in chunks. It ignores errors, so that the handler can finish the response for the
// client's retry.
func (s *sender) write(p []byte) {
	for part := range slices.Chunk(p, chunkBytes) {
		if s.dropped {
			return
		}
		s.chunk = append(s.chunk[:0], part...)
		s.do(func() { _, _ = s.w.Write(s.chunk) })
	}
}

// do reports whether send returned in time. It uses a goroutine because other middleware
// often wraps the writer in one that has no deadlines.
func (s *sender) do(send func()) bool {
	if s.dropped {
		return false
	}
	if left := time.Until(s.deadline); left > 0 { // leave the handler time to finish
		s.budget, s.deadline = min(s.budget, left/2), time.Time{}
	}
	start, done := time.Now(), make(chan any, 1)
	s.writing.Go(func() {
		defer func() { done <- recover() }()
		send()
	})
	select {
	case panicked := <-done:
		if panicked != nil {
			panic(panicked)
		}
		s.budget -= time.Since(start)
	case <-time.After(min(s.stallMax, s.budget)):
		s.dropped = true
		close(s.onDrop)
		failWrites(s.w)
		if _, shared := s.w.(ginWriter); shared { // the handler can use Gin's writer directly, which would race with the write
			s.writing.Wait()
		}
	}
	return !s.dropped
}

// close waits for an abandoned write, which must not outlive the request.
func (s *sender) close() {
	if s.dropped {
		failWrites(s.w) // the handler may have moved the deadline
		s.writing.Wait()
	}
}

func failWrites(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Unix(1, 0)) // not every writer has a connection
}
