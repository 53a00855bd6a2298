package storecopy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// State is a store's role and progress in its latest copy operation. A copy transfers all data from
// a source store to a target store. The values are persisted.
type State string

// The states. Sending and Sent apply to a source, and Receiving and Received to a target. A
// store is locked while it is Sending, Sent or Receiving.
const (
	Unmarked  State = ""
	Sending   State = "sending"
	Sent      State = "sent"
	Reopened  State = "reopened"
	Receiving State = "receiving"
	Received  State = "received"
)

// Mark is the record that a store keeps of its latest copy.
type Mark struct {
	State State     `json:"state"`
	ID    string    `json:"id"`   // identifies the copy; the same in source and target
	Peer  string    `json:"peer"` // the other store's location, without passwords
	Began time.Time `json:"began"`

	// The fields below are set only in the target. Each process that starts or resumes the copy
	// stores a new random value in Run, which makes any earlier process's next write fail.
	Run     string `json:"run,omitempty"`
	Cursor  []byte `json:"cursor,omitempty"`
	Records int64  `json:"records,omitempty"`
}

// Reasons why a copy cannot proceed. Each is returned with the exit code exit.Precondition.
var (
	ErrSourceLocked   = errors.New("the source belongs to another copy")
	ErrUnfinished     = errors.New("the store is the unfinished target of a copy")
	ErrSourceEmpty    = errors.New("the source is empty")
	ErrTargetNotEmpty = errors.New("the target is not empty")
	ErrServersRunning = errors.New("a server may still be running")
	ErrClockAhead     = errors.New("the target's clock is ahead of the source's")
)

func preconditionError(reason error, format string, args ...any) error {
	return exit.With(exit.Precondition, fmt.Errorf("%w: %s", reason, fmt.Sprintf(format, args...)))
}

// step is the phase at which the command picks up a copy that may have been interrupted.
type step int

const (
	start step = iota
	resume
	finish // the target was verified
)

// nextStep decides from both marks what is left to do.
func nextStep(source, target Mark) (step, error) {
	paired := source.ID == target.ID
	switch {
	case source.State == Receiving:
		return 0, preconditionError(ErrUnfinished, "finish its copy from %s first", source.Peer)
	case source.State == Sending && paired && target.State == Receiving:
		return resume, nil
	case source.State == Sent && paired && (target.State == Receiving || target.State == Received):
		return finish, nil
	case source.State == Sending:
		return 0, preconditionError(ErrSourceLocked, "resume its copy to %s, or abandon that copy with 'warifu store reopen'", source.Peer)
	case source.State == Sent:
		return 0, preconditionError(ErrSourceLocked, "it was copied to %s and may be out of date; copy from that store instead", source.Peer)
	}
	return start, nil
}

// Status reads the store's mark, and whether the store is locked so that no server can use it.
func (s *Store) Status(ctx context.Context) (m Mark, locked bool, err error) {
	if s.mark, locked, err = s.Mark(ctx); err == nil && len(s.mark) > 0 {
		err = json.Unmarshal(s.mark, &m)
	}
	return m, locked, s.wrap("read the copy state of", err)
}

// setMark replaces the mark that Status read.
func (s *Store) setMark(ctx context.Context, m Mark) error {
	locked := m.State == Sending || m.State == Sent || m.State == Receiving
	return s.swapMark(m, func(was, next []byte) error { return s.SetMark(ctx, was, next, locked) })
}

func (s *Store) swapMark(m Mark, write func(was, next []byte) error) error {
	next, err := json.Marshal(m)
	if err == nil {
		err = write(s.mark, next)
	}
	if err == nil {
		s.mark = next
	}
	return s.wrap("write to", err)
}

// Reopen unlocks a store if the confirm callback, which receives the store's mark, returns nil. The
// copy cannot be resumed afterwards. A target that holds part of a copy is never unlocked.
func (s *Store) Reopen(ctx context.Context, confirm func(Mark) error) error {
	m, locked, err := s.Status(ctx)
	if err != nil || !locked {
		return err
	}
	if m.State == Receiving && len(m.Cursor) > 0 {
		return preconditionError(ErrUnfinished, "it would forget events; resume the copy from %s, or delete this store", m.Peer)
	}
	if err := confirm(m); err != nil {
		return err
	}
	return s.setMark(ctx, Mark{State: Reopened, ID: m.ID, Peer: m.Peer, Began: m.Began})
}
