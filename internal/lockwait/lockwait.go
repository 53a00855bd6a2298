// Package lockwait lets the arbiter keep one tenant's locked rows from delaying other tenants. Its
// signals travel in the context and in errors, so they pass through store decorators. A driver may
// ignore them.
package lockwait

import (
	"context"
	"fmt"

	"github.com/warifu/warifu/storage"
)

// ErrLocked fails an item because another transaction holds a lock on its key.
var ErrLocked = fmt.Errorf("another transaction holds a lock on the key: %w", storage.ErrBusy)

type briefKey struct{}

// Brief returns a context for a store call that should give up on a lock early. The store may then
// fail other items of a locked key's tenant with ErrLocked too, so the caller must retry those items
// without Brief.
func Brief(ctx context.Context) context.Context { return context.WithValue(ctx, briefKey{}, true) }

// IsBrief reports whether ctx derives from Brief.
func IsBrief(ctx context.Context) bool { return ctx.Value(briefKey{}) != nil }
