package tenant

import (
	"context"

	"github.com/warifu/warifu/storage/registry"
)

// NewReader wraps r so that Load detects a restore and then returns all rows. Calls to Load must
// not overlap, and each must pass 0 or the revision returned by the previous one. Detection costs
// one audit log query whenever the registry has changed.
func NewReader(r registry.Registry) registry.Registry {
	return &reader{Registry: r}
}

type reader struct {
	registry.Registry
	position position
}

// Load implements registry.Registry.
func (r *reader) Load(ctx context.Context, since registry.Revision) (registry.Changes, error) {
	c, next, err := r.position.load(ctx, r.Registry, min(since, r.position.newest.revision))
	if err == nil && !c.Full {
		if intact, _ := next.continues(ctx, r.Registry, r.position); !intact { // a failed check cannot rule out a restore
			c, next, err = r.position.load(ctx, r.Registry, 0)
		}
	}
	if err == nil {
		r.position = next
	}
	return c, err
}
