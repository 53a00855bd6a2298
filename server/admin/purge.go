package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/retention/apply"
	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/server/redelivery"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Records is the part of storage.Store that Admin uses.
type Records interface {
	apply.Store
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

// purgeMetadata deletes the tenant's remaining data, frees its name and finishes the job.
func (a *Admin) purgeMetadata(ctx context.Context, j *registry.Job, t claim.TenantID) error {
	if err := a.purgeFindings(ctx, t); err != nil {
		return err
	}
	if err := a.purgeRedeliveryStats(ctx, t); err != nil {
		return err
	}
	if err := a.purgeNotes(ctx, t); err != nil {
		return err
	}
	if err := a.purgeActivity(ctx, t); err != nil {
		return err
	}
	snap, err := a.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	var c registry.Change
	flush := func(atLeast int) error {
		if len(c.Consumers)+len(c.Keys) < atLeast {
			return nil
		}
		c.ID, c.Audit = registry.NewID(), purgeAuditEntries(t)
		err := a.apply(ctx, c)
		c = registry.Change{}
		return err
	}
	const batch = registry.ChangeRowsMax / 2
	for _, row := range snap.consumers[t] { // includes consumers that an operator has already deleted
		c.Consumers = append(c.Consumers, registry.Delete(*row))
		if err := flush(batch); err != nil {
			return err
		}
	}
	for _, row := range snap.keysOf(t, "") {
		c.Keys = append(c.Keys, registry.Delete(*row))
		if err := flush(batch); err != nil {
			return err
		}
	}
	if row := snap.tenants[t]; row != nil && row.State == registry.TenantDeleting {
		deleted := *row
		deleted.State, deleted.DataKeys = registry.TenantDeleted, nil
		for _, key := range row.DataKeys { // destroy the encryption keys; the results that they protected are gone
			key.Wrapped = nil
			if key.Shredded == 0 {
				key.Shredded = claim.FromTime(a.cfg.Clock())
			}
			deleted.DataKeys = append(deleted.DataKeys, key)
		}
		c.Tenants = []registry.Write[registry.Tenant]{registry.Put(deleted)}
	}
	j.State, j.Cursor, j.Error = registry.JobDone, nil, ""
	c.Jobs = []registry.Write[registry.Job]{registry.Put(*j)}
	if err := flush(0); err != nil {
		return err
	}
	a.cfg.Logger.InfoContext(ctx, "tenant purged", "tenant", int64(t), "records", j.Done)
	return nil
}

// purgeFindings deletes a tenant's findings, which contain event IDs.
func (a *Admin) purgeFindings(ctx context.Context, t claim.TenantID) error {
	for range jobPagesMax {
		page, err := a.cfg.Registry.Findings(ctx, registry.FindingQuery{Scope: registry.Of(t), Limit: registry.ChangeRowsMax / 2})
		if err != nil || len(page.Findings) == 0 {
			return err
		}
		c := registry.Change{ID: registry.NewID(), Audit: purgeAuditEntries(t)}
		for i := range page.Findings {
			c.Findings = append(c.Findings, registry.Delete(page.Findings[i]))
		}
		if err := a.apply(ctx, c); err != nil {
			return fmt.Errorf("delete findings: %w", err)
		}
	}
	return errors.New("the tenant has more findings than one job can delete")
}

// purgeNotes deletes operators' notes on a tenant's claims, which name events and people.
func (a *Admin) purgeNotes(ctx context.Context, t claim.TenantID) error {
	for range jobPagesMax {
		page, err := a.cfg.Registry.Notes(ctx, registry.TenantNotes(t))
		if err != nil || len(page.Notes) == 0 {
			return err
		}
		for i := range page.Notes {
			if err := a.cfg.Registry.DropNote(ctx, page.Notes[i].Name); err != nil {
				return fmt.Errorf("delete notes: %w", err)
			}
		}
	}
	return errors.New("the tenant has more notes than one job can delete")
}

// purgeActivity deletes a tenant's traffic counts and delivery history. If it stops early, the
// job's next run continues.
func (a *Admin) purgeActivity(ctx context.Context, t claim.TenantID) error {
	if a.cfg.Activity == nil {
		return nil
	}
	for range jobPagesMax {
		if deleted, err := a.cfg.Activity.Purge(ctx, t); err != nil || deleted == 0 {
			return err
		}
		if err := a.cfg.Pause(ctx, purgePause); err != nil {
			return err
		}
	}
	return errors.New("the tenant has more activity rows than one run can delete")
}

func purgeAuditEntries(t claim.TenantID) []registry.AuditEntry {
	return []registry.AuditEntry{{Tenant: t, Actor: purgeActor, Action: purgeKind, Reason: "the tenant was deleted"}}
}

// purgeJob builds the job that purges a tenant. Its ID is the idempotency key of the deletion
// request, so a retried request cannot add a second job.
func purgeJob(id registry.ID, t claim.TenantID) registry.Job {
	params, _ := json.Marshal(purgeParams{Tenant: t}) //nolint:errchkjson // an integer always marshals
	return registry.Job{ID: id, Tenant: t, Kind: purgeKind, State: registry.JobPending, Params: params}
}

// purgeRedeliveryStats clears a tenant's redelivery statistics, which name its consumers. They are
// stored as the parameters of registry jobs.
func (a *Admin) purgeRedeliveryStats(ctx context.Context, t claim.TenantID) error {
	c := registry.Change{ID: registry.NewID()}
	q := registry.JobQuery{Scope: registry.Of(t), Limit: registry.PageMax}
	for range findingPagesMax {
		page, err := a.cfg.Registry.Jobs(ctx, q)
		if err != nil {
			return err
		}
		for _, j := range page.Jobs {
			if j.Kind == redelivery.JobKind && j.Params != nil {
				j.Params = nil
				c.Jobs = append(c.Jobs, registry.Put(j))
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			break
		}
	}
	if len(c.Jobs) == 0 {
		return nil
	}
	if err := a.apply(ctx, c); err != nil {
		return fmt.Errorf("clear redelivery statistics: %w", err)
	}
	return nil
}
