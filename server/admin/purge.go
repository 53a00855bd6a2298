package admin

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/warifu/warifu/retention/apply"
	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Records is the part of storage.Store that Admin uses.
type Records interface {
	apply.Store
	Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error)
	Purge(ctx context.Context, s storage.TenantStep) (storage.Purged, error)
	Tally(ctx context.Context, s storage.TenantStep) (storage.Tallied, error)
}

const (
	purgeKind = "tenant.purge"
	// purgeDelay is the wait between a tenant's deletion and its purge, the background job that
	// erases its data. It lets all servers learn of the deletion (within 5 s) and lets calls in
	// flight finish.
	purgeDelay        = time.Minute
	purgePollInterval = 30 * time.Second
	purgeLeaseTTL     = 2 * time.Minute
	purgeStep         = storage.TenantStepMax
	purgePause        = 20 * time.Millisecond // between steps (pages of records), to yield to traffic
	// The job renews its lease and saves its progress once every purgeSaveSteps steps.
	purgeSaveSteps = 50
	purgeRowsMax   = registry.ChangeRowsMax / 2 // registry rows per change
	purgeActor     = "warifu"
)

type purgeParams struct {
	Tenant claim.TenantID `json:"tenant"`
}

// purge deletes a tenant's records, resuming from the job's cursor, and then its metadata.
func (a *Admin) purge(ctx context.Context, lease *leasejob.Lease, j *registry.Job) error {
	var p purgeParams
	if err := json.Unmarshal(j.Params, &p); err != nil || p.Tenant == 0 {
		j.State, j.Error = registry.JobFailed, "the job's parameters are invalid"
		return a.saveJob(ctx, j)
	}
	now, err := a.storeTime(ctx)
	if err != nil || now < j.Created.Add(purgeDelay) {
		return err
	}
	j.State = registry.JobRunning
	for n := 1; ; n++ {
		step, err := a.cfg.Records.Purge(ctx, storage.TenantStep{Tenant: p.Tenant, Cursor: j.Cursor, Limit: purgeStep})
		if errors.Is(err, storage.ErrCursor) && j.Cursor != nil {
			j.Cursor = nil // restarting is safe, because deletion is idempotent
			continue
		}
		if err != nil {
			return errors.Join(err, a.saveJob(ctx, j))
		}
		j.Done, j.Cursor = j.Done+int64(step.Deleted), step.Cursor
		if step.Cursor == nil {
			break
		}
		if n%purgeSaveSteps == 0 {
			if state, err := lease.Acquire(ctx); err != nil || !state.Held {
				return err
			}
			if err := a.saveJob(ctx, j); err != nil {
				return err
			}
		}
		if err := a.cfg.Pause(ctx, purgePause); err != nil {
			return errors.Join(err, a.saveJob(context.WithoutCancel(ctx), j))
		}
	}
	return a.purgeMetadata(ctx, j, p.Tenant)
}

// purgeMetadata deletes the tenant's remaining data and finishes the job.
func (a *Admin) purgeMetadata(ctx context.Context, j *registry.Job, t claim.TenantID) error {
	if err := a.markDeleted(ctx, t); err != nil {
		return err
	}
	snap, err := a.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	if row := snap.tenants.Get(t); row != nil && row.State == registry.TenantDeleted {
		if err := a.purgeLeftovers(ctx, row); err != nil {
			return errors.Join(err, a.saveJob(ctx, j))
		}
	}
	j.State, j.Cursor, j.Error = registry.JobDone, nil, ""
	if err := a.saveJob(ctx, j); err != nil {
		return err
	}
	a.cfg.Logger.InfoContext(ctx, "tenant purged", "tenant", int64(t), "records", j.Done)
	return nil
}

// markDeleted deletes a tenant's consumers and keys, and frees its name. From then on, the registry
// rejects new findings for it.
func (a *Admin) markDeleted(ctx context.Context, t claim.TenantID) error {
	snap, err := a.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	row := snap.tenants.Get(t)
	if row == nil || row.State != registry.TenantDeleting {
		return nil
	}
	var all registry.Change
	for c := range snap.consumers.Get(t).Values() { // includes consumers that an operator has already deleted
		all.Consumers = append(all.Consumers, registry.Delete(*c))
	}
	for _, key := range snap.keysOf(t, "") {
		sessions := registry.SessionNotePrefix + key.ID + "/"
		for _, prefix := range []string{sessions, session.CredentialNote(sessions)} {
			if err := a.purgeNotes(ctx, prefix); err != nil {
				return err
			}
		}
		all.Keys = append(all.Keys, registry.Delete(*key))
	}
	for consumers := range slices.Chunk(all.Consumers, purgeRowsMax) {
		if err := a.applyPurge(ctx, t, registry.Change{Consumers: consumers}); err != nil {
			return err
		}
	}
	for keys := range slices.Chunk(all.Keys, purgeRowsMax) {
		if err := a.applyPurge(ctx, t, registry.Change{Keys: keys}); err != nil {
			return err
		}
	}
	deleted := *row
	deleted.State, deleted.DataKeys, deleted.Webhook = registry.TenantDeleted, nil, nil
	for _, key := range row.DataKeys { // destroy the encryption keys; the results that they protected are gone
		key.Wrapped = nil
		if key.Shredded == 0 {
			key.Shredded = claim.FromTime(a.cfg.Clock())
		}
		deleted.DataKeys = append(deleted.DataKeys, key)
	}
	return a.applyPurge(ctx, t, registry.Change{Tenants: []registry.Write[registry.Tenant]{registry.Put(deleted)}})
}

// applyPurge applies a change with the audit entry that the registry requires for deletions.
func (a *Admin) applyPurge(ctx context.Context, t claim.TenantID, c registry.Change) error {
	c.ID = registry.NewID()
	c.Audit = []registry.AuditEntry{{Tenant: t, Actor: purgeActor, Action: purgeKind, Reason: "the tenant was deleted"}}
	return a.apply(ctx, c)
}

// purgeJob builds the job that purges a tenant. Its ID is the idempotency key of the deletion
// request, so a retried request cannot add a second job.
func purgeJob(id registry.ID, t claim.TenantID) registry.Job {
	params, _ := json.Marshal(purgeParams{Tenant: t}) //nolint:errchkjson // an integer always marshals
	return registry.Job{ID: id, Tenant: t, Kind: purgeKind, State: registry.JobPending, Params: params}
}
