package admin

import (
	"context"
	"encoding/json"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// onDraft returns an Admin for one request, whose changes go to a private copy of the registry. Its
// configuration names each dependency, so that it gets none that writes.
func (a *Admin) onDraft(ctx context.Context) (*Admin, error) {
	stored, err := a.loadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	d := &draft{clock: a.cfg.Clock, notes: a.cfg.Registry.Notes}
	admin, err := New(Config{
		Registry: d, Refresh: func(context.Context) error { return nil }, Pause: func(context.Context, time.Duration) error { return nil },
		Records: a.cfg.Records, List: a.cfg.List, Presence: a.cfg.Presence, Webhooks: a.cfg.Webhooks, QuotaDefaults: a.cfg.QuotaDefaults,
		Reserved: a.cfg.Reserved, LastLoaded: a.cfg.LastLoaded, Configured: a.cfg.Configured, SignOnKey: a.cfg.SignOnKey,
		Tokens: a.cfg.Tokens, Owner: a.cfg.Owner, Clock: a.cfg.Clock, WebhookCipher: a.cfg.WebhookCipher,
	})
	if err != nil {
		return nil, err
	}
	admin.cache.snapshot = *stored
	d.rows = &admin.cache.snapshot
	return admin, nil
}

// draft is a registry that checks changes as the drivers do, and keeps them only in the snapshot of
// its Admin.
type draft struct {
	registry.Registry // nil, so that no other method can reach the store

	clock func() time.Time
	notes func(context.Context, string) (registry.Notes, error)
	rows  *snapshot
}

// Load reports no changes, because the snapshot already has them.
func (d *draft) Load(ctx context.Context, since registry.Revision) (registry.Changes, error) {
	return registry.Changes{Revision: since}, ctx.Err()
}

// Notes reads the stored notes, such as the status of a webhook.
func (d *draft) Notes(ctx context.Context, prefix string) (registry.Notes, error) {
	return d.notes(ctx, prefix)
}

// Apply implements registry.Registry.
func (d *draft) Apply(_ context.Context, c registry.Change) (registry.Applied, error) {
	prepared, err := c.Prepare()
	if err != nil {
		return registry.Applied{}, err
	}
	world, err := d.world(prepared)
	if err != nil {
		return registry.Applied{}, err
	}
	next, _, err := prepared.Plan(world)
	if err != nil {
		return registry.Applied{}, err
	}
	written := registry.Changes{LastTenant: world.LastTenant}
	for i := range next {
		written.Decode(&next[i].Stored)
		written.LastTenant = max(written.LastTenant, next[i].Tenant)
	}
	*d.rows = d.rows.merged(&written)
	return world.Next, nil
}

// world returns the rows that a driver would read for the change.
func (d *draft) world(p *registry.Prepared) (*registry.World, error) {
	w := &registry.World{
		Rows: map[registry.Ref]registry.Stored{}, Holders: map[string]registry.Ref{}, LastTenant: d.rows.lastTenant,
		Next: registry.Applied{At: claim.FromTime(d.clock())},
	}
	for _, name := range p.Labels() {
		if t := d.rows.byName.Get(name); t != nil {
			w.Holders[name] = registry.TenantRef(t.ID)
		}
	}
	for _, ref := range p.Reads() {
		stored, row := d.find(ref)
		if row == nil {
			continue
		}
		doc, err := json.Marshal(row)
		if err != nil {
			return nil, err
		}
		stored.Ref, stored.Doc = ref, doc
		w.Rows[ref] = stored
	}
	return w, nil
}

// find returns a row and its indexed fields. The row is nil if there is none.
func (d *draft) find(ref registry.Ref) (indexed registry.Stored, row any) {
	id, name, _ := ref.Parts()
	if t := d.rows.tenants.Get(id); ref.Kind == registry.KindTenant && t != nil {
		return registry.Stored{Head: t.Head, Tenant: t.ID, State: int16(t.State), Label: t.Name}, t
	}
	if c := d.rows.consumerRow(id, name); ref.Kind == registry.KindConsumer && c.Version != 0 {
		return registry.Stored{Head: c.Head, Tenant: c.Tenant}, &c
	}
	if k := d.rows.keys.Get(ref.Name); ref.Kind == registry.KindKey && k != nil {
		return registry.Stored{Head: k.Head, Tenant: k.Tenant}, k
	}
	return registry.Stored{}, nil
}
