package server_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func (in *installation) groups(key string) warifuv1connect.GroupServiceClient {
	return warifuv1connect.NewGroupServiceClient(in.connectClient(key))
}

// putBinding gives the members of a single sign-on group the scopes in a tenant. key names the
// caller's API key, and version is the binding's expected version, or 0 for a new binding.
func (in *installation) putBinding(key, tenant, group string, version int64, scopes ...string) (*warifuv1.GroupBinding, error) {
	res, err := in.groups(key).PutGroupBinding(in.t.Context(), &warifuv1.PutGroupBindingRequest{
		Tenant: tenant, Group: group, Scopes: scopes, Change: changeAtVersion(version),
	})
	return res.GetBinding(), err
}

func (in *installation) bindGroup(tenant, group string, scopes ...string) *warifuv1.GroupBinding {
	in.t.Helper()
	b, err := in.putBinding("platform", tenant, group, 0, scopes...)
	if err != nil {
		in.t.Fatal(err)
	}
	return b
}

func (in *installation) wantBindings(want string) {
	in.t.Helper()
	res, err := in.groups("platform").ListGroupBindings(in.t.Context(), &warifuv1.ListGroupBindingsRequest{Tenant: "acme"})
	var got []string
	for _, b := range res.GetBindings() {
		got = append(got, fmt.Sprint(b.GetGroup(), b.GetScopes()))
	}
	if err != nil || strings.Join(got, " ") != want {
		in.t.Fatalf("bindings %v, %v; want %s", got, err, want)
	}
}

func TestGroupBindingCannotEscalatePrivileges(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	acme := in.createTenant("acme", map[string][]string{"admin": {"admin:tenant", "read"}})
	in.keys["bootstrap"] = in.platformKey("admin:platform", "admin:tenant")
	in.keys["support"] = in.platformKey("admin:tenant", "read")
	text, key := tenant.NewKey("test") // the API creates no admin key with a prefix
	in.keys["prefix"] = text
	_, err := in.registryStore.Apply(t.Context(), registry.Change{
		ID: registry.NewID(), Audit: []registry.AuditEntry{{Actor: "test", Action: "test"}},
		Keys: []registry.Write[registry.Key]{registry.Put(registry.Key{
			ID: key.ID, Tenant: claim.TenantID(acme.GetId()), Secret: key.SecretSHA256, Scopes: []string{"admin:tenant", "read"}, ConsumerPrefix: "a",
		})},
	})
	if err != nil {
		t.Fatal(err)
	}
	b := in.bindGroup("acme", "devs", "claim", "resolve")

	// A new binding needs a platform admin key that has the bound scopes. A key with a
	// prefix cannot change a binding.
	for _, denied := range []struct {
		key, group string
		version    int64
		scopes     string
	}{
		{"admin", "another team", 0, "read"},
		{"support", "another team", 0, "read"},
		{"bootstrap", "new", 0, "read"},
		{"prefix", "devs", b.GetVersion(), "read"},
	} {
		_, err := in.putBinding(denied.key, "acme", denied.group, denied.version, denied.scopes)
		mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
	}
	// A tenant admin may keep a scope that it lacks, but not add one.
	if b, err = in.putBinding("admin", "", "devs", b.GetVersion(), "resolve", "read", "read"); err != nil {
		t.Fatal(err)
	}
	_, err = in.putBinding("admin", "", "devs", b.GetVersion(), "read", "claim")
	mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
	// Each row is a group name followed by scopes.
	for _, bad := range [][]string{{"g"}, {"g", "admin:platform"}, {"g", "write"}, {"", "read"}, {" g", "read"}, {"a\u202eb", "read"}} {
		_, err = in.putBinding("platform", "acme", bad[0], 0, bad[1:]...)
		mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	}
	in.wantBindings("devs[read resolve]")
}

func TestBindingChangesApplyOnce(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", nil)
	api := in.groups("platform")
	put := &warifuv1.PutGroupBindingRequest{
		Tenant: "acme", Group: "devs", Scopes: []string{"read"}, Change: &warifuv1.Change{Reason: "r", ChangeId: uuid.New().String(), DryRun: true},
	}
	var version int64
	// A dry run, the change, and a resend.
	for _, want := range []string{"", "devs[read]", "devs[read]"} {
		res, err := api.PutGroupBinding(ctx, put)
		if err != nil {
			t.Fatal(err)
		}
		in.wantBindings(want)
		version, put.Change.DryRun = res.GetBinding().GetVersion(), false
	}
	// Creating the same binding again is a conflict, but concurrent changes to other groups are not.
	_, err := in.putBinding("platform", "acme", "devs", 0, "resolve")
	mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)

	var others sync.WaitGroup
	for _, group := range []string{"a", "b", "c"} {
		others.Go(func() {
			if _, err := in.putBinding("platform", "acme", group, 0, "read"); err != nil {
				t.Error(err)
			}
		})
	}
	others.Wait()
	unbind := &warifuv1.DeleteGroupBindingRequest{
		Tenant: "acme", Group: "devs", Change: &warifuv1.Change{Reason: "r", ChangeId: uuid.New().String(), ExpectedVersion: version},
	}
	for range 2 { // the second is a resend
		if _, err := api.DeleteGroupBinding(ctx, unbind); err != nil {
			t.Fatal(err)
		}
	}
	unbind.Change.ChangeId = ""
	_, err = api.DeleteGroupBinding(ctx, unbind)
	mustFailWith(t, err, warifuv1.Reason_REASON_NOT_FOUND)
	in.wantBindings("a[read] b[read] c[read]")

	log, err := in.tenantAdmin("platform").ListAudit(ctx, &warifuv1.ListAuditRequest{Tenant: "acme"})
	var actions []string
	for _, e := range log.GetEntries() {
		if e.GetTarget() == "devs" {
			actions = append(actions, e.GetAction())
		}
	}
	if err != nil || !slices.Equal(actions, []string{"group.unbind", "group.bind"}) {
		t.Errorf("audit actions = %v, %v, want one bind and one unbind", actions, err)
	}
	// Add to the three bindings until the tenant reaches its limit.
	for i := 3; i < registry.GroupBindingsMax; i++ {
		in.bindGroup("acme", fmt.Sprintf("%0*d", registry.GroupBytesMax, i), "read")
	}
	_, err = in.putBinding("platform", "acme", "one more", 0, "read")
	mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
}
