// Package transfer defines the interface through which 'warifu store copy' reads one store's
// contents and writes them to another. It works directly on the storage drivers, below the claim
// rules and encryption, so encrypted results are copied as ciphertext.
//
// The command records its progress in each store as an opaque document, called the mark.
//
// Leases of background jobs are not transferred. Their holders have stopped, and their saved scan
// positions mean nothing to another driver.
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
	// MarkNote is the name of the note (an expiring registry entry) that holds the mark.
	MarkNote = "store/copy"
	// NoteTTL makes a note effectively permanent.
	NoteTTL = 200 * 365 * 24 * time.Hour
	// BatchItems is the number of items at which a batch is full.
	BatchItems = 2000
	// BatchBytes is the size at which a batch is full.
	BatchBytes = 4 << 20
)

// Store is the source or target of a copy. No server may be using it, and none can start while
// SetMark has locked it. Writes are durable on return.
type Store interface {
	// Export passes all data after the cursor to the callback, which may retain the batches. A nil
	// cursor starts at the beginning.
	Export(ctx context.Context, cursor []byte, visit func(*Batch) error) error
	// Import atomically adds the batch's items, which must be new, and replaces oldMark with
	// newMark.
	Import(ctx context.Context, b *Batch, oldMark, newMark []byte) error

	// Mark returns the mark, which is empty if none was ever set.
	Mark(ctx context.Context) (mark []byte, locked bool, err error)
	// SetMark replaces oldMark with newMark, and locks or unlocks the store. It never unlocks
	// before newMark is stored. A crash during the call may leave the store locked, with either
	// mark.
	SetMark(ctx context.Context, oldMark, newMark []byte, locked bool) error

	// Clock returns how far the store's time and fencing tokens have advanced.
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

// AuditEntry is an audit log entry. Doc stays encoded, so that fields unknown to this version are
// copied too.
type AuditEntry struct {
	Change   registry.ID
	N        int
	Tenant   claim.TenantID
	Revision registry.Revision
	At       claim.Time
	Doc      []byte
}

// ActivityRow is a row of the activity store, which holds traffic statistics and delivery history.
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
