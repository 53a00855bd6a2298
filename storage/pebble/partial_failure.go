package pebble

import (
	"errors"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// failedAfterReads builds the result of a call that failed partway. If the call had already found a
// record or rejected an item, it returns per-item errors. Keys that exist are marked with
// storage.KeySeen, so that their claims do not fail open. reqs is nil for Get.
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
