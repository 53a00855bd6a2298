package wire

import (
	"context"

	adminapi "github.com/warifu/warifu/server/admin"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/tenant"
)

// Actor is an administrative call and the tenant that it acts on.
type Actor struct {
	Call   *interceptor.Call
	Tenant *tenant.Tenant
}

// ResolveActor resolves the tenant field of a request. For a tenant's API key,
// every other tenant is reported as not found.
func ResolveActor(ctx context.Context, directory *tenant.Directory, name string) (*Actor, error) {
	call := interceptor.CallFrom(ctx)
	own := call.Principal.Tenant
	switch {
	case own != nil && (name == "" || name == own.Name):
		return &Actor{call, own}, nil
	case own == nil && name == "":
		return nil, fault.Invalid("tenant", "the name of the tenant to act for when you use a platform admin key")
	case own == nil:
		if t, ok := directory.Tenant(name); ok {
			return &Actor{call, t}, nil
		}
	}
	return nil, adminapi.ErrNoTenant
}
