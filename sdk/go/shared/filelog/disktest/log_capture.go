package disktest

import (
	"bytes"
	"sync"
)

// Lines collects log output. The zero value is ready to use, and it is safe for
// concurrent use.
type Lines struct {
	mu sync.Mutex
	b  bytes.Buffer
}

// Write appends p to the output.
func (l *Lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// String returns the collected output.
func (l *Lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
