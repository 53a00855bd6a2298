package inbox

import (
	"context"
	"errors"
	"slices"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/bulk"
	"github.com/warifu/warifu/sdk/go/internal/marks"
)

// setback is a report that keeps the handler's writes from being committed.
type setback struct {
	entry     *entry
	err       error // nil for a rejection
	rejection warifu.Completion
}

// runHandler sets the completion of each inserted entry. It returns an error unless the transaction can go on.
func (a *applyCall) runHandler(ctx context.Context, handler entriesHandler) error {
	entries := slices.DeleteFunc(slices.Clone(a.inserted), (*entry).rejected)
	if err := a.forbidCommit(ctx); err != nil || len(entries) == 0 {
		return err
	}
	if a.undo == undoToSavepoint {
		effect := savepoint{a.tx, savepointEffect}
		if err := effect.set(ctx); err != nil {
			return err
		}
		a.effect = effect
	}
	a.ran = true
	for _, e := range entries {
		e.ran = true
	}
	reports := make([]bulk.Report[warifu.Completion], len(entries))
	setbacks, err := a.readReports(ctx, entries, reports, callHandler(ctx, handler, entries, reports))
	switch {
	case IsRetryable(err), len(setbacks) == 0 && err != nil:
		return err
	case len(setbacks) == 0:
	case a.undo == undoToGuard && setbacks[0].err == nil, a.undo == undoToSavepoint && setbacks[0].err == nil:
		if err := a.undoRejected(ctx); err != nil {
			return err
		}
		entries[0].done = setbacks[0].rejection
	default:
		return a.rollBack(ctx, setbacks)
	}
	if err := a.effect.release(ctx); err != nil {
		return err
	}
	a.effect = savepoint{}
	return nil
}

// callHandler cancels the handler's context when the handler returns. That closes any *sql.Rows
// left open, which would otherwise block the commit or rollback.
func callHandler(ctx context.Context, handler entriesHandler, entries []*entry, reports []bulk.Report[warifu.Completion]) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return handler(ctx, entries, reports)
}

// readReports stores the completions that can be committed, and returns the other reports. It also returns an error that
// concerns all the entries: the handler's own, or one after which the transaction can be retried.
func (a *applyCall) readReports(ctx context.Context, entries []*entry, reports []bulk.Report[warifu.Completion], returned error) ([]setback, error) {
	var setbacks []setback
	for i, e := range entries {
		done, reported, err := reports[i].Get()
		switch {
		case err != nil:
		case returned != nil && len(entries) == 1:
			err = returned
		case returned != nil && done.Outcome != warifu.Rejected:
			continue
		case !reported:
			err = warifu.ErrUnreported
		}
		if rejected, ok := findRejection(err); ok {
			done, err = rejected, nil
		}
		if err != nil {
			if err = a.handlerError(ctx, err); IsRetryable(err) {
				return nil, err
			}
		} else {
			err = checkCompletion(&done)
		}
		if err != nil || done.Outcome == warifu.Rejected && a.undo != undoNothing {
			setbacks = append(setbacks, setback{e, err, done})
		} else {
			e.done = done
		}
	}
	if returned == nil || len(entries) == 1 {
		return setbacks, nil
	}
	if _, ok := findRejection(returned); ok { // it must not reject an enclosing event
		returned = errors.New("the handler rejected a batch of several events")
	}
	return setbacks, a.handlerError(ctx, returned)
}

func (a *applyCall) handlerError(ctx context.Context, err error) error {
	return &handlerError{marks.Scope(err), a.isRetryableHandlerError(ctx, err)}
}

// errUntrusted makes RunBatch split its batch.
var errUntrusted = errors.New("an SQL error has aborted the transaction, and the handler has failed several events")

// rollBack names the culprits, and returns the error that ends the transaction. Only the first setback of an
// order key counts, because the later events may have seen its writes.
func (a *applyCall) rollBack(ctx context.Context, setbacks []setback) error {
	if first := setbacks[0]; len(a.entries) == 1 && first.err != nil {
		return a.blame(a.entries, first.err)
	}
	switch aborted, err := a.checkTxOpen(ctx); {
	case err != nil:
		return err
	case aborted && len(setbacks) > 1:
		return errUntrusted
	}
	keys := map[string]bool{}
	for _, s := range setbacks {
		if key := s.entry.event.OrderKey; key == "" || !keys[key] {
			keys[key], a.culprits = true, append(a.culprits, s.entry)
			if s.err != nil {
				s.entry.fail(s.err)
			} else {
				s.entry.rejection = &s.rejection
			}
		}
	}
	return errRollBack
}
