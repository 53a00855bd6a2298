package pebble

import (
	"errors"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// failedAfterReads is the result of a call that failed partway. If it had read
// a record or rejected an item by then, each item fails separately and keeps
// that knowledge, so that its claim does not fail open. reqs is nil for a read.
func failedAfterReads(found []storage.Found, reqs []claim.Request, err error) ([]storage.Found, error) {
	known := false
	for i := range found {
		switch f := &found[i]; {
		case f.Err != nil:
			known = true
		case f.Record.State == claim.Absent, reqs != nil && f.Record.AttemptID == reqs[i].Attempt && f.Record.Version == 1:
			*f = storage.Found{Err: err} // at most the attempt's own insert
		default:
			*f, known = storage.Found{Err: storage.KeySeen(err)}, true
		}
	}
	switch {
	case !known, errors.Is(err, storage.ErrClosed):
		return nil, err
	case errors.Is(err, storage.ErrDamaged): // corruption always fails the whole call
		return nil, storage.KeySeen(err)
	}
	return found, nil
}
