package once

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/output"
)

const (
	// pipeBytesMax is Linux's default limit for a pipe's capacity.
	pipeBytesMax = 1 << 20
	// lastReadWait bounds one final read after a pipe's deadline has passed. That read collects
	// output that is still in the pipe because the destination was slow.
	lastReadWait = 250 * time.Millisecond
)

// outputPipes forwards the output of the command that `warifu once` runs. It replaces the pipes of
// os/exec, which discards unread output after Cmd.WaitDelay and so would truncate the output if the
// destination is slow.
type outputPipes struct {
	timeout          time.Duration // for new output, after expire
	log              io.Writer
	readers, writers []*os.File
	copying          sync.WaitGroup
	expiring         sync.Once
}

// open creates a pipe, returns its write end, and copies from the pipe to w in the background.
func (p *outputPipes) open(w io.Writer) (*os.File, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	p.readers, p.writers = append(p.readers, reader), append(p.writers, writer)
	p.copying.Go(func() {
		defer func() { _ = reader.Close() }()
		if _, err := io.Copy(w, reader); errors.Is(err, os.ErrDeadlineExceeded) {
			_ = reader.SetReadDeadline(time.Now().Add(lastReadWait))
			rest, err := io.ReadAll(io.LimitReader(reader, pipeBytesMax))
			_, _ = w.Write(rest)
			if stillOpen := err != nil || len(rest) == pipeBytesMax; stillOpen {
				if err := discardInBackground(reader); err != nil {
					output.Row(p.log, fmt.Sprintf("warifu once: a background process will fail at its next write; redirect its output or install cat: %v", err))
				}
			}
		}
	})
	return writer, nil
}

// discardInBackground hands a pipe to a process that reads it until its last writer exits. Without a
// reader, SIGPIPE would kill the command's background processes at their next write.
func discardInBackground(reader *os.File) error {
	descriptors, err := os.ReadDir("/dev/fd")
	if err != nil {
		return err
	}
	highest := 0
	for _, entry := range descriptors {
		fd, _ := strconv.Atoi(entry.Name())
		highest = max(highest, fd)
	}
	cat := exec.CommandContext(context.Background(), "cat")
	cat.Stdin, cat.Dir = reader, "/"
	cat.ExtraFiles = make([]*os.File, highest)           // nil entries close inherited descriptors, such as the caller's flock
	cat.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // the terminal's signals must not end it first
	if err := cat.Start(); err != nil {
		return err
	}
	return cat.Process.Release()
}

// expire sets a deadline for new output. Without one, a background process
// started by the command could keep a pipe open forever. Only the first call has an effect.
func (p *outputPipes) expire() {
	p.expiring.Do(func() {
		for _, r := range p.readers {
			_ = r.SetReadDeadline(time.Now().Add(p.timeout))
		}
	})
}

// close waits for the rest of the output. Repeated calls do nothing.
func (p *outputPipes) close() {
	p.expire()
	for _, w := range p.writers {
		_ = w.Close()
	}
	p.copying.Wait()
}

// captureBytesMax limits how much of stdout and of stderr is stored for replay, so that both fit a
// 256 KiB result in base64.
const captureBytesMax = 90 << 10

// capture passes a stream through and keeps its first captureBytesMax bytes.
type capture struct {
	to      io.Writer
	kept    []byte
	dropped int64 // bytes beyond the limit
	err     error // the first failed write, unless the reader just stopped reading
}

// Write never fails, because a closed destination must not change the stored result.
func (c *capture) Write(p []byte) (int, error) {
	if _, err := c.to.Write(p); c.err == nil && !errors.Is(err, syscall.EPIPE) {
		c.err = err
	}
	n := min(len(p), captureBytesMax-len(c.kept))
	c.kept = append(c.kept, p[:n]...)
	c.dropped += int64(len(p) - n)
	return len(p), nil
}
