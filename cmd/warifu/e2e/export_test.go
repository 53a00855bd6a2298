package e2e

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// installation is a server with a platform admin key. Its only tenants are those of
// its configuration file.
type installation struct {
	*workDir
	url, configuredKey string
	tenantAdmin        warifuv1connect.TenantAdminServiceClient
	platformAdmin      warifuv1connect.PlatformAdminServiceClient
}

func newInstallation(t *testing.T) *installation {
	t.Helper()
	f := newWorkDir(t)
	key := f.bootstrap("--data", f.path("data")).Key
	server := f.serve("--data", f.path("data"))
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+key)
	conn := client.Authorized(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, server.url, key)
	return &installation{f, server.url, server.key, warifuv1connect.NewTenantAdminServiceClient(conn), warifuv1connect.NewPlatformAdminServiceClient(conn)}
}

// export runs `warifu export` and returns the path of its output, after checking that applying that
// file to the same server would change nothing.
func (s *installation) export(args ...string) string {
	s.t.Helper()
	got := s.warifu(append([]string{"export"}, args...)...)
	got.Want(s.t, exit.OK, "", "")
	path := s.write("export.yaml", got.Stdout)
	s.warifu(append([]string{"apply", "-f", path, "--prune", "--dry-run"}, args...)...).Want(s.t, exit.OK, "no change", "")
	return path
}

// serverAssignedFields are the fields that no file can carry.
var serverAssignedFields = []protoreflect.Name{"id", "state", "version", "created_at", "updated_at", "policy_version"}

// state returns a tenant and its consumers without their assigned fields.
func (s *installation) state(tenant string) []proto.Message {
	s.t.Helper()
	found, err := s.platformAdmin.GetTenant(s.t.Context(), &warifuv1.GetTenantRequest{Name: tenant})
	s.must(found, err)
	page, err := s.tenantAdmin.ListConsumers(s.t.Context(), &warifuv1.ListConsumersRequest{Tenant: tenant, PageSize: 500})
	s.must(page, err)
	all := []proto.Message{found.GetTenant()}
	for _, c := range page.GetConsumers() {
		all = append(all, c)
	}
	for _, m := range all {
		for _, name := range serverAssignedFields {
			if field := m.ProtoReflect().Descriptor().Fields().ByName(name); field != nil {
				m.ProtoReflect().Clear(field)
			}
		}
	}
	return all
}

func (s *installation) must(_ proto.Message, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// wantAllSet makes the round trip fail for a new API field until the test sets it.
func wantAllSet(t *testing.T, m protoreflect.Message) {
	t.Helper()
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		switch field := fields.Get(i); {
		case slices.Contains(serverAssignedFields, field.Name()):
		case !m.Has(field):
			t.Errorf("set %s to a non-default value in this test, and make sure that export covers it", field.FullName())
		case field.Message() != nil && field.Message().ParentFile().Package() == "warifu.v1":
			wantAllSet(t, m.Get(field).Message())
		}
	}
}

func TestExportAppliedToAnotherServerReproducesEveryField(t *testing.T) {
	t.Parallel()
	from, to := newInstallation(t), newInstallation(t)
	from.export() // no tenants yet
	ctx, change := t.Context(), &warifuv1.Change{Reason: "test"}
	from.must(from.platformAdmin.CreateTenant(ctx, &warifuv1.CreateTenantRequest{
		Name: "full", StrictConsumers: true, Note: "the shop", Change: change, Quotas: &warifuv1.Quotas{
			RequestsPerSecond: 1001, ItemsPerSecond: 1002, LiveLeasesMax: 1003, RetainedKeysMax: 1004, StoredBytesMax: 1<<53 + 1, InDoubtMax: 1006,
		},
	}))
	from.must(from.tenantAdmin.PutConsumer(ctx, &warifuv1.PutConsumerRequest{
		Tenant: "full", Name: "a/b", Note: "all fields", Labels: []string{"no", "1e3", "stock"}, Change: change, Policy: &warifuv1.ConsumerPolicy{
			OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD, OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN,
			OnTooOld: warifuv1.OnTooOld_ON_TOO_OLD_GRANT, AttemptsMax: 7, ResultBytesMax: 1025,
			RedeliveryWindow: durationpb.New(49*time.Hour + time.Microsecond), Retention: durationpb.New(400 * 24 * time.Hour),
			LeaseDefault: durationpb.New(1500 * time.Millisecond), LeaseMax: durationpb.New(time.Hour), HoldMax: durationpb.New(90 * time.Minute),
			AcceptHoldFailOpen: true, DigestRequired: true, AcceptNoCommonScheme: true, Sliding: true, EventTimeRequired: true,
		},
	}))
	from.warifu("consumers", "rename", "a/b", "007", "--tenant", "full", "--reason", "test").Want(t, exit.OK, "", "") // adds an alias
	for _, m := range from.state("full") {
		wantAllSet(t, m.ProtoReflect())
	}
	// Names and notes that YAML would read as something else.
	from.must(from.platformAdmin.CreateTenant(ctx, &warifuv1.CreateTenantRequest{Name: "null", Note: "~", Change: change}))
	for name, note := range map[string]string{
		"null": "null", "007": "0x1F", "1e3": "a: b # c", "true": " leading\n  and trailing \n\n", "-": "\u00a0no-break\u00a0", "---": "\ttab",
		"2027-01-31": "*alias &anchor !tag", ".inf": "<<", "1_000": "é🎉\u2028\u0085\ufeff\x1b[2J\r\n", "NULL": `"quoted" \ 'text'`,
	} {
		from.must(from.tenantAdmin.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Tenant: "null", Name: name, Note: note, Change: change}))
	}
	// A suspended tenant is exported with a warning. A deleted tenant and an API key are left out.
	from.must(from.platformAdmin.CreateTenant(ctx, &warifuv1.CreateTenantRequest{Name: "empty", Change: change}))
	from.warifu("tenants", "suspend", "empty", "--reason", "test", "--yes").Want(t, exit.OK, "", "")
	from.warifu("export").Want(t, exit.OK, "", "empty is suspended")
	from.must(from.platformAdmin.CreateTenant(ctx, &warifuv1.CreateTenantRequest{Name: "gone", Change: change}))
	from.warifu("tenants", "delete", "gone", "--reason", "test", "--yes").Want(t, exit.OK, "", "")
	key, err := from.tenantAdmin.CreateKey(ctx, &warifuv1.CreateKeyRequest{Tenant: "full", Scopes: []string{"admin:tenant"}, Change: change})
	from.must(key, err)

	// The 15 changes create 3 tenants, the consumer a/b, its alias, and the 10 consumers of the tenant null.
	to.warifu("apply", "-f", from.export(), "--reason", "test", "--yes").Want(t, exit.OK, "applied 15 changes", "")
	for _, tenant := range []string{"full", "null", "empty"} {
		if want, got := from.state(tenant), to.state(tenant); !slices.EqualFunc(want, got, proto.Equal) {
			t.Errorf("tenant %s:\n%v\nwant\n%v", tenant, got, want)
		}
	}
	to.export()
	if text := from.read("export.yaml"); text != to.read("export.yaml") || strings.Contains(text, key.GetKey().GetId()) {
		t.Errorf("want equal exports without API keys; the first:\n%s\nthe second:\n%s", text, to.read("export.yaml"))
	}

	from.export("--tenant", "full")
	if text := from.read("export.yaml"); !strings.Contains(text, "strict: true") || strings.Contains(text, "empty") {
		t.Errorf("export with --tenant:\n%s\nwant only the tenant full", text)
	}
	from.warifu("export", "--tenant", "gone").Want(t, exit.NotFound, "", "")

	// A tenant's admin key exports only its own consumers.
	from.setenv("WARIFU_API_KEY=" + key.GetSecret())
	from.export()
	if text := from.read("export.yaml"); !strings.HasPrefix(text, "consumers:\n  - name: a/b\n") {
		t.Errorf("export with a tenant's key:\n%s\nwant a top-level list of its consumers", text)
	}
	for _, denied := range [][]string{{"--tenant", "null"}, {"--api-key-file", from.write("configured.key", from.configuredKey)}} {
		if got := from.warifu(append([]string{"export"}, denied...)...); got.Code == exit.OK || got.Stdout != "" {
			t.Errorf("export %q = %+v, want a failure with no output", denied, got)
		}
	}
}

func TestExportReadsAllPages(t *testing.T) {
	t.Parallel()
	s := newInstallation(t)
	const rows = 5
	s.warifu("apply", "--reason", "test", "--yes", "-f", s.write("tenants.yaml",
		"tenants: [{name: t0, consumers: [{name: c0}, {name: c1}, {name: c2}, {name: c3}, {name: c4}]}, {name: t1}, {name: t2}, {name: t3}, {name: t4}]",
	)).Want(t, exit.OK, "", "")
	// A proxy cuts every page to 2 rows, so 5 tenants take 3 pages.
	smallPages := map[string]proto.Message{
		warifuv1connect.PlatformAdminServiceListTenantsProcedure: &warifuv1.ListTenantsRequest{PageSize: 2},
		warifuv1connect.TenantAdminServiceListConsumersProcedure: &warifuv1.ListConsumersRequest{PageSize: 2},
	}
	var tenantPages atomic.Int64
	s.setenv("WARIFU_URL=" + startRewritingProxy(t, s.url, func(r *http.Request) {
		if r.URL.Path == warifuv1connect.PlatformAdminServiceListTenantsProcedure {
			tenantPages.Add(1)
		}
		override, err := proto.Marshal(smallPages[r.URL.Path]) // in protobuf, the last value of a field wins
		if err != nil {
			t.Error(err)
		}
		if len(override) > 0 {
			r.Body, r.ContentLength = io.NopCloser(io.MultiReader(r.Body, bytes.NewReader(override))), -1
		}
	}))
	s.export()
	text := s.read("export.yaml")
	if strings.Count(text, "- name: t") != rows || strings.Count(text, "- name: c") != rows || tenantPages.Load() < 3 {
		t.Errorf("want %d tenants and %d consumers; %d pages of tenants gave:\n%s", rows, rows, tenantPages.Load(), text)
	}
}
