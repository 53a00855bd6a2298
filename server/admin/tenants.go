package admin

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// tenantIDTriesMax limits attempts when concurrent requests pick the same tenant ID.
const tenantIDTriesMax = 8

var limitTenantName = fmt.Sprintf("1-%d characters of [A-Za-z0-9._-]", tenant.NameCharsMax)

var errNameTaken = fault.New(warifuv1.Reason_REASON_ALREADY_EXISTS,
	"the tenant name is already in use; a tenant that is being deleted keeps its name until its records are purged")

// CreateTenant creates a tenant with the next free ID.
func (s *platformService) CreateTenant(ctx context.Context, m *warifuv1.CreateTenantRequest) (*warifuv1.CreateTenantResponse, error) {
	if err := validateChange(m.GetChange(), false); err != nil {
		return nil, err
	}
	if s.cfg.Configured(m.GetName()) {
		return nil, errNameTaken
	}
	if !tenant.ValidName(m.GetName()) {
		return nil, fault.Invalid("name", limitTenantName)
	}
	for range tenantIDTriesMax {
		actor, err := s.resolveCaller(ctx, "")
		if err != nil {
			return nil, err
		}
		number, err := s.nextFreeTenantID(ctx, max(actor.lastTenant, s.cfg.Reserved, s.cfg.LastLoaded())+1)
		if err != nil {
			return nil, err
		}
		row := registry.Tenant{
			ID: number, Name: m.GetName(), State: registry.TenantActive, StrictConsumers: m.GetStrictConsumers(),
			Limits: limitsFromMessage(m.GetQuotas()), Note: m.GetNote(),
		}
		if m.GetChange().GetDryRun() {
			if actor.byName.Get(row.Name) != nil {
				return nil, errNameTaken
			}
			return &warifuv1.CreateTenantResponse{Tenant: tenantMessage(&row)}, nil
		}
		entry := actor.auditEntry("tenant.create", row.Name, m.GetChange(), nil, auditedTenant(&row))
		entry.Tenant = row.ID // show the entry in the tenant's audit log
		err = s.apply(ctx, registry.Change{
			ID: actor.changeID(m), Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}, Audit: []registry.AuditEntry{entry},
		})
		var conflict *registry.ConflictError
		switch {
		case err == nil:
			t, err := s.readTenant(ctx, row.Name)
			return afterCommit(&warifuv1.CreateTenantResponse{Tenant: t}, err)
		case errors.As(err, &conflict) && conflict.Ref == registry.TenantRef(row.ID):
			continue // a concurrent request took this ID
		case errors.As(err, &conflict):
			return nil, errNameTaken
		}
		return nil, writeFault(err)
	}
	return nil, fault.New(warifuv1.Reason_REASON_CONFLICT, "too many tenants are being created concurrently; nothing was applied; retry the request")
}

const tenantIDScanMax = 1000

// nextFreeTenantID returns the first ID, from the given one upward, that has no records. A tenant
// removed from the configuration file leaves records but no registry row. Reusing its ID would
// expose those records to the new tenant.
func (a *Admin) nextFreeTenantID(ctx context.Context, first claim.TenantID) (claim.TenantID, error) {
	for id := first; id < first+tenantIDScanMax; id++ {
		empty, err := a.hasNoRecords(ctx, id)
		if err != nil {
			return 0, readFault(err)
		}
		if empty {
			return id, nil
		}
	}
	return 0, fault.New(warifuv1.Reason_REASON_PRECONDITION,
		fmt.Sprintf("tenant IDs %d to %d still have records but no tenant; purge those records first", first, first+tenantIDScanMax-1))
}

// hasNoRecords reports whether the store has no records for a tenant ID. Tally may return an empty
// page before a page with records, so only reaching the last page proves that there are none.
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

// auditedTenant returns t as shown in the tenant's own audit log. It omits the ID, which is
// sequential and would reveal the number of tenants.
func auditedTenant(t *registry.Tenant) *warifuv1.Tenant {
	m := tenantMessage(t)
	m.Id, m.Note = 0, "" // the note is private to the platform operator
	return m
}

func (a *Admin) readTenant(ctx context.Context, name string) (*warifuv1.Tenant, error) {
	snap, err := a.loadSnapshot(ctx)
	if err != nil {
		return nil, readFault(err)
	}
	if snap.byName.Get(name) == nil {
		return nil, ErrNoTenant
	}
	return tenantMessage(snap.byName.Get(name)), nil
}

// GetTenant returns a tenant.
func (s *platformService) GetTenant(ctx context.Context, m *warifuv1.GetTenantRequest) (*warifuv1.GetTenantResponse, error) {
	t, err := s.readTenant(ctx, m.GetName())
	return &warifuv1.GetTenantResponse{Tenant: t}, err
}

// ListTenants pages through tenants.
func (s *platformService) ListTenants(ctx context.Context, m *warifuv1.ListTenantsRequest) (*warifuv1.ListTenantsResponse, error) {
	actor, err := s.resolveCaller(ctx, "")
	if err != nil {
		return nil, err
	}
	p, err := s.parsePage(actor, "tenants", m.GetPageSize(), m.GetPageToken())
	if err != nil {
		return nil, err
	}
	var after claim.TenantID
	if len(p.cursor) == 8 {
		after = claim.TenantID(binary.BigEndian.Uint64(p.cursor)) //nolint:gosec // the page token is authenticated, so it holds a valid ID
	}
	rows, cursor := firstPage(actor.tenantsAfter(after), p.limit, func(t *registry.Tenant) string {
		return string(binary.BigEndian.AppendUint64(nil, uint64(t.ID))) //nolint:gosec // IDs are positive
	})
	res := &warifuv1.ListTenantsResponse{NextPageToken: s.nextPageToken(&p, cursor)}
	for _, t := range rows {
		res.Tenants = append(res.Tenants, tenantMessage(t))
	}
	return res, nil
}

// UpdateTenant replaces a tenant's settings.
func (s *platformService) UpdateTenant(ctx context.Context, m *warifuv1.UpdateTenantRequest) (*warifuv1.UpdateTenantResponse, error) {
	if m.GetNewName() != "" && !tenant.ValidName(m.GetNewName()) {
		return nil, fault.Invalid("new_name", limitTenantName)
	}
	if s.cfg.Configured(m.GetNewName()) {
		return nil, errNameTaken
	}
	t, c, err := s.changeTenant(ctx, []string{m.GetName(), m.GetNewName()}, "tenant.update", m, func(t *registry.Tenant) []string {
		var notes []string
		t.Name = cmp.Or(m.GetNewName(), t.Name)
		if m.GetStrictConsumers() && !t.StrictConsumers {
			notes = append(notes, "claims for undeclared consumers will be rejected")
		}
		t.StrictConsumers, t.Limits, t.Note = m.GetStrictConsumers(), limitsFromMessage(m.GetQuotas()), m.GetNote()
		return append(notes, s.overQuotaNotes(ctx, t)...)
	})
	return &warifuv1.UpdateTenantResponse{Tenant: t, Consequence: c}, err
}

// SuspendTenant makes servers reject a tenant's new claims.
func (s *platformService) SuspendTenant(ctx context.Context, m *warifuv1.SuspendTenantRequest) (*warifuv1.SuspendTenantResponse, error) {
	t, c, err := s.changeTenant(ctx, []string{m.GetName()}, "tenant.suspend", m, func(t *registry.Tenant) []string {
		t.State = registry.TenantSuspended
		return []string{"new claims are rejected within 5 s; granted attempts can still be completed, extended and released"}
	})
	return &warifuv1.SuspendTenantResponse{Tenant: t, Consequence: c}, err
}

// ResumeTenant lifts a suspension.
func (s *platformService) ResumeTenant(ctx context.Context, m *warifuv1.ResumeTenantRequest) (*warifuv1.ResumeTenantResponse, error) {
	t, _, err := s.changeTenant(ctx, []string{m.GetName()}, "tenant.resume", m, func(t *registry.Tenant) []string {
		t.State = registry.TenantActive
		return nil
	})
	return &warifuv1.ResumeTenantResponse{Tenant: t}, err
}

// DeleteTenant disables a tenant and schedules its purge.
func (s *platformService) DeleteTenant(ctx context.Context, m *warifuv1.DeleteTenantRequest) (*warifuv1.DeleteTenantResponse, error) {
	if m.GetExpectedId() <= 0 {
		return nil, fault.Invalid("expected_id", "the tenant ID that you last read")
	}
	t, c, err := s.changeTenant(ctx, []string{m.GetName()}, "tenant.delete", m, func(t *registry.Tenant) []string {
		t.State = registry.TenantDeleting
		return []string{
			"the tenant's API keys are rejected within 5 s, and attempts in progress cannot be completed",
			"the tenant's records are purged, which cannot be undone; existing backups still contain them",
		}
	})
	return &warifuv1.DeleteTenantResponse{Tenant: t, Consequence: c}, err
}

// changeTenant modifies the tenant named names[0] with the callback, provided that the request's
// expected version is current. For a rename, names[1] is the new name, so that a retried request
// can still find the tenant.
func (s *platformService) changeTenant(
	ctx context.Context, names []string, action string, req changeRequest, edit func(*registry.Tenant) []string,
) (*warifuv1.Tenant, *warifuv1.Consequence, error) {
	m := req.GetChange()
	if err := validateChange(m, true); err != nil {
		return nil, nil, err
	}
	actor, err := s.tenantCaller(ctx, names[0])
	if errors.Is(err, ErrNoTenant) && len(names) > 1 && names[1] != "" {
		renamed, again := s.tenantCaller(ctx, names[1])
		if again == nil && renamed.tenant.Change == renamed.changeID(req) {
			actor, err = renamed, nil // this request already renamed the tenant
		}
	}
	if err != nil {
		return nil, nil, err
	}
	if d, ok := req.(*warifuv1.DeleteTenantRequest); ok && d.GetExpectedId() != int64(actor.tenantID()) {
		return nil, nil, fault.New(warifuv1.Reason_REASON_CONFLICT, "the tenant with this name does not have expected_id; nothing was applied")
	}
	id := actor.changeID(req)
	before, row := actor.tenant, *actor.tenant
	if before.State == registry.TenantDeleting && action != "tenant.delete" {
		return nil, nil, fault.New(warifuv1.Reason_REASON_PRECONDITION, "the tenant is being deleted, which cannot be undone")
	}
	notes := edit(&row)
	c := s.consequence(ctx, &row, "", notes)
	if m.GetDryRun() {
		return tenantMessage(&row), c, checkVersion(m, before.Version)
	}
	row.Version = m.GetExpectedVersion()
	entry := actor.auditEntry(action, row.Name, m, auditedTenant(before), auditedTenant(&row))
	entry.Tenant = row.ID // show the entry in the tenant's audit log
	change := registry.Change{ID: id, Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}, Audit: []registry.AuditEntry{entry}}
	if row.State == registry.TenantDeleting {
		change.Jobs = []registry.Write[registry.Job]{registry.Put(purgeJob(id, row.ID))}
	}
	if err := s.apply(ctx, change); err != nil {
		return nil, nil, writeFault(err)
	}
	t, err := afterCommit(s.readTenant(ctx, row.Name))
	return t, c, err
}
