package stores

import (
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// Configured returns a function for settle.Config, given the tenants of the configuration file.
func Configured(tenants *tenant.Table) func(claim.TenantID) bool {
	return func(id claim.TenantID) bool {
		_, ok := tenants.TenantByID(id)
		return ok
	}
}
