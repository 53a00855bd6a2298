package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/grpcreflect/v2"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	adminapi "github.com/warifu/warifu/server/admin"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/activitysvc"
	"github.com/warifu/warifu/server/internal/claimadmin"
	"github.com/warifu/warifu/server/internal/claimsvc"
	"github.com/warifu/warifu/server/internal/historysvc"
	"github.com/warifu/warifu/server/internal/overviewsvc"
	"github.com/warifu/warifu/server/internal/plansvc"
	"github.com/warifu/warifu/server/internal/problemsvc"
	"github.com/warifu/warifu/server/internal/tenantmetrics"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
)

// methods returns the required API key scope and the overload priority of each core RPC. An RPC
// without an entry is not served.
func methods() interceptor.Methods {
	reflection := &interceptor.Method{Name: "ServerReflectionInfo"}
	return interceptor.Methods{
		warifuv1connect.ClaimServiceClaimProcedure:         {Name: "Claim", Waits: true, Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Claim},
		warifuv1connect.ClaimServiceBatchClaimProcedure:    {Name: "BatchClaim", Batch: true, Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Claim},
		warifuv1connect.ClaimServiceCompleteProcedure:      {Name: "Complete", Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Finish},
		warifuv1connect.ClaimServiceBatchCompleteProcedure: {Name: "BatchComplete", Batch: true, Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Finish},
		warifuv1connect.ClaimServiceExtendProcedure:        {Name: "Extend", Batch: true, Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Finish},
		warifuv1connect.ClaimServiceReleaseProcedure:       {Name: "Release", Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Finish},
		warifuv1connect.ClaimServiceSaveProcedure:          {Name: "Save", Batch: true, Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Finish},
		// Reconciliation can wait, so its priority is below claims and completions.
		warifuv1connect.ClaimServiceReconcileProcedure:            {Name: "Reconcile", Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Read},
		warifuv1connect.ClaimServiceGetPolicyProcedure:            {Name: "GetPolicy", Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Read},
		warifuv1connect.ClaimServiceLookupProcedure:               {Name: "Lookup", Tenant: true, Scope: tenant.ScopeRead, Class: overload.Read},
		warifuv1connect.ClaimAdminServiceListClaimsProcedure:      {Name: "ListClaims", Scope: tenant.ScopeRead, Class: overload.Console},
		warifuv1connect.ClaimAdminServiceResolveClaimProcedure:    {Name: "ResolveClaim", Scope: tenant.ScopeResolve, Class: overload.Console},
		warifuv1connect.ClaimAdminServiceForgetClaimProcedure:     {Name: "ForgetClaim", Scope: tenant.ScopeResolve, Class: overload.Console},
		warifuv1connect.ClaimAdminServiceResolveClaimsProcedure:   {Name: "ResolveClaims", Scope: tenant.ScopeResolve, Class: overload.Console},
		warifuv1connect.ClaimAdminServiceAssignClaimProcedure:     {Name: "AssignClaim", Scope: tenant.ScopeResolve, Class: overload.Console},
		warifuv1connect.ClaimAdminServiceListAssignmentsProcedure: {Name: "ListAssignments", Scope: tenant.ScopeRead, Class: overload.Console},
		warifuv1connect.ClaimFileServiceExportClaimFileProcedure:  {Name: "ExportClaimFile", Scope: tenant.ScopeRead, Class: overload.Console},
		warifuv1connect.ClaimFileServiceResolveClaimFileProcedure: {Name: "ResolveClaimFile", Scope: tenant.ScopeResolve, Class: overload.Console},
		warifuv1connect.PlanServicePlanWindowProcedure:            {Name: "PlanWindow", Scope: tenant.ScopeRead, Class: overload.Console},
		warifuv1connect.PlanServicePlanSizeProcedure:              {Name: "PlanSize", Scope: tenant.ScopeRead, Class: overload.Console},
		warifuv1connect.PlanServicePlanCapacityProcedure:          {Name: "PlanCapacity", Scope: tenant.ScopeRead, Class: overload.Console},
		warifuv1connect.PlanServicePlanRetentionProcedure:         {Name: "PlanRetention", Scope: tenant.ScopeRead, Class: overload.Console},
		reflectionProcedureV1:                                     reflection,
		reflectionProcedureV1Alpha:                                reflection,
	}
}

// reportingMethods returns the procedures that read or erase statistics and history. They require
// Config.Platform.
func reportingMethods() interceptor.Methods {
	return interceptor.Methods{
		warifuv1connect.OverviewServiceGetOverviewProcedure: {Name: "GetOverview", Scope: tenant.ScopeRead, OrPlatform: true, Class: overload.Console},
		warifuv1connect.OverviewServiceListRepeatsProcedure: {Name: "ListRepeats", Scope: tenant.ScopeRead, Class: overload.Console},
		warifuv1connect.OverviewServiceListServersProcedure: {Name: "ListServers", Scope: tenant.ScopeAdminPlatform, Class: overload.Console},

		warifuv1connect.HistoryServiceExplainEventProcedure:           {Name: "ExplainEvent", Scope: tenant.ScopeRead, Class: overload.Console},
		warifuv1connect.ErasureServiceEraseEventProcedure:             {Name: "EraseEvent", Scope: tenant.ScopeAdminTenant, Class: overload.Console},
		warifuv1connect.ProblemServiceListProblemsProcedure:           {Name: "ListProblems", Scope: tenant.ScopeRead, Class: overload.Console},
		warifuv1connect.ActivityServiceGetTrafficProcedure:            {Name: "GetTraffic", Scope: tenant.ScopeRead, OrPlatform: true, Class: overload.Console},
		warifuv1connect.ActivityServiceListMonthlyUsageProcedure:      {Name: "ListMonthlyUsage", Scope: tenant.ScopeAdminPlatform, Class: overload.Console},
		warifuv1connect.ActivityServiceGetInstallationStatusProcedure: {Name: "GetInstallationStatus", Scope: tenant.ScopeAdminPlatform, Class: overload.Console},
	}
}

const (
	reflectionProcedureV1      = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
	reflectionProcedureV1Alpha = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"
)

// register builds the dispatcher: interceptors, services and reflection.
func (s *Server) register(cfg *Config) error {
	table := methods()
	if s.admin != nil {
		maps.Copy(table, adminapi.Methods())
		maps.Copy(table, reportingMethods())
		table[tenantmetrics.Path] = tenantmetrics.Method()
	}
	for _, method := range table {
		s.stats.Metrics.UnknownFields(method.Name) // export the counter at zero, so that its first increase is visible
	}
	chain, err := s.outerInterceptors(cfg, table)
	if err != nil {
		return err
	}
	if s.syncer != nil {
		chain = append(chain, interceptor.Fresh(s.syncer.Stale))
	}
	if s.quotas != nil {
		chain = append(chain, interceptor.Quota(s.quotas, s.quotaDefaults, s.limiter))
	}
	s.claims = claimsvc.New(claimsvc.Config{
		Store: s.store, Directory: s.directory, Syncer: s.syncer, Registry: s.registry, Journal: cfg.Journal, Clock: s.clock,
		Arbiter: s.arbiter, Breaker: s.breaker, Limiter: s.limiter, Quotas: s.quotas, QuotaDefaults: s.quotaDefaults,
		Metrics: s.stats.Metrics, Meter: s.meter, Stats: &s.stats, StoreTime: s.storeTime,
		UndeclaredWindowMax: cmp.Or(cfg.UndeclaredWindowMax, UndeclaredWindowMaxDefault),
	})
	chain = append(chain, s.claims.Limit(), interceptor.Deadline(cfg.CallTimeout), interceptor.ResolveAliases(s.directory))
	s.connect = connect.NewServer(chain...)
	if s.admin != nil {
		s.tenantMetrics = tenantmetrics.New(tenantmetrics.Config{
			Interceptors: chain, Directory: s.directory, Traffic: s.stats.Traffic, Usage: s.usage, QuotaDefaults: s.quotaDefaults,
		})
	}
	s.registerServices(cfg)
	grpcreflect.Register(s.connect)
	// With a handler, unknown methods reach the RequestID interceptor, which rejects them.
	s.connect.SetUnknownHandler(func(context.Context, connect.Spec, connect.ServerStream) error { return nil })
	for spec := range s.connect.Specs() {
		if table[spec.Procedure] == nil {
			return fmt.Errorf("%s is registered, but has no entry in the method table that defines its scope", spec.Procedure)
		}
	}
	return nil
}

func (s *Server) registerServices(cfg *Config) {
	warifuv1connect.RegisterClaimServiceHandler(s.connect, s.claims)
	var consumers storage.ConsumerIndex
	if cfg.Platform != nil {
		consumers = cfg.Platform.Consumers
	}
	claimAdmin := claimadmin.New(claimadmin.Config{
		Store: s.store, Consumers: consumers, Directory: s.directory, Registry: s.registry, Quotas: s.quotas, Tokens: s.tokens, Logger: s.logger,
	})
	warifuv1connect.RegisterClaimAdminServiceHandler(s.connect, claimAdmin)
	warifuv1connect.RegisterClaimFileServiceHandler(s.connect, claimAdmin)
	warifuv1connect.RegisterPlanServiceHandler(s.connect, plansvc.New(plansvc.Config{
		Directory: s.directory, Redeliveries: s.stats.Redeliveries, Clock: s.clock,
	}))
	if s.admin == nil {
		return
	}
	s.admin.Register(s.connect)
	warifuv1connect.RegisterErasureServiceHandler(s.connect, s.erasure)
	warifuv1connect.RegisterActivityServiceHandler(s.connect, activitysvc.New(activitysvc.Config{
		Traffic: s.stats.Traffic, Directory: s.directory, Store: s.store, Registry: s.registry, Journal: cfg.Journal,
		Tokens: s.tokens, Clock: s.clock, Logger: s.logger,
	}))
	warifuv1connect.RegisterProblemServiceHandler(s.connect, problemsvc.New(s.directory, s.stats.Deliveries))
	warifuv1connect.RegisterHistoryServiceHandler(s.connect, historysvc.New(historysvc.Config{
		Store: s.store, Consumers: cfg.Platform.Consumers, Deliveries: s.stats.Deliveries, Directory: s.directory,
	}))
	warifuv1connect.RegisterOverviewServiceHandler(s.connect, overviewsvc.New(overviewsvc.Config{
		Name: s.name, Directory: s.directory, Quotas: s.quotas, QuotaDefaults: s.quotaDefaults,
		Overview: s.stats.Overview, Presence: s.presence, Repeats: s.stats.Repeats, Clock: s.clock,
		Traffic: s.stats.Traffic, Usage: s.usage,
	}))
}

// outerInterceptors returns the first interceptors that a call passes, up to and including
// authentication.
func (s *Server) outerInterceptors(cfg *Config, table interceptor.Methods) (chain []connect.ServerInterceptor, err error) {
	if s.meter, err = interceptor.NewMeter(cfg.Registry, table, cfg.Clock, cfg.Tracer != nil); err != nil {
		return nil, fmt.Errorf("register metrics: %w", err)
	}
	chain = []connect.ServerInterceptor{interceptor.RequestID(table, cfg.Clock)}
	if cfg.Tracer != nil {
		spans, annotate, err := interceptor.Trace(table, cfg.Tracer)
		if err != nil {
			return nil, err
		}
		chain = []connect.ServerInterceptor{spans, chain[0], annotate}
	}
	return append(chain,
		interceptor.Log(cfg.Logger, cfg.Clock, cfg.EventHashKey),
		s.meter.Intercept,
		interceptor.Recover(cfg.Logger),
		s.reloadIfOverdue,
		interceptor.Authenticate(cfg.Directory, s.throttle, s.catchUp),
	), nil
}

// cacheOverdue is the time within which a change must reach every server.
const cacheOverdue = 5 * time.Second

// reloadIfOverdue keeps a server that was paused from authenticating with its old cache, whose tenant
// IDs a failover may have given to other tenants. It does not wait during an outage.
func (s *Server) reloadIfOverdue(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		if s.syncer != nil && s.syncer.Age() > cacheOverdue {
			_ = s.syncer.RefreshForName(ctx) // if it fails, the cached keys apply
		}
		return next(ctx, spec, stream)
	}
}

// catchUp waits until the tenant and key cache includes the changes that other servers have made.
func (s *Server) catchUp(ctx context.Context) error {
	if s.syncer == nil {
		return nil
	}
	return s.syncer.CatchUp(ctx)
}
