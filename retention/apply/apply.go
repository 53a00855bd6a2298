// Package apply applies a changed redelivery window and retention to a consumer's existing records,
// one page per step. claim.Retain defines the change to each record.
//
// Steps may be repeated or run concurrently. They skip records that are up to date, and every write
// is a compare-and-set.
//
// A record's expiry moves by the change in retention, so sliding extensions are preserved. Applying the
// same policy again changes nothing. A forgotten record is kept at least as long as before.
//
// Package server/admin runs the steps as a job. A crash of its server loses up to 5 s of the job's counts.
// After a pause or a cancellation, the job changes at most one more page and saves its counts. That changes
// its version, so read the status again before you send an expected version.
package apply

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Store is the part of storage.Store that this package uses.
type Store interface {
	List(ctx context.Context, l storage.List) (storage.Page, error)
	Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error)
}

// Target is a consumer and the policy to apply to its records.
type Target struct {
	Tenant   claim.TenantID
	Consumer string
	// Retention must be at least Window.
	Window, Retention time.Duration
	// ExtendOnly skips the records whose retention is already as long.
	ExtendOnly bool
}

const (
	// stepRecords is the page size.
	stepRecords = min(storage.ListLimitMax, claim.BatchItemsMax)
	// triesMax limits attempts to write a record that is changing concurrently.
	triesMax = 5
)

// ErrMoving means that concurrent writes kept changing a record. Retry the step.
var ErrMoving = errors.New("a record keeps changing during the update; try again")

// Step is the result of processing one page.
type Step struct {
	Effect Effect
	// Changed counts the records written. It is 0 in a preview.
	Changed int64
	// Cursor is where the next step starts, or nil after the last page.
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

// Apply updates one page of records. After an error, the page may be partly updated.
//
// checkCurrent must fail if t is no longer the consumer's policy. Apply calls it between every read
// and the following write, so an outdated t never shortens the retention of a record that was
// claimed under a newer policy.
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

// write sends the compare-and-set writes to the store. It returns new ones for the records that
// changed concurrently and still need the update.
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

// updated returns rec with the policy applied, and whether that changes it.
func (t *Target) updated(rec *claim.Record, now claim.Time) (claim.Record, bool) {
	if t.ExtendOnly && rec.Policy.Retention >= t.Retention {
		return *rec, false
	}
	s := claim.NewRetain(rec, t.Window, t.Retention)
	return s.Apply(rec, now, 0)
}
