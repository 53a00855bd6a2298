package filelog

import (
	"errors"
	"fmt"
	"syscall"
)

// isDiskFull reports whether freeing disk space would resolve err.
func isDiskFull(err error) bool {
	return !errors.Is(err, errPartialSegment) && (errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT))
}

// fullOrBroken returns ErrFull for a full disk, and marks the log as broken for any other error.
// l.files is held.
func (l *Log) fullOrBroken(err error) error {
	if !isDiskFull(err) {
		return l.markBroken(err)
	}
	l.logFullOnce("disk")
	return fmt.Errorf("%w: %w", ErrFull, err)
}

// markBroken disables all further writes. Durable records remain readable.
func (l *Log) markBroken(cause error) error {
	err := fmt.Errorf("%w: %w", ErrBroken, cause)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.broken == nil {
		l.mu.broken = err
		l.cfg.Logger.Error("log failed and cannot be written until the process restarts",
			"log", l.cfg.Name, "meanwhile", l.cfg.Meanwhile, "error", cause)
	}
	return err
}

// logFullOnce logs a warning when the log becomes full.
func (l *Log) logFullOnce(cause string) {
	if l.files.full {
		return
	}
	l.files.full = true
	l.cfg.Logger.Warn("log is full", "log", l.cfg.Name, "meanwhile", l.cfg.Meanwhile, "cause", cause, "bytes_max", l.cfg.BytesMax)
}

// finishAppend sends an append its result, and counts failures.
func (l *Log) finishAppend(w *pendingAppend, err error) {
	l.mu.Lock()
	switch {
	case errors.Is(err, ErrFull):
		l.mu.counts.full++
	case err != nil:
		l.mu.counts.failed++
	}
	l.mu.Unlock()
	w.done <- err
}
