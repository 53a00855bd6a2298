package pebble

import (
	"errors"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// failedAfterReads builds the result of a batch of claims or reads that failed partway. reqs is nil
// for reads.
//
// If the batch had already found a record or rejected an item, the result has an error for each
// item instead of one for the whole call. If an item's record was found, its error is wrapped in
// storage.KeySeen, so that the claim does not fail open and run a known event again.
func failedAfterReads(found []storage.Found, reqs []claim.Request, err error) ([]storage.Found, error) {
	perItem := false
	for i := range found {
		switch f := &found[i]; {
		case f.Err != nil:
			perItem = true
		case f.Record.State == claim.Absent, reqs != nil && f.Record.AttemptID == reqs[i].Attempt && f.Record.Version == 1:
			*f = storage.Found{Err: err} // no record, or only the one that this attempt inserted
		default:
			*f, perItem = storage.Found{Err: storage.KeySeen(err)}, true
		}
	}
	switch {
	case !perItem, errors.Is(err, storage.ErrClosed):
		return nil, err
	case errors.Is(err, storage.ErrDamaged): // corruption always fails the whole call
		return nil, storage.KeySeen(err)
	}
	return found, nil
}
