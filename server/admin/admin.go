// Package admin implements the administration RPCs for tenants, the platform, retention and the
// store clock. Long operations run as background jobs.
//
// # Tenant isolation
//
// A tenant's key acts only for that tenant, and other tenants appear not to exist. A request with a
// platform admin key names the tenant that it acts for.
//
// # Changes
//
// Each handler reads the current rows, builds one registry.Change with its audit entry, and applies
// it at the version that the caller last read. The handler leaves the version check to the
// registry, which first looks for a repeated change_id. A retry therefore succeeds even though the
// original call has already advanced the version.
package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/server/backup"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/pagetoken"
	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/redelivery"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storetime"
)

// Config configures an Admin.
type Config struct {
	Registry registry.Registry
	Records  Records
	// List reads records, to check a new alias or the state of an in_doubt finding. Without it, no
	// alias can be added.
	List func(context.Context, storage.List) (storage.Page, error)
	// StoreTime serves ClockService. It may be nil.
	StoreTime storetime.Keeper
	// Activity holds traffic counts and event history, which are deleted with their tenant. It may
	// be nil.
	Activity activity.Store
	// Eraser removes what the store's driver keeps of a purged tenant. It may be nil.
	Eraser storage.Eraser
	// Served reports whether this server serves a tenant with this ID. The configuration file can
	// reuse a deleted tenant's ID, and that tenant's data must not be purged. The default covers
	// all IDs up to Reserved.
	Served func(claim.TenantID) bool
	// Refresh reloads this server's tenant and key cache after a change. If it fails, the next
	// periodic reload picks up the change.
	Refresh func(context.Context) error
	// Quotas reports usage and may be nil. QuotaDefaults apply where a tenant sets no limit.
	Quotas        *quota.Quotas
	QuotaDefaults quota.Limits
	// DataKeys is nil if results are not encrypted.
	DataKeys DataKeys
	Tokens   *pagetoken.Sealer
	// Owner uniquely identifies this process in the registry leases that assign background jobs to
	// servers.
	Owner string
	Clock func() time.Time
	// Pause waits, or returns the context's error.
	Pause func(context.Context, time.Duration) error
	// Redeliveries provides redelivery statistics. It may be nil.
	Redeliveries *redelivery.Meter
	// Sweeper is nil if this server does not delete expired records.
	Sweeper *sweep.Sweeper
	// Webhooks decides which addresses the tenants' webhooks can reach.
	Webhooks doubt.Network
	// WebhookCipher is nil without encryption at rest.
	WebhookCipher WebhookCipher
	// CompactTenants drops earlier versions of the tenants' rows from the store's files. It may be nil.
	CompactTenants func(context.Context) error
	// Backups is nil if backups are disabled.
	Backups *backup.Keeper
	// Restored reports whether the store was restored from a backup, which affects the policy
	// versions shown to callers. It may be nil.
	Restored func() tenant.Restored
	// Busy reports whether the server is under load, in which case retention jobs slow down. It may
	// be nil.
	Busy func() bool
	// Reserved is the largest tenant ID in the configuration file. Tenants created through the API
	// get larger IDs.
	Reserved claim.TenantID
	// LastLoaded returns the highest tenant ID that this server has loaded. A failover may have lost
	// that tenant, whose keys still work on a server that has not reloaded. LastLoaded may be nil.
	LastLoaded func() claim.TenantID
	// Configured reports whether the configuration file defines a tenant with this name. Such a
	// tenant takes precedence over one of the same name in the registry. Configured may be nil.
	Configured func(name string) bool
	// SignOnKey reports whether the sign-on settings name this API key. Its row is then kept after
	// it ends, because it leads to the keys that replaced it. SignOnKey may be nil.
	SignOnKey func(id string) bool
	// Directory tells which tenants a session's groups open. Without it, a list of sessions follows
	// API keys only.
	Directory *tenant.Directory
	// Presence lists the servers that share the store. It may be nil.
	Presence *presence.Presence
	// Logger may be nil.
	Logger *slog.Logger
}

// DataKeys manages the keys that encrypt stored results.
type DataKeys interface {
	// Rotate creates a key for new results and returns its ID.
	Rotate(ctx context.Context, id claim.TenantID, consumer string, reason registry.AuditEntry) (uint32, error)
	// Shred destroys all keys of a consumer, or of the tenant if consumer is empty. version is the
	// expected version of the consumer or tenant.
	Shred(ctx context.Context, id claim.TenantID, consumer string, version int64, reason registry.AuditEntry) error
}

// Admin implements the administration services. Create one with New.
type Admin struct {
	cfg   Config
	cache snapshotCache
	// recheckAt is when each deleted tenant is next checked for leftovers. Only Run uses it.
	recheckAt map[claim.TenantID]time.Time
}

// New checks the configuration and starts nothing.
func New(cfg Config) (*Admin, error) {
	var errs []error
	for name, missing := range map[string]bool{
		"Registry": cfg.Registry == nil, "Records": cfg.Records == nil, "Refresh": cfg.Refresh == nil, "Tokens": cfg.Tokens == nil,
		"Owner": cfg.Owner == "", "Clock": cfg.Clock == nil, "Pause": cfg.Pause == nil,
	} {
		if missing {
			errs = append(errs, fmt.Errorf("%s is missing", name))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("admin: %w", err)
	}
	if cfg.Configured == nil {
		cfg.Configured = func(string) bool { return false }
	}
	if cfg.SignOnKey == nil {
		cfg.SignOnKey = func(string) bool { return false }
	}
	if cfg.Directory == nil {
		cfg.Directory = tenant.NewDirectory(&tenant.Table{})
	}
	if cfg.Served == nil {
		cfg.Served = func(id claim.TenantID) bool { return id <= cfg.Reserved }
	}
	if cfg.LastLoaded == nil {
		cfg.LastLoaded = func() claim.TenantID { return 0 }
	}
	if cfg.Restored == nil {
		cfg.Restored = func() tenant.Restored { return tenant.Restored{} }
	}
	if cfg.Busy == nil {
		cfg.Busy = func() bool { return false }
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Admin{cfg: cfg, cache: snapshotCache{lock: make(chan struct{}, 1)}, recheckAt: map[claim.TenantID]time.Time{}}, nil
}

// Register adds the administration services to s.
func (a *Admin) Register(s *connect.Server) {
	warifuv1connect.RegisterTenantAdminServiceHandler(s, &tenantService{a})
	warifuv1connect.RegisterAliasServiceHandler(s, &aliasService{a})
	warifuv1connect.RegisterPlatformAdminServiceHandler(s, &platformService{a})
	warifuv1connect.RegisterRetentionServiceHandler(s, &retentionService{a})
	warifuv1connect.RegisterRetentionAdminServiceHandler(s, &sweepService{a})
	warifuv1connect.RegisterClockServiceHandler(s, &clockService{a})
	warifuv1connect.RegisterGroupServiceHandler(s, &groupService{a})
	warifuv1connect.RegisterSessionServiceHandler(s, &sessionService{a})
	warifuv1connect.RegisterWebhookServiceHandler(s, &webhookService{Admin: a})
	warifuv1connect.RegisterDryRunServiceHandler(s, &dryRunService{a, Methods()})
}

// Methods returns the scope that each RPC requires.
func Methods() interceptor.Methods {
	out := interceptor.Methods{
		warifuv1connect.DryRunServiceDryRunChangesProcedure: {Name: "DryRunChanges", Scope: tenant.ScopeAdminTenant, OrPlatform: true},
	}
	for scope, procedures := range map[tenant.Scope]map[string]string{
		tenant.ScopeAdminTenant: {
			warifuv1connect.TenantAdminServicePutConsumerProcedure:    "PutConsumer",
			warifuv1connect.TenantAdminServiceGetConsumerProcedure:    "GetConsumer",
			warifuv1connect.TenantAdminServiceListConsumersProcedure:  "ListConsumers",
			warifuv1connect.TenantAdminServiceDeleteConsumerProcedure: "DeleteConsumer",
			warifuv1connect.TenantAdminServiceCreateKeyProcedure:      "CreateKey",
			warifuv1connect.TenantAdminServiceRotateKeyProcedure:      "RotateKey",
			warifuv1connect.TenantAdminServiceRevokeKeyProcedure:      "RevokeKey",
			warifuv1connect.TenantAdminServiceListKeysProcedure:       "ListKeys",
			warifuv1connect.TenantAdminServiceGetUsageProcedure:       "GetUsage",
			warifuv1connect.TenantAdminServiceListAuditProcedure:      "ListAudit",
			warifuv1connect.TenantAdminServiceListFindingsProcedure:   "ListFindings",
			warifuv1connect.TenantAdminServiceUpdateFindingProcedure:  "UpdateFinding",
			warifuv1connect.TenantAdminServiceRotateDataKeyProcedure:  "RotateDataKey",
			warifuv1connect.TenantAdminServiceShredResultsProcedure:   "ShredResults",

			warifuv1connect.AliasServiceAddAliasProcedure:    "AddAlias",
			warifuv1connect.AliasServiceRemoveAliasProcedure: "RemoveAlias",

			warifuv1connect.RetentionServicePreviewRetentionProcedure:   "PreviewRetention",
			warifuv1connect.RetentionServiceApplyRetentionProcedure:     "ApplyRetention",
			warifuv1connect.RetentionServiceGetRetentionJobProcedure:    "GetRetentionJob",
			warifuv1connect.RetentionServiceUpdateRetentionJobProcedure: "UpdateRetentionJob",

			warifuv1connect.GroupServicePutGroupBindingProcedure:    "PutGroupBinding",
			warifuv1connect.GroupServiceDeleteGroupBindingProcedure: "DeleteGroupBinding",
			warifuv1connect.GroupServiceListGroupBindingsProcedure:  "ListGroupBindings",

			warifuv1connect.SessionServiceListSessionsProcedure: "ListSessions",
			warifuv1connect.SessionServiceEndSessionsProcedure:  "EndSessions",

			warifuv1connect.WebhookServiceGetWebhookProcedure:    "GetWebhook",
			warifuv1connect.WebhookServicePutWebhookProcedure:    "PutWebhook",
			warifuv1connect.WebhookServiceDeleteWebhookProcedure: "DeleteWebhook",
			warifuv1connect.WebhookServiceTestWebhookProcedure:   "TestWebhook",
		},
		tenant.ScopeAdminPlatform: {
			warifuv1connect.PlatformAdminServiceCreateTenantProcedure:  "CreateTenant",
			warifuv1connect.PlatformAdminServiceGetTenantProcedure:     "GetTenant",
			warifuv1connect.PlatformAdminServiceListTenantsProcedure:   "ListTenants",
			warifuv1connect.PlatformAdminServiceUpdateTenantProcedure:  "UpdateTenant",
			warifuv1connect.PlatformAdminServiceSuspendTenantProcedure: "SuspendTenant",
			warifuv1connect.PlatformAdminServiceResumeTenantProcedure:  "ResumeTenant",
			warifuv1connect.PlatformAdminServiceDeleteTenantProcedure:  "DeleteTenant",
			warifuv1connect.PlatformAdminServiceListJobsProcedure:      "ListJobs",
			warifuv1connect.PlatformAdminServiceGetRestoreProcedure:    "GetRestore",
			warifuv1connect.PlatformAdminServiceMarkRestoredProcedure:  "MarkRestored",
			warifuv1connect.PlatformAdminServiceAcceptRestoreProcedure: "AcceptRestore",
			warifuv1connect.ClockServiceGetClockProcedure:              "GetClock",
			warifuv1connect.ClockServiceConfirmClockProcedure:          "ConfirmClock",
			warifuv1connect.ClockServiceRepairClockProcedure:           "RepairClock",
			warifuv1connect.PlatformAdminServiceStartBackupProcedure:   "StartBackup",
			warifuv1connect.PlatformAdminServiceListBackupsProcedure:   "ListBackups",
			warifuv1connect.PlatformAdminServiceDeleteBackupProcedure:  "DeleteBackup",

			warifuv1connect.RetentionAdminServiceGetSweepProcedure:     "GetSweep",
			warifuv1connect.RetentionAdminServicePauseSweepProcedure:   "PauseSweep",
			warifuv1connect.RetentionAdminServiceResumeSweepProcedure:  "ResumeSweep",
			warifuv1connect.RetentionAdminServiceRunSweepProcedure:     "RunSweep",
			warifuv1connect.RetentionAdminServicePreviewSweepProcedure: "PreviewSweep",
		},
	} {
		for procedure, name := range procedures {
			out[procedure] = &interceptor.Method{Name: name, Scope: scope}
		}
	}
	return out
}

type tenantService struct{ *Admin }

type platformService struct{ *Admin }
