package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/storage/storagetest"
)

// planned wraps a request in the PlannedChange field of its type.
func planned(request proto.Message) *warifuv1.PlannedChange {
	change := &warifuv1.PlannedChange{}
	fields := change.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); field.Message() == request.ProtoReflect().Descriptor() {
			change.ProtoReflect().Set(field, protoreflect.ValueOfMessage(request.ProtoReflect()))
		}
	}
	return change
}

// dryRun returns the refusals, and fails the test if anything was stored.
func (in *installation) dryRun(key string, requests ...proto.Message) []*warifuv1.RefusedChange {
	in.t.Helper()
	req := &warifuv1.DryRunChangesRequest{Reason: "a test"}
	for _, r := range requests {
		req.Changes = append(req.Changes, planned(r))
	}
	before := orPanic(in.registryStore.Load(in.t.Context(), 0)).Revision
	res, err := warifuv1connect.NewDryRunServiceClient(in.connectClient(key)).DryRunChanges(in.t.Context(), req)
	if err != nil {
		in.t.Fatal(err)
	}
	if after := orPanic(in.registryStore.Load(in.t.Context(), 0)).Revision; after != before {
		in.t.Errorf("the registry went from revision %d to %d", before, after)
	}
	return res.GetRefused()
}

func numbered(n int, request func(name string) proto.Message) (all []proto.Message) {
	for i := range n {
		all = append(all, request(fmt.Sprint("name-", i)))
	}
	return all
}

// With the race detector on a busy machine, the largest dry run outlasts the call timeout. A fake clock does not advance meanwhile.
func TestDryRunChecksEachChangeAfterTheEarlierOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, checkDependentChanges)
}

func checkDependentChanges(t *testing.T) {
	const (
		invalid      = warifuv1.Reason_REASON_INVALID_FIELD
		precondition = warifuv1.Reason_REASON_PRECONDITION
	)
	in := newInstallation(t)
	start := []proto.Message{&warifuv1.CreateTenantRequest{Name: "new"}, &warifuv1.PutConsumerRequest{Tenant: "new", Name: "pay"}}
	for name, c := range map[string]struct {
		then []proto.Message
		want warifuv1.Reason // of the last change, which must be the only one refused
	}{
		"consumer name": {[]proto.Message{&warifuv1.PutConsumerRequest{Tenant: "new", Name: "a b"}}, invalid},
		"long note":     {[]proto.Message{&warifuv1.PutConsumerRequest{Tenant: "new", Name: "c", Note: strings.Repeat("x", 5000)}}, invalid},
		"quota":         {[]proto.Message{&warifuv1.CreateTenantRequest{Name: "other", Quotas: &warifuv1.Quotas{InDoubtMax: -7}}}, invalid},
		"webhook":       {[]proto.Message{&warifuv1.PutWebhookRequest{Tenant: "new", Url: "ftp://127.0.0.1/"}}, invalid},
		"tenant twice":  {start[:1], warifuv1.Reason_REASON_ALREADY_EXISTS},
		"stale version": {start[1:], warifuv1.Reason_REASON_CONFLICT},
		"unknown kind":  {[]proto.Message{&warifuv1.GetUsageRequest{}}, invalid},
		"deletion after an alias": {[]proto.Message{
			&warifuv1.AddAliasRequest{Tenant: "new", Consumer: "pay", Alias: "charge"},
			&warifuv1.DeleteConsumerRequest{Tenant: "new", Name: "pay", Change: changeAtVersion(2)},
		}, precondition},
		// The last three rows each exceed a limit by one: 16 aliases, 1,000 keys, and
		// 10,000 consumers including "pay".
		"aliases": {numbered(17, func(name string) proto.Message {
			return &warifuv1.AddAliasRequest{Tenant: "new", Consumer: "pay", Alias: name}
		}), precondition},
		"keys": {numbered(1001, func(name string) proto.Message {
			return &warifuv1.CreateKeyRequest{Tenant: "new", Note: name, Scopes: []string{"claim"}}
		}), precondition},
		"consumers": {numbered(10_000, func(name string) proto.Message {
			return &warifuv1.PutConsumerRequest{Tenant: "new", Name: name}
		}), precondition},
	} {
		all := slices.Concat(start, c.then)
		refused := in.dryRun("platform", all...)
		if len(refused) != 1 || int(refused[0].GetIndex()) != len(all)-1 || refused[0].GetError().GetInfo().GetReason() != c.want {
			t.Errorf("%s: got %v, want %v for change %d", name, refused, c.want, len(all)-1)
		}
	}
}

// The timeout passes while the change is checked, so the read of its result from the draft fails.
func TestDryRunThatTimesOutReportsNothingAsApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		in := newInstallation(t)
		in.createTenant("acme", nil)
		in.injectFaults(func(ctx context.Context, _ storagetest.Call) storagetest.Fault {
			<-ctx.Done()
			return storagetest.Fault{}
		})
		change := &warifuv1.PutConsumerRequest{Tenant: "acme", Name: "pay", Policy: &warifuv1.ConsumerPolicy{RedeliveryWindow: durationpb.New(time.Hour)}}
		req := &warifuv1.DryRunChangesRequest{Reason: "a test", Changes: []*warifuv1.PlannedChange{planned(change)}}
		_, err := warifuv1connect.NewDryRunServiceClient(in.connectClient("platform")).DryRunChanges(t.Context(), req)
		if info := errorInfo(t, err); info.GetReason() != warifuv1.Reason_REASON_STORE_UNAVAILABLE || !info.GetNotApplied() {
			t.Errorf("got %v (%v), want STORE_UNAVAILABLE and nothing applied", info, err)
		}
	})
}

func TestDryRunLeavesNoTraceInTheServersCache(t *testing.T) {
	t.Parallel()
	in := newAliasFixture(t)
	acme := orPanic(in.platformAdmin("platform").GetTenant(t.Context(), &warifuv1.GetTenantRequest{Name: "acme"})).GetTenant()
	key := orPanic(in.tenantAdmin("acme").ListKeys(t.Context(), &warifuv1.ListKeysRequest{})).GetKeys()[0]
	changes := []proto.Message{
		&warifuv1.CreateTenantRequest{Name: "new"},
		&warifuv1.UpdateTenantRequest{Name: "acme", Note: "changed", Change: changeAtVersion(acme.GetVersion())},
		&warifuv1.PutGroupBindingRequest{Tenant: "acme", Group: "g", Scopes: []string{"read"}},
		&warifuv1.DeleteGroupBindingRequest{Tenant: "acme", Group: "g", Change: changeAtVersion(acme.GetVersion() + 2)}, // the two changes above each raise the version
		&warifuv1.AddAliasRequest{Tenant: "acme", Consumer: "old", Alias: "young"},
		&warifuv1.RemoveAliasRequest{Tenant: "acme", Alias: "young"},
		&warifuv1.DeleteConsumerRequest{Tenant: "acme", Name: "old", Change: changeAtVersion(2)},
		&warifuv1.RevokeKeyRequest{Tenant: "acme", Id: key.GetId(), Change: changeAtVersion(key.GetVersion())},
	}
	for run := range 2 {
		if refused := in.dryRun("platform", changes...); len(refused) > 0 {
			t.Fatalf("run %d refused %v, want nothing", run, refused)
		}
	}
	if got := orPanic(in.tenantAdmin("acme").ListKeys(t.Context(), &warifuv1.ListKeysRequest{})).GetKeys()[0]; got.GetRevokedAt() != nil {
		t.Errorf("the key is shown as revoked: %v", got)
	}
}

func TestDryRunRequiresTheScopeOfEachChange(t *testing.T) {
	t.Parallel()
	in := newAliasFixture(t)
	in.keys["tenants only"] = in.platformKey("admin:platform")
	for key, changes := range map[string][]proto.Message{
		"tenants only": {&warifuv1.CreateTenantRequest{Name: "new"}, &warifuv1.PutConsumerRequest{Tenant: "new", Name: "pay"}},
		"acme":         {&warifuv1.PutConsumerRequest{Name: "pay"}, &warifuv1.CreateTenantRequest{Name: "new"}},
	} {
		refused := in.dryRun(key, changes...)
		if len(refused) != 1 || refused[0].GetIndex() != 1 || refused[0].GetError().GetInfo().GetReason() != warifuv1.Reason_REASON_PERMISSION_DENIED {
			t.Errorf("%s: refused %v, want only the second change, with PERMISSION_DENIED", key, refused)
		}
	}
}

// Each kind of change must get the same response for another tenant's resources as for
// resources that do not exist, with and without the tenant field.
func TestDryRunRevealsNoOtherTenant(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	victim := in.createVictimTenant()
	in.createTenant("intruder", map[string][]string{"intruder": {"claim", "read", "resolve", "admin:tenant"}})
	kinds := (&warifuv1.PlannedChange{}).ProtoReflect().Descriptor().Fields()
	for i := range kinds.Len() {
		for _, with := range [][]protoreflect.Name{nil, {"tenant"}} {
			try := func(named resourceNames) string {
				request := (&warifuv1.PlannedChange{}).ProtoReflect().Mutable(kinds.Get(i)).Message()
				in.fillRequest(request, &named, with)
				refused := in.dryRun("intruder", request.Interface())
				if len(refused) == 0 {
					return "accepted"
				}
				return named.normalize(t, fmt.Sprintf("%q", refused[0].GetError().GetMessage()))
			}
			if got, want := try(victim), try(absentNames(victim)); got != want || with != nil && got == "accepted" {
				t.Errorf("%s with %v, naming another tenant's resources: %s\nnaming absent ones: %s\nwant the same error", kinds.Get(i).Name(), with, got, want)
			}
		}
	}
}
