// Package claimadmin implements warifu.v1.ClaimAdminService, with which operators list, assign,
// resolve and forget claims, and warifu.v1.ClaimFileService. Every change is written to the audit log
// before it is applied.
package claimadmin

import (
	"log/slog"

	"github.com/warifu/warifu/server/pagetoken"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

// Config holds the dependencies of a Service. Each is required unless marked optional.
type Config struct {
	Store     storage.Store
	Consumers storage.ConsumerIndex // optional, but without it a key with a consumer prefix must name a consumer
	Directory *tenant.Directory
	Registry  registry.Registry // optional, but changes are rejected without its audit log
	Quotas    *quota.Quotas     // optional
	Tokens    *pagetoken.Sealer
	Logger    *slog.Logger
}

// Service implements warifuv1connect.ClaimAdminServiceHandler.
type Service struct {
	cfg Config
	// largeStep is held during a large step of a search. All searches together thus keep at most one
	// core and one database connection busy.
	largeStep chan struct{}
}

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg: cfg, largeStep: make(chan struct{}, 1)} }
