package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// twoTenantScenario needs the consumer loadtest (a stream's default) in the tenants quiet and noisy,
// and the consumer other in noisy. `loadtest prepare` creates those, and a key for each tenant.
const twoTenantScenario = `name: two
streams:
  - {name: a, tenant: quiet}
  - {name: b, tenant: noisy}
  - {name: c, tenant: noisy, consumer: other}
  - {name: d, tenant: noisy}
  - {name: own}
stages: [{name: s, for: 1s, rate: 10}]
`

// scenarioFile writes a scenario. It also returns the path of a key directory that does not
// exist yet. That path has a space, which printed commands must quote.
func scenarioFile(t *testing.T, text string) (file, keys string) {
	t.Helper()
	dir := t.TempDir()
	file = filepath.Join(dir, "two.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file, filepath.Join(dir, "the keys")
}

func TestLoadtestPrepareCreatesOnlyWhatIsMissing(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	file, keys := scenarioFile(t, twoTenantScenario)
	f.mu.tenants["noisy"] = &warifuv1.Tenant{Id: 9, Name: "noisy", State: warifuv1.TenantState_TENANT_STATE_ACTIVE}
	existing := &warifuv1.Consumer{Name: "loadtest", Labels: []string{"blue", "loadtest"}, Note: "ours", Version: 3}
	f.mu.consumers["noisy/loadtest"] = proto.CloneOf(existing)

	first := f.run("loadtest", "prepare", file, "--keys", keys)
	first.Want(t, exit.OK, "created: tenant, consumer loadtest, key key1", "")
	for _, want := range []string{
		"created: consumer other, key key2", "skipped streams without a tenant",
		"warifu loadtest run " + file + " --url " + f.url + " --key 'quiet=" + keys + "/quiet.key' --key 'noisy=" + keys + "/noisy.key'",
	} {
		if !strings.Contains(first.Stdout, want) {
			t.Errorf("stdout lacks %q:\n%s", want, first.Stdout)
		}
	}
	for _, r := range f.takeRequests() {
		switch m := r.message.(type) {
		case *warifuv1.CreateKeyRequest:
			if len(m.GetScopes()) != 1 || m.GetScopes()[0] != "claim" || m.GetTenant() == "" || m.GetChange().GetReason() == "" {
				t.Errorf("CreateKey request = %v, want only the claim scope, a tenant and a reason", m)
			}
		case *warifuv1.PutConsumerRequest:
			if len(m.GetLabels()) != 1 || m.GetLabels()[0] != "loadtest" || m.GetChange().GetExpectedVersion() != 0 || m.GetName() == "loadtest" && m.GetTenant() != "quiet" {
				t.Errorf("PutConsumer request = %v, want a missing consumer created with the label loadtest", m)
			}
		}
	}
	if !proto.Equal(f.mu.consumers["noisy/loadtest"], existing) {
		t.Errorf("the existing consumer = %v, want it unchanged", f.mu.consumers["noisy/loadtest"])
	}
	for name, want := range map[string]string{"quiet": "wf_live_key1_secret_sum", "noisy": "wf_live_key2_secret_sum"} {
		path := filepath.Join(keys, name+".key")
		info, err := os.Stat(path)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Fatalf("key file: info %v, error %v; want mode 0600", info, err)
		}
		if got, err := system.ReadSecretFile(path); err != nil || got != want {
			t.Errorf("%s holds %q, error %v; want %q", path, got, err, want)
		}
	}

	again := f.run("loadtest", "prepare", file, "--keys", keys)
	again.Want(t, exit.OK, "already prepared", "")
	if got := f.takeMethodNames(); got != "GetTenant GetConsumer GetTenant GetConsumer GetConsumer" || strings.Contains(again.Stdout, "created:") {
		t.Errorf("second run: calls = %q, want only reads and nothing created:\n%s", got, again.Stdout)
	}
}

func TestLoadtestPrepareCreatesNothingWhenACheckFails(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		setUp      func(f *fakeAPI)
		text       string
		args       []string
		code       int
		wantStderr string
	}{
		"consumer without the loadtest label": {setUp: func(f *fakeAPI) {
			f.mu.tenants["noisy"] = &warifuv1.Tenant{Name: "noisy", State: warifuv1.TenantState_TENANT_STATE_ACTIVE}
			f.mu.consumers["noisy/other"] = &warifuv1.Consumer{Name: "other", Labels: []string{"blue"}}
		}, code: exit.Precondition, wantStderr: "consumer other of tenant noisy exists without the label"},
		"suspended tenant": {setUp: func(f *fakeAPI) {
			f.mu.tenants["noisy"] = &warifuv1.Tenant{Name: "noisy", State: warifuv1.TenantState_TENANT_STATE_SUSPENDED}
		}, code: exit.Precondition, wantStderr: "SUSPENDED"},
		"denied": {setUp: func(f *fakeAPI) {
			f.failNext("GetTenant", apiError(warifuv1.Reason_REASON_PERMISSION_DENIED))
		}, code: exit.Denied, wantStderr: "get tenant quiet"},
		"scenario with its own servers": {text: labScenario, code: exit.Usage, wantStderr: "nothing to prepare"},
		"remote host":                   {args: []string{"--url=http://example.com"}, code: exit.Usage, wantStderr: "--allow-host example.com"},
		"unusable key directory":        {args: []string{"--keys=" + os.DevNull + "/none"}, code: exit.Usage, wantStderr: "--keys: "},
		"empty --keys":                  {args: []string{"--keys="}, code: exit.Usage, wantStderr: "--keys is required"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFakeAPI(t)
			if tt.text == "" {
				tt.text = twoTenantScenario
			}
			if tt.setUp != nil {
				tt.setUp(f)
			}
			file, keys := scenarioFile(t, tt.text)
			f.run(append([]string{"loadtest", "prepare", file, "--keys", keys}, tt.args...)...).Want(t, tt.code, "", tt.wantStderr)
			for _, r := range f.takeRequests() {
				if !strings.HasPrefix(r.method, "Get") {
					t.Errorf("the command called %s, want only reads", r.method)
				}
			}
			if _, err := os.Stat(keys); !os.IsNotExist(err) {
				t.Errorf("Stat of the key directory = %v, want it not to exist", err)
			}
		})
	}
}
