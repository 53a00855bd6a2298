// Package apply has what is stored of one consumer follow a policy that was changed:
// in its redelivery window and its retention. What that makes of a record is
// claim.Retain; this package goes through the records, one bounded step at a time.
//
// A step may be made twice, and two may run at once: what follows already is left
// alone, and every write is guarded by the version that was read.
package apply

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Store is where the records are. storage.Store has it.
type Store interface {
	List(ctx context.Context, l storage.List) (storage.Page, error)
	Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error)
}

// Target is whose records follow what.
type Target struct {
	Tenant   claim.TenantID
	Consumer string
	// Window and Retention are the policy in force; Retention is at least Window.
	Window, Retention time.Duration
}

const (
	// stepRecords is how many records a step looks at.
	stepRecords = min(storage.ListLimitMax, claim.BatchItemsMax)
	// triesMax bounds how often a record is written that changes meanwhile.
	triesMax = 5
)

// ErrMoving says that a record kept changing while it was to be written. The step
// may be made again.
var ErrMoving = errors.New("a record keeps changing during the update; try again")

// Step is what one step found or did.
type Step struct {
	Effect Effect
	// Changed are the records that were written; none in a preview.
	Changed int64
	// Cursor is where the next step begins; nil: there is nothing more.
	Cursor []byte
}

// Preview counts what one step would change.
func (t *Target) Preview(ctx context.Context, s Store, cursor []byte) (Step, error) {
	page, err := t.page(ctx, s, cursor)
	if err != nil {
		return Step{}, err
	}
	out := Step{Cursor: page.Cursor}
	for i := range page.Records {
		out.Effect.count(t, &page.Records[i], page.Now)
	}
	return out, nil
}

// Apply makes one step. It fails with what the store or inForce answers, or with
// ErrMoving: then a part of it may be done.
//
// inForce fails where the target is not the policy in force any more. It is asked
// after records were read and before they are written, each time: whoever raises
// retention counts on it that what is claimed from then on is kept for as long, and a
// record that is claimed after the answer is not among those that were read before.
func (t *Target) Apply(ctx context.Context, s Store, cursor []byte, checkCurrent func(context.Context) error) (Step, error) {
	page, err := t.page(ctx, s, cursor)
	if err != nil {
		return Step{}, err
	}
	out := Step{Cursor: page.Cursor}
	var swaps []claim.Swap
	for i := range page.Records {
		rec := &page.Records[i]
		out.Effect.count(t, rec, page.Now)
		if _, changes := t.updated(rec, page.Now); changes {
			swaps = append(swaps, claim.NewRetain(rec, t.Window, t.Retention))
		}
	}
	if err := checkCurrent(ctx); err != nil || len(swaps) == 0 {
		return out, err
	}
	for try := 1; ; try++ {
		if swaps, err = t.write(ctx, s, swaps, &out); err != nil || len(swaps) == 0 {
			return out, err
		}
		if try == triesMax {
			return out, ErrMoving
		}
		if err := checkCurrent(ctx); err != nil {
			return out, err
		}
	}
}

// write sends swaps, and returns those of records that have changed since they were
// read and do not follow yet.
func (t *Target) write(ctx context.Context, s Store, swaps []claim.Swap, out *Step) (retry []claim.Swap, err error) {
	found, err := s.Replace(ctx, swaps)
	if err != nil {
		return nil, fmt.Errorf("apply retention: %w", err)
	}
	for i := range found {
		f := &found[i]
		switch _, changes := t.updated(&f.Record, f.Now); {
		case f.Err != nil:
			return nil, fmt.Errorf("apply retention: %w", f.Err)
		case f.Applied:
			out.Changed++
		case changes:
			retry = append(retry, claim.NewRetain(&f.Record, t.Window, t.Retention))
		}
	}
	return retry, nil
}

func (t *Target) page(ctx context.Context, s Store, cursor []byte) (storage.Page, error) {
	page, err := s.List(ctx, storage.List{Tenant: t.Tenant, Consumer: t.Consumer, Cursor: cursor, Limit: stepRecords})
	if err != nil {
		return page, fmt.Errorf("list records: %w", err)
	}
	return page, nil
}

// updated is what a record becomes; false where it stays as it is.
func (t *Target) updated(rec *claim.Record, now claim.Time) (claim.Record, bool) {
	s := claim.NewRetain(rec, t.Window, t.Retention)
	return s.Apply(rec, now, 0)
}
