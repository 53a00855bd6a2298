package subprocess

import (
	"bytes"
	"io"
	"sync"
)

// lineBytesMax bounds an unfinished line. A longer one is merged in parts.
const lineBytesMax = 64 << 10

// lineMerger interleaves two streams line by line. A pipe may deliver a line in parts, and a
// pattern would not match it if the other stream's text came between them.
type lineMerger struct {
	mu         sync.Mutex
	lines      buffer
	unfinished [2][]byte
}

// stream returns the writer of stream 0 or 1.
func (m *lineMerger) stream(index int) io.Writer { return streamWriter{m, index} }

type streamWriter struct {
	merger *lineMerger
	index  int
}

func (w streamWriter) Write(p []byte) (int, error) {
	m := w.merger
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unfinished[w.index] = append(m.unfinished[w.index], p...)
	text := m.unfinished[w.index]
	end := bytes.LastIndexByte(text, '\n') + 1
	if len(text)-end > lineBytesMax {
		end = len(text)
	}
	_, err := m.lines.Write(text[:end])
	m.unfinished[w.index] = text[end:]
	return len(p), err
}

func (m *lineMerger) String() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	first, second := string(m.unfinished[0]), string(m.unfinished[1])
	if first != "" && second != "" {
		first += "\n"
	}
	return m.lines.String() + first + second
}
