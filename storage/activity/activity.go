// Package activity is the contract for storing what servers observe about claims:
// traffic counts and repeated deliveries. A Store is an ordered key-value space
// for each tenant. No claim decision depends on its contents.
//
// Errors are the sentinels of package storage, or ErrInvalid.
package activity

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/storage/claim"
)

// Installation is the tenant ID of rows that belong to no tenant.
const Installation claim.TenantID = 0

// The limits of one call.
const (
	KeyBytesMax   = 1024
	ValueBytesMax = 64 << 10
	// RowsMax bounds the keys of a Get, the rows of a Range and the changes of a Batch.
	RowsMax = 2000
)

// ErrInvalid means that a call breaks a limit. Nothing was applied.
var ErrInvalid = errors.New("invalid activity request")

// Store is safe for concurrent use. Callers own the slices that it returns.
type Store interface {
	// Get returns the value of each key, or nil for an absent key. It sees all or
	// none of each batch.
	Get(ctx context.Context, tenant claim.TenantID, keys []string) ([][]byte, error)
	// Range returns the rows in a key range.
	Range(ctx context.Context, r Range) ([]Row, error)
	// Write applies the batch atomically and durably, provided that the row at b.Guard.Key has the
	// value b.Was. After storage.ErrUnknown, read that row to find out whether the batch was
	// applied.
	Write(ctx context.Context, b Batch) (applied bool, err error)
	// Purge deletes up to RowsMax of a tenant's rows. Repeat it until it returns 0.
	Purge(ctx context.Context, tenant claim.TenantID) (deleted int, err error)
}

// Row is one entry. A key holds any bytes and sorts byte by byte. Neither field is empty.
type Row struct {
	Key   string
	Value []byte
}

// Range selects the keys from From up to, but not including, To.
type Range struct {
	Tenant   claim.TenantID
	From, To string
	Limit    int  // 1 to RowsMax
	Reverse  bool // largest key first
}

// Batch is a compare-and-set on one row, called the guard, together with changes to other rows.
// Batches with the same guard key are serialized. Batches with different guard keys must change
// different rows.
type Batch struct {
	Tenant claim.TenantID
	// Guard is the guard row's key and new value. The value must differ from every value that the
	// row has had.
	Guard Row
	// Was is the value that the guard row must have, or nil if it must be absent.
	Was []byte
	// A key appears at most once in Guard, Puts and Deletes.
	Puts    []Row
	Deletes []string
}

// CheckKeys validates the keys of a Get.
func CheckKeys(keys []string) error {
	if len(keys) > RowsMax {
		return fmt.Errorf("%w: %d keys; the limit is %d", ErrInvalid, len(keys), RowsMax)
	}
	for _, key := range keys {
		if key == "" || len(key) > KeyBytesMax {
			return fmt.Errorf("%w: a key has %d bytes; it must have 1 to %d", ErrInvalid, len(key), KeyBytesMax)
		}
	}
	return nil
}

// Check validates the range.
func (r *Range) Check() error {
	if r.Limit < 1 || r.Limit > RowsMax {
		return fmt.Errorf("%w: limit %d must be between 1 and %d", ErrInvalid, r.Limit, RowsMax)
	}
	return CheckKeys([]string{r.From, r.To})
}

// Check validates the batch.
func (b *Batch) Check() error {
	keys := append(make([]string, 0, 1+len(b.Puts)+len(b.Deletes)), b.Deletes...)
	for _, row := range append([]Row{b.Guard}, b.Puts...) {
		if len(row.Value) == 0 || len(row.Value) > ValueBytesMax {
			return fmt.Errorf("%w: a value has %d bytes; it must have 1 to %d", ErrInvalid, len(row.Value), ValueBytesMax)
		}
		keys = append(keys, row.Key)
	}
	seen := make(map[string]bool, len(keys))
	for _, key := range keys {
		if seen[key] {
			return fmt.Errorf("%w: a key appears twice in one batch", ErrInvalid)
		}
		seen[key] = true
	}
	return CheckKeys(keys)
}
