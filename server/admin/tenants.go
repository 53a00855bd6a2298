package admin

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// tenantIDTriesMax bounds how often the next tenant number is taken by somebody
// else at the same time.
const tenantIDTriesMax = 8

var limitTenantName = fmt.Sprintf("1-%d characters of [A-Za-z0-9._-]", tenant.NameCharsMax)

var errNameTaken = fault.New(warifuv1.Reason_REASON_ALREADY_EXISTS,
	"the tenant name is already in use; a tenant that is being deleted keeps its name until its records are purged")

// CreateTenant makes a tenant with the next free number.
func (a *platformService) CreateTenant(ctx context.Context, m *warifuv1.CreateTenantRequest) (*warifuv1.CreateTenantResponse, error) {
	if err := validateChange(m.GetChange(), false); err != nil {
		return nil, err
	}
	if a.cfg.Configured(m.GetName()) {
		return nil, errNameTaken
	}
	if !tenant.ValidName(m.GetName()) {
		return nil, fault.Invalid("name", limitTenantName)
	}
	for range tenantIDTriesMax {
		w, err := a.resolveCaller(ctx, "")
		if err != nil {
			return nil, err
		}
		number, err := a.nextFreeTenantID(ctx, max(w.lastTenant, a.cfg.Reserved)+1)
		if err != nil {
			return nil, err
		}
		row := registry.Tenant{
			ID: number, Name: m.GetName(), State: registry.TenantActive, StrictConsumers: m.GetStrictConsumers(),
			Limits: limitsFromMessage(m.GetQuotas()), Note: m.GetNote(),
		}
		if m.GetChange().GetDryRun() {
			if w.byName[row.Name] != nil {
				return nil, errNameTaken
			}
			return &warifuv1.CreateTenantResponse{Tenant: tenantMessage(&row)}, nil
		}
		entry := w.auditEntry("tenant.create", row.Name, m.GetChange(), nil, auditedTenant(&row))
		entry.Tenant = row.ID // its team reads it too
		err = a.apply(ctx, registry.Change{
			ID: w.changeID(m), Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}, Audit: []registry.AuditEntry{entry},
		})
		var conflict *registry.ConflictError
		switch {
		case err == nil:
			t, err := a.readTenant(ctx, row.Name)
			return afterCommit(&warifuv1.CreateTenantResponse{Tenant: t}, err)
		case errors.As(err, &conflict) && conflict.Ref == registry.TenantRef(row.ID):
			continue // another was made at the same time
		case errors.As(err, &conflict):
			return nil, errNameTaken
		}
		return nil, writeFault(err)
	}
	return nil, fault.New(warifuv1.Reason_REASON_CONFLICT, "too many tenants are being created concurrently; nothing was applied; retry the request")
}

// skippedMax bounds how many numbers are passed over because records have them.
const skippedMax = 1000

// nextFreeTenantID returns the first number from at on of which nothing is stored.
// Tenants of a configuration have left records that no row tells of: whoever got
// their number would be given what they stored.
func (a *Admin) nextFreeTenantID(ctx context.Context, at claim.TenantID) (claim.TenantID, error) {
	for id := at; id < at+skippedMax; id++ {
		empty, err := a.hasNoRecords(ctx, id)
		if err != nil {
			return 0, readFault(err)
		}
		if empty {
			return id, nil
		}
	}
	return 0, fault.New(warifuv1.Reason_REASON_PRECONDITION,
		fmt.Sprintf("tenant IDs %d to %d still have records but no tenant; purge those records first", at, at+skippedMax-1))
}

// hasNoRecords reports whether nothing is stored of a number. A step may find
// nothing and not be the last: stores count place by place.
func (a *Admin) hasNoRecords(ctx context.Context, id claim.TenantID) (bool, error) {
	step := storage.TenantStep{Tenant: id, Limit: storage.TenantStepMax}
	for {
		found, err := a.cfg.Records.Tally(ctx, step)
		if err != nil || len(found.Counts) > 0 {
			return false, err
		}
		if step.Cursor = found.Cursor; step.Cursor == nil {
			return true, nil
		}
	}
}

// auditedTenant is a tenant as its own team may read it in the audit log: numbers are
// given out in order, and would say how many tenants there are.
func auditedTenant(t *registry.Tenant) *warifuv1.Tenant {
	m := tenantMessage(t)
	m.Id, m.Note = 0, "" // notes are the operator's own
	return m
}

// readTenant returns a tenant as it is now.
func (a *Admin) readTenant(ctx context.Context, name string) (*warifuv1.Tenant, error) {
	k, err := a.loadSnapshot(ctx)
	if err != nil {
		return nil, readFault(err)
	}
	if k.byName[name] == nil {
		return nil, ErrNoTenant
	}
	return tenantMessage(k.byName[name]), nil
}

// GetTenant returns a tenant.
func (a *platformService) GetTenant(ctx context.Context, m *warifuv1.GetTenantRequest) (*warifuv1.GetTenantResponse, error) {
	t, err := a.readTenant(ctx, m.GetName())
	return &warifuv1.GetTenantResponse{Tenant: t}, err
}

// ListTenants pages through tenants.
func (a *platformService) ListTenants(ctx context.Context, m *warifuv1.ListTenantsRequest) (*warifuv1.ListTenantsResponse, error) {
	w, err := a.resolveCaller(ctx, "")
	if err != nil {
		return nil, err
	}
	p, err := a.parsePage(w, "tenants", m.GetPageSize(), m.GetPageToken())
	if err != nil {
		return nil, err
	}
	var after claim.TenantID
	if len(p.cursor) == 8 {
		after = claim.TenantID(binary.BigEndian.Uint64(p.cursor)) //nolint:gosec // we have sealed it
	}
	rows, cursor := firstPage(w.tenantsAfter(after), p.limit, func(t *registry.Tenant) string {
		return string(binary.BigEndian.AppendUint64(nil, uint64(t.ID))) //nolint:gosec // positive
	})
	res := &warifuv1.ListTenantsResponse{NextPageToken: a.nextPageToken(&p, cursor)}
	for _, t := range rows {
		res.Tenants = append(res.Tenants, tenantMessage(t))
	}
	return res, nil
}

// UpdateTenant replaces a tenant's settings.
func (a *platformService) UpdateTenant(ctx context.Context, m *warifuv1.UpdateTenantRequest) (*warifuv1.UpdateTenantResponse, error) {
	if m.GetNewName() != "" && !tenant.ValidName(m.GetNewName()) {
		return nil, fault.Invalid("new_name", limitTenantName)
	}
	if a.cfg.Configured(m.GetNewName()) {
		return nil, errNameTaken
	}
	t, c, err := a.changeTenant(ctx, []string{m.GetName(), m.GetNewName()}, "tenant.update", m, func(t *registry.Tenant) []string {
		var notes []string
		if m.GetNewName() != "" {
			t.Name = m.GetNewName()
		}
		if m.GetStrictConsumers() && !t.StrictConsumers {
			notes = append(notes, "claims for undeclared consumers will be rejected")
		}
		t.StrictConsumers, t.Limits, t.Note = m.GetStrictConsumers(), limitsFromMessage(m.GetQuotas()), m.GetNote()
		return append(notes, a.overQuotaNotes(ctx, t)...)
	})
	return &warifuv1.UpdateTenantResponse{Tenant: t, Consequence: c}, err
}

// SuspendTenant refuses a tenant's new claims.
func (a *platformService) SuspendTenant(ctx context.Context, m *warifuv1.SuspendTenantRequest) (*warifuv1.SuspendTenantResponse, error) {
	t, c, err := a.changeTenant(ctx, []string{m.GetName()}, "tenant.suspend", m, func(t *registry.Tenant) []string {
		t.State = registry.TenantSuspended
		return []string{"new claims are rejected within 5 s; granted attempts can still be completed, extended and released"}
	})
	return &warifuv1.SuspendTenantResponse{Tenant: t, Consequence: c}, err
}

// ResumeTenant takes a tenant's claims again.
func (a *platformService) ResumeTenant(ctx context.Context, m *warifuv1.ResumeTenantRequest) (*warifuv1.ResumeTenantResponse, error) {
	t, _, err := a.changeTenant(ctx, []string{m.GetName()}, "tenant.resume", m, func(t *registry.Tenant) []string {
		t.State = registry.TenantActive
		return nil
	})
	return &warifuv1.ResumeTenantResponse{Tenant: t}, err
}

// DeleteTenant ends a tenant and begins its purge.
func (a *platformService) DeleteTenant(ctx context.Context, m *warifuv1.DeleteTenantRequest) (*warifuv1.DeleteTenantResponse, error) {
	if m.GetExpectedId() <= 0 {
		return nil, fault.Invalid("expected_id", "the tenant ID that you last read")
	}
	t, c, err := a.changeTenant(ctx, []string{m.GetName()}, "tenant.delete", m, func(t *registry.Tenant) []string {
		t.State = registry.TenantDeleting
		return []string{
			"the tenant's API keys are rejected within 5 s, and attempts in progress cannot be completed",
			"the tenant's records are purged, which cannot be undone; existing backups still contain them",
		}
	})
	return &warifuv1.DeleteTenantResponse{Tenant: t, Consequence: c}, err
}

// changeTenant changes one tenant at the version that was looked at. A tenant that is
// renamed is found by its new name where the call was sent before.
func (a *platformService) changeTenant(
	ctx context.Context, names []string, action string, req changeRequest, edit func(*registry.Tenant) []string,
) (*warifuv1.Tenant, *warifuv1.Consequence, error) {
	m := req.GetChange()
	if err := validateChange(m, true); err != nil {
		return nil, nil, err
	}
	w, err := a.tenantCaller(ctx, names[0])
	if errors.Is(err, ErrNoTenant) && len(names) > 1 && names[1] != "" {
		renamed, again := a.tenantCaller(ctx, names[1])
		if again == nil && renamed.tenant.Change == renamed.changeID(req) {
			w, err = renamed, nil // by this very change
		}
	}
	if err != nil {
		return nil, nil, err
	}
	if d, ok := req.(*warifuv1.DeleteTenantRequest); ok && d.GetExpectedId() != int64(w.tenantID()) {
		return nil, nil, fault.New(warifuv1.Reason_REASON_CONFLICT, "the tenant with this name does not have expected_id; nothing was applied")
	}
	id := w.changeID(req)
	before, row := w.tenant, *w.tenant
	if before.State == registry.TenantDeleting && action != "tenant.delete" {
		return nil, nil, fault.New(warifuv1.Reason_REASON_PRECONDITION, "the tenant is being deleted, which cannot be undone")
	}
	notes := edit(&row)
	c := a.consequence(ctx, &row, "", notes)
	if m.GetDryRun() {
		return tenantMessage(&row), c, checkVersion(m, before.Version)
	}
	row.Version = m.GetExpectedVersion()
	entry := w.auditEntry(action, row.Name, m, auditedTenant(before), auditedTenant(&row))
	entry.Tenant = row.ID // its team reads it too
	change := registry.Change{ID: id, Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}, Audit: []registry.AuditEntry{entry}}
	if row.State == registry.TenantDeleting {
		change.Jobs = []registry.Write[registry.Job]{registry.Put(purgeJob(id, row.ID))}
	}
	if err := a.apply(ctx, change); err != nil {
		return nil, nil, writeFault(err)
	}
	t, err := afterCommit(a.readTenant(ctx, row.Name))
	return t, c, err
}

// overQuotaNotes says which quotas are below what is used already.
func (a *Admin) overQuotaNotes(ctx context.Context, t *registry.Tenant) []string {
	a.refreshUsage(ctx, t.ID)
	u, known := a.usage(t)
	if !known {
		return nil
	}
	var notes []string
	for _, q := range []struct {
		name       string
		used, most int64
	}{
		{"live leases", u.Live, u.Limits.LiveLeases}, {"retained keys", u.Keys, u.Limits.Keys},
		{"stored bytes", u.Bytes, u.Limits.Bytes}, {"claims in doubt", u.InDoubt, u.Limits.InDoubt},
	} {
		if q.most > 0 && q.used > q.most {
			notes = append(notes, fmt.Sprintf("%d %s exceed the new quota of %d; new claims are rejected, and existing records remain", q.used, q.name, q.most))
		}
	}
	return notes
}

// refreshTimeout bounds the store reads of a request for usage.
const refreshTimeout = 2 * time.Second

// refreshUsage makes usage current. If that fails, usage is as this server last knew it.
func (a *Admin) refreshUsage(ctx context.Context, id claim.TenantID) {
	if a.cfg.Quotas == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if err := a.cfg.Quotas.Refresh(ctx, id); err != nil {
		a.cfg.Logger.WarnContext(ctx, "cannot refresh usage; reporting earlier counts", "error", err)
	}
}

// usage is what is known of a tenant; false when nothing was counted yet.
func (a *Admin) usage(t *registry.Tenant) (quota.Usage, bool) {
	limits := a.cfg.QuotaDefaults.Resolve(t.Limits)
	if a.cfg.Quotas == nil {
		return quota.Usage{Limits: limits}, false
	}
	u := a.cfg.Quotas.Usage(t.ID, &limits)
	return u, u.Report != nil
}

// consequence is what is stored of a tenant, or of one of its consumers.
func (a *Admin) consequence(ctx context.Context, t *registry.Tenant, consumer string, notes []string) *warifuv1.Consequence {
	a.refreshUsage(ctx, t.ID)
	c := &warifuv1.Consequence{Notes: notes}
	u, known := a.usage(t)
	if !known {
		c.Notes = append(c.Notes, "record counts are unknown because the tenant's first usage audit has not finished yet")
		return c
	}
	counts := u.Counts
	if consumer != "" {
		of := func(line quota.Consumer) bool { return line.Name == consumer }
		i := slices.IndexFunc(u.Report.Consumers, of)
		if counts = u.Report.Rest; i >= 0 {
			counts = u.Report.Consumers[i].Counts
		} else {
			c.Notes = append(c.Notes, "this consumer is not counted separately, so the counts cover all such consumers together")
		}
	}
	c.RetainedKeys, c.LiveLeases, c.InDoubt = counts.Keys, counts.Live, counts.InDoubt
	c.CountedAt = optionalTimestamp(u.Report.Began)
	return c
}

// purgeJob has the ID of the change that asks for it: made once as that is.
func purgeJob(id registry.ID, t claim.TenantID) registry.Job {
	params, _ := json.Marshal(purgeParams{Tenant: t}) //nolint:errchkjson // a number
	return registry.Job{ID: id, Tenant: t, Kind: purgeKind, State: registry.JobPending, Params: params}
}
