package tenant

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// NewReader wraps r so that Load returns all rows after the registry was restored from a backup,
// even if the revision has caught up since. Calls to Load must not overlap, and each must pass the
// revision returned by the previous one.
//
// The check costs one audit log query per new revision or historyInterval. A Syncer runs the same
// check, but after it has published the loaded rows.
func NewReader(r registry.Registry, clock func() time.Time) registry.Registry {
	return &reader{Registry: r, clock: clock}
}

type reader struct {
	registry.Registry
	clock      func() time.Time
	trusted    checkpoint
	verifiedAt time.Time
}

// Load implements registry.Registry.
func (r *reader) Load(ctx context.Context, since registry.Revision) (registry.Changes, error) {
	now := r.clock()
	c, err := load(ctx, r.Registry, since)
	if err != nil {
		return c, err
	}
	if !c.Full && (c.Revision != since || now.Sub(r.verifiedAt) >= historyInterval) {
		from := min(since, r.trusted.revision)
		if found, err := hasCheckpoint(ctx, r.Registry, r.trusted); err != nil || !found {
			from = 0 // the history is unverified, so reload everything
		}
		if from < since {
			c, err = load(ctx, r.Registry, from)
		}
		if err != nil {
			return c, err
		}
		r.verifiedAt = now
	}
	if c.Full {
		r.trusted, r.verifiedAt = checkpoint{}, now
	}
	r.trusted = r.trusted.orLatest(&c)
	return c, nil
}

var errRestoring = errors.New("the registry revision went backwards during loading")

// load calls r.Load and adds the most recent deletions to a full result, which normally omits them.
// A deletion can then serve as the checkpoint that reveals a restore. If a row appears twice, its
// later version comes last.
func load(ctx context.Context, r registry.Registry, since registry.Revision) (registry.Changes, error) {
	c, err := r.Load(ctx, since)
	latest := checkpoint{}.orLatest(&c).revision
	if err != nil || !c.Full || latest == c.Revision {
		return c, err
	}
	later, err := r.Load(ctx, max(latest, 1)) // 0 would mean a full Load, and revision 1 deletes nothing
	if err == nil && later.Full {
		err = errRestoring
	}
	if err != nil {
		return registry.Changes{}, err
	}
	return mergeChanges(&c, &later), nil
}

// mergeChanges appends later changes to the full result c.
func mergeChanges(c, later *registry.Changes) registry.Changes {
	superseded := map[registry.Ref]bool{}
	for i := range later.Tenants {
		superseded[registry.TenantRef(later.Tenants[i].ID)] = true
	}
	for i := range later.Consumers {
		superseded[registry.ConsumerRef(later.Consumers[i].Tenant, later.Consumers[i].Name)] = true
	}
	for i := range later.Keys {
		superseded[registry.Ref{Kind: registry.KindKey, Name: later.Keys[i].ID}] = true
	}
	out := *later
	out.Full = true
	out.Tenants, out.Consumers = slices.Concat(c.Tenants, later.Tenants), slices.Concat(c.Consumers, later.Consumers)
	out.Keys = slices.Concat(c.Keys, later.Keys)
	out.Unreadable = slices.Concat(slices.DeleteFunc(c.Unreadable, func(f registry.Fault) bool { return superseded[f.Ref] }), later.Unreadable)
	return out
}

func rowCount(c *registry.Changes) int {
	return len(c.Tenants) + len(c.Consumers) + len(c.Keys) + len(c.Unreadable)
}

// orLatest returns the newest checkpoint among w and the rows in c.
func (w checkpoint) orLatest(c *registry.Changes) checkpoint {
	for i := range c.Tenants {
		w = w.orLater(&c.Tenants[i].Head)
	}
	for i := range c.Consumers {
		w = w.orLater(&c.Consumers[i].Head)
	}
	for i := range c.Keys {
		w = w.orLater(&c.Keys[i].Head)
	}
	for i := range c.Unreadable {
		w = w.orLater(&c.Unreadable[i].Head)
	}
	return w
}
