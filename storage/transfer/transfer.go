// Package transfer is the contract through which 'warifu store copy' reads one
// driver's contents and writes them to another. It bypasses the claim rules and
// the decorators, so encrypted results travel as ciphertext.
//
// Leases of background work are not transferred. Their holders have stopped, and
// their cursors mean nothing to another driver.
package transfer

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// ErrMarkChanged means that another process changed the mark. Nothing was written.
var ErrMarkChanged = errors.New("another 'warifu store' command has changed this store")

const (
	// MarkNote is the registry note that holds the mark, which records a copy's progress.
	MarkNote = "store/copy"
	// NoteTTL makes a note effectively permanent.
	NoteTTL = 200 * 365 * 24 * time.Hour
	// BatchItems is the number of items at which a batch is full.
	BatchItems = 2000
	// BatchBytes is the size at which a batch is full.
	BatchBytes = 4 << 20
)

// Store is the source or target of a copy. No server may be using it, and none can start while it
// is locked. Its mark is an opaque document that records the copy's progress. Writes are durable on
// return.
type Store interface {
	// Export passes all data after the cursor to the callback, which may retain the batches. A nil
	// cursor starts at the beginning.
	Export(ctx context.Context, cursor []byte, each func(*Batch) error) error
	// Import atomically adds the items, which must be new, and changes the mark from was to next.
	Import(ctx context.Context, b *Batch, was, next []byte) error

	// Mark returns the mark, which is empty if none was ever set.
	Mark(ctx context.Context) (mark []byte, locked bool, err error)
	// SetMark changes the mark from was to next, and locks or unlocks the store. A crash may leave
	// the store locked with either mark, but never unlocked early.
	SetMark(ctx context.Context, was, next []byte, locked bool) error

	// Clock returns the store's time and fence position.
	Clock(ctx context.Context) (Clock, error)
	// Advance ensures that servers started later issue fences above c.Fence. A driver that controls
	// its clock also raises store time to at least c.Now.
	Advance(ctx context.Context, c Clock) error

	Registry() registry.Registry
	Close() error
}

// Clock holds the high-water marks of a store's time and fencing tokens.
type Clock struct {
	Now claim.Time
	// Fence is at least the fence of every record that the store has deleted.
	Fence claim.Fence
}

// Batch is a bounded part of a store's contents.
type Batch struct {
	Records  []claim.Record    // with their bodies
	Revision *registry.Applied // the registry's latest change
	Rows     []registry.Stored // tombstones included
	Audit    []AuditEntry
	KeyUses  []KeyUse
	Notes    []registry.Note
	Activity []ActivityRow

	// Cursor continues the export after this batch.
	Cursor []byte
	// Fraction estimates how much of the export is done, from 0 to 1.
	Fraction float64
}

// Len returns the number of items.
func (b *Batch) Len() int {
	n := len(b.Records) + len(b.Rows) + len(b.Audit) + len(b.KeyUses) + len(b.Notes) + len(b.Activity)
	if b.Revision != nil {
		n++
	}
	return n
}

// AuditEntry is an entry as stored, so that unknown fields survive.
type AuditEntry struct {
	Change   registry.ID
	N        int
	Tenant   claim.TenantID
	Revision registry.Revision
	At       claim.Time
	Doc      []byte
}

// ActivityRow is a row of package activity.
type ActivityRow struct {
	Tenant claim.TenantID
	Key    string
	Value  []byte
}

// KeyUse says when an API key was last used.
type KeyUse struct {
	Key string
	At  claim.Time
}
