package tenant

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// NewReader returns a registry for one who follows it by Load, one call at a time
// and each from the revision of the one before. Where the registry was restored
// from a backup in between, whatever was changed since, its Load returns
// everything. What that costs is one look into the audit log for a Load that
// finds a new revision, or that comes historyInterval after the last look.
//
// A Syncer does the same in another order: what a Load brings it puts in force
// before it looks.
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
			from = 0 // what cannot be proved is not relied on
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

// load is a Load that, where it is everything, has what was deleted last as well:
// that a row is not there is knowledge, too, and the change that took it away the
// witness of it. Whatever such a Load has twice, it has the later one behind.
func load(ctx context.Context, r registry.Registry, since registry.Revision) (registry.Changes, error) {
	c, err := r.Load(ctx, since)
	latest := checkpoint{}.orLatest(&c).revision
	if err != nil || !c.Full || latest == c.Revision {
		return c, err
	}
	later, err := r.Load(ctx, max(latest, 1)) // the first change deletes nothing
	if err == nil && later.Full {
		err = errRestoring
	}
	if err != nil {
		return registry.Changes{}, err
	}
	return mergeChanges(&c, &later), nil
}

// mergeChanges is c with what has changed later.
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

// rowCount counts what was loaded.
func rowCount(c *registry.Changes) int {
	return len(c.Tenants) + len(c.Consumers) + len(c.Keys) + len(c.Unreadable)
}

// orLatest is the last change of the rows that were loaded, or w.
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
