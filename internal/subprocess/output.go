package subprocess

import "sync"

const (
	// keptBytes is how much of the beginning of a stream is kept, and the least kept of its end.
	keptBytes = 256 << 10
	// tailBytes is how much output an error message quotes.
	tailBytes = 8 << 10
	gapMarker = "\n[output omitted]\n"
)

// Stdout returns the standard output so far. Of a long stream, the middle is omitted.
func (p *Process) Stdout() string { return p.stdout.String() }

// Stderr returns the standard error so far.
func (p *Process) Stderr() string { return p.stderr.String() }

// Output returns the lines of both streams in the order in which they were read. Unfinished lines
// come last.
func (p *Process) Output() string { return p.combined.String() }

// Tail returns the end of Output, for error messages.
func (p *Process) Tail() string {
	text := p.Output()
	return text[max(0, len(text)-tailBytes):]
}

// buffer keeps the beginning and the end of a stream.
type buffer struct {
	mu         sync.Mutex
	head, tail []byte
	gap        string
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := min(len(p), keptBytes-len(b.head))
	b.head, b.tail = append(b.head, p[:n]...), append(b.tail, p[n:]...)
	if len(b.tail) > 2*keptBytes {
		b.tail, b.gap = append(b.tail[:0], b.tail[len(b.tail)-keptBytes:]...), gapMarker
	}
	return len(p), nil
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(b.head) + b.gap + string(b.tail)
}
