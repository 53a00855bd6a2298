package admin

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func optionalTimestamp(t claim.Time) *timestamppb.Timestamp {
	if t == 0 {
		return nil
	}
	return timestamppb.New(t.Std())
}

func optionalDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

var tenantStates = map[registry.TenantState]warifuv1.TenantState{
	registry.TenantActive: warifuv1.TenantState_TENANT_STATE_ACTIVE, registry.TenantSuspended: warifuv1.TenantState_TENANT_STATE_SUSPENDED,
	registry.TenantDeleting: warifuv1.TenantState_TENANT_STATE_DELETING, registry.TenantDeleted: warifuv1.TenantState_TENANT_STATE_DELETED,
}

func tenantMessage(t *registry.Tenant) *warifuv1.Tenant {
	if t == nil {
		return nil
	}
	return &warifuv1.Tenant{
		Id: int64(t.ID), Name: t.Name, State: tenantStates[t.State], StrictConsumers: t.StrictConsumers, Note: t.Note,
		Quotas: &warifuv1.Quotas{
			RequestsPerSecond: t.RequestsPerSecond, ItemsPerSecond: t.ItemsPerSecond, LiveLeasesMax: t.LiveLeasesMax,
			RetainedKeysMax: t.KeysMax, StoredBytesMax: t.BytesMax, InDoubtMax: t.InDoubtMax,
		},
		Version: t.Version, CreatedAt: optionalTimestamp(t.Created), UpdatedAt: optionalTimestamp(t.Updated),
	}
}

func limitsFromMessage(q *warifuv1.Quotas) registry.Limits {
	return registry.Limits{
		RequestsPerSecond: q.GetRequestsPerSecond(), ItemsPerSecond: q.GetItemsPerSecond(), LiveLeasesMax: q.GetLiveLeasesMax(),
		KeysMax: q.GetRetainedKeysMax(), BytesMax: q.GetStoredBytesMax(), InDoubtMax: q.GetInDoubtMax(),
	}
}

func (a *Admin) consumerMessage(c *registry.Consumer) *warifuv1.Consumer {
	if c == nil {
		return nil
	}
	p := &warifuv1.ConsumerPolicy{
		OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_REGRANT, OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED,
		AcceptHoldFailOpen: c.AcceptHoldFailOpen, RedeliveryWindow: optionalDuration(c.Window), Retention: optionalDuration(c.Retention),
		LeaseDefault: optionalDuration(c.LeaseDefault), LeaseMax: optionalDuration(c.LeaseMax), HoldMax: optionalDuration(c.HoldMax), AttemptsMax: c.AttemptsMax,
		ResultBytesMax: uint32(c.ResultBytesMax), DigestRequired: c.DigestRequired, AcceptNoCommonScheme: c.AcceptNoCommonScheme, //nolint:gosec // never negative
		Sliding: c.Sliding, OnTooOld: warifuv1.OnTooOld_ON_TOO_OLD_REFUSE, EventTimeRequired: c.EventTimeRequired,
	}
	if c.GrantTooOld {
		p.OnTooOld = warifuv1.OnTooOld_ON_TOO_OLD_GRANT
	}
	if c.Hold {
		p.OnLeaseLoss = warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD
	}
	if c.OnUnavailable == registry.FailOpen {
		p.OnUnavailable = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN
	}
	return &warifuv1.Consumer{
		Name: c.Name, Policy: p, Note: c.Note, Version: c.Version, CreatedAt: optionalTimestamp(c.Created), UpdatedAt: optionalTimestamp(c.Updated),
		Labels: c.Labels, PolicyVersion: tenant.PolicyVersion(c, a.cfg.Restored()),
	}
}

func keyMessage(k *registry.Key, used claim.Time) *warifuv1.Key {
	if k == nil {
		return nil
	}
	m := &warifuv1.Key{
		Id: k.ID, Scopes: k.Scopes, ConsumerPrefix: k.ConsumerPrefix, ExpiresAt: optionalTimestamp(k.Expires), RevokedAt: optionalTimestamp(k.Revoked),
		LastUsedAt: optionalTimestamp(used), CreatedAt: optionalTimestamp(k.Created), Note: k.Note, Version: k.Version,
		RotatedAt: optionalTimestamp(k.Rotated),
	}
	if k.Origin != "" {
		m.FirstExpiresAt = optionalTimestamp(k.FirstExpires)
	}
	return m
}

var findingStates = map[registry.FindingState]warifuv1.FindingState{
	registry.FindingOpen: warifuv1.FindingState_FINDING_STATE_OPEN, registry.FindingAssigned: warifuv1.FindingState_FINDING_STATE_ASSIGNED,
	registry.FindingResolved: warifuv1.FindingState_FINDING_STATE_RESOLVED,
}

func findingMessage(f *registry.Finding) *warifuv1.Finding {
	return &warifuv1.Finding{
		Id: f.ID.String(), Kind: f.Kind, State: findingStates[f.State], Consumer: f.Consumer, EventId: f.EventID, Assignee: f.Assignee,
		Details: string(f.Details), CreatedAt: optionalTimestamp(f.Created), UpdatedAt: optionalTimestamp(f.Updated), Version: f.Version,
	}
}

func auditMessage(e *registry.AuditEntry) *warifuv1.AuditEntry {
	return &warifuv1.AuditEntry{
		At: optionalTimestamp(e.At), Actor: e.Actor, Action: e.Action, Target: e.Target, Reason: e.Reason, RequestId: e.RequestID,
		Before: string(e.Before), After: string(e.After), ChangeId: e.Change.String(),
	}
}

var jobStates = map[registry.JobState]warifuv1.JobState{
	registry.JobPending: warifuv1.JobState_JOB_STATE_PENDING, registry.JobRunning: warifuv1.JobState_JOB_STATE_RUNNING,
	registry.JobDone: warifuv1.JobState_JOB_STATE_DONE, registry.JobFailed: warifuv1.JobState_JOB_STATE_FAILED,
	registry.JobCancelled: warifuv1.JobState_JOB_STATE_CANCELLED,
}

func jobMessage(j *registry.Job) *warifuv1.Job {
	return &warifuv1.Job{
		Id: j.ID.String(), Kind: j.Kind, State: jobStates[j.State], TenantId: int64(j.Tenant), Done: j.Done, Total: j.Total,
		Error: j.Error, CreatedAt: optionalTimestamp(j.Created), UpdatedAt: optionalTimestamp(j.Updated),
	}
}

func reverseLookup[R comparable, W comparable](table map[R]W, want W) (R, bool) {
	for r, value := range table {
		if value == want {
			return r, true
		}
	}
	var none R
	return none, false
}
