package server_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/storage/registry"
)

func TestKeyForAllTenantsMustBeAskedForByName(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.createTenant("acme", map[string][]string{"admin": {"admin:tenant"}})
	create := func(caller, tenant string, allTenants bool, scopes ...string) error {
		_, err := in.tenantAdmin(caller).CreateKey(t.Context(), &warifuv1.CreateKeyRequest{
			Tenant: tenant, AllTenants: allTenants, Scopes: scopes, Change: changeAtVersion(0),
		})
		return err
	}
	for _, err := range []error{
		create("platform", "", false, "read", "resolve"), create("platform", "", false, "admin:tenant"),
		create("platform", "acme", true, "read"), create("admin", "", true, "read"),
	} {
		mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	}
	for i, err := range []error{create("platform", "", true, "read"), create("platform", "", false, "admin:platform"), create("admin", "", false, "read")} {
		if err != nil {
			t.Errorf("request %d: %v, want a key", i, err)
		}
	}
}

// revokeAs revokes one of the installation's named keys with another.
func (in *installation) revokeAs(caller, name string) error {
	_, err := in.tenantAdmin(caller).RevokeKey(in.t.Context(), &warifuv1.RevokeKeyRequest{Id: in.keyID(name), Change: changeAtVersion(0)})
	return err
}

func (in *installation) rotatePlatformKey(name string, overlap time.Duration) (secret string) {
	return orPanic(in.tenantAdmin(name).RotateKey(in.t.Context(), &warifuv1.RotateKeyRequest{
		Id: in.keyID(name), Overlap: durationpb.New(overlap), Change: changeAtVersion(0),
	})).GetSecret()
}

func TestLastPlatformKeyCannotBeRevoked(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	// None of these can take the place of the platform admin key.
	in.keys["revoked"] = in.platformKey("admin:platform", "admin:tenant")
	in.platformKey("admin:tenant", "read")
	in.platformKey("admin:platform") // cannot create keys
	orPanic(in.tenantAdmin("platform").CreateKey(ctx, &warifuv1.CreateKeyRequest{
		Scopes: []string{"admin:platform", "admin:tenant"}, ExpiresAt: timestamppb.New(in.clock.Now().Add(time.Minute)), Change: changeAtVersion(0),
	}))
	in.clock.Advance(time.Minute)
	if err := in.revokeAs("platform", "revoked"); err != nil {
		t.Fatal(err)
	}

	mustFailWith(t, in.revokeAs("platform", "platform"), warifuv1.Reason_REASON_PRECONDITION)
	_, err := in.tenantAdmin("platform").RevokeKey(ctx, &warifuv1.RevokeKeyRequest{Id: in.keyID("platform"), Change: &warifuv1.Change{Reason: "r", DryRun: true}})
	mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)

	// After a rotation, the old key may go, but not the new one.
	in.keys["new"] = in.rotatePlatformKey("platform", time.Hour)
	mustFailWith(t, in.revokeAs("platform", "new"), warifuv1.Reason_REASON_PRECONDITION)
	if err := in.revokeAs("platform", "platform"); err != nil {
		t.Errorf("revoking the rotated key: %v, want success", err)
	}
}

func TestLeakedLastPlatformKeyCanBeReplacedAtOnce(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.keys["new"] = in.rotatePlatformKey("platform", 0)
	_, err := in.tenantAdmin("platform").ListKeys(t.Context(), &warifuv1.ListKeysRequest{})
	mustFailWith(t, err, warifuv1.Reason_REASON_UNAUTHENTICATED)
	if _, err := in.tenantAdmin("new").ListKeys(t.Context(), &warifuv1.ListKeysRequest{}); err != nil {
		t.Errorf("the new key: %v, want it accepted", err)
	}
}

// overtakenRegistry runs a function before the next change of a key.
type overtakenRegistry struct {
	registry.Registry
	first atomic.Pointer[func()]
}

func (r *overtakenRegistry) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	if len(c.Keys) > 0 {
		if run := r.first.Swap(nil); run != nil {
			(*run)()
		}
	}
	return r.Registry.Apply(ctx, c)
}

func TestConcurrentRevocationsLeaveOnePlatformKey(t *testing.T) {
	t.Parallel()
	reg := &overtakenRegistry{}
	in := newInstallation(t, func(c *server.Config) { reg.Registry, c.Platform.Registry = c.Platform.Registry, reg })
	in.keys["second"] = in.platformKey("admin:platform", "admin:tenant")
	reg.first.Store(new(func() {
		if err := in.revokeAs("second", "second"); err != nil {
			t.Errorf("the revocation that commits first: %v, want success", err)
		}
	}))
	mustFailWith(t, in.revokeAs("platform", "platform"), warifuv1.Reason_REASON_CONFLICT)
	mustFailWith(t, in.revokeAs("platform", "platform"), warifuv1.Reason_REASON_PRECONDITION)
}
