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

const ofTwoTenants = `name: two
streams:
  - {name: a, tenant: quiet}
  - {name: b, tenant: noisy}
  - {name: c, tenant: noisy, consumer: other}
  - {name: d, tenant: noisy}
  - {name: own}
stages: [{name: s, for: 1s, rate: 10}]
`

// scenarioFile is in a folder of its own, and keys are to be in another.
func scenarioFile(t *testing.T, text string) (file, keys string) {
	t.Helper()
	dir := t.TempDir()
	file = filepath.Join(dir, "two.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file, filepath.Join(dir, "the keys")
}

func TestLoadtestPrepare(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	file, keys := scenarioFile(t, ofTwoTenants)
	f.mu.tenants["noisy"] = &warifuv1.Tenant{Id: 9, Name: "noisy", State: warifuv1.TenantState_TENANT_STATE_ACTIVE}
	kept := &warifuv1.Consumer{Name: "loadtest", Labels: []string{"blue", "loadtest"}, Note: "ours", Version: 3}
	f.mu.consumers["noisy/loadtest"] = proto.CloneOf(kept)

	first := f.do("loadtest", "prepare", file, "--keys", keys)
	first.Want(t, exit.OK, "created: tenant, consumer loadtest, key key1", "")
	for _, want := range []string{
		"created: consumer other, key key2", "skipped streams without a tenant",
		"warifu loadtest run " + file + " --url " + f.url + " --key 'quiet=" + keys + "/quiet.key' --key 'noisy=" + keys + "/noisy.key'",
	} {
		if !strings.Contains(first.Stdout, want) {
			t.Errorf("it does not say %q:\n%s", want, first.Stdout)
		}
	}
	for _, r := range f.got() {
		switch m := r.message.(type) {
		case *warifuv1.CreateKeyRequest:
			if len(m.GetScopes()) != 1 || m.GetScopes()[0] != "claim" || m.GetTenant() == "" || m.GetChange().GetReason() == "" {
				t.Errorf("a key: %v", m)
			}
		case *warifuv1.PutConsumerRequest:
			if len(m.GetLabels()) != 1 || m.GetLabels()[0] != "loadtest" || m.GetChange().GetExpectedVersion() != 0 || m.GetName() == "loadtest" && m.GetTenant() != "quiet" {
				t.Errorf("a consumer: %v", m)
			}
		}
	}
	if !proto.Equal(f.mu.consumers["noisy/loadtest"], kept) {
		t.Errorf("what was there is now %v", f.mu.consumers["noisy/loadtest"])
	}
	for name, want := range map[string]string{"quiet": "wf_live_key1_secret_sum", "noisy": "wf_live_key2_secret_sum"} {
		path := filepath.Join(keys, name+".key")
		info, err := os.Stat(path)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Fatalf("%v, %v", info, err)
		}
		if got, err := system.ReadSecretFile(path); err != nil || got != want {
			t.Errorf("%s holds %q, %v", path, got, err)
		}
	}

	again := f.do("loadtest", "prepare", file, "--keys", keys)
	again.Want(t, exit.OK, "already prepared", "")
	if got := f.methods(); got != "GetTenant GetConsumer GetTenant GetConsumer GetConsumer" || strings.Contains(again.Stdout, "created:") {
		t.Errorf("the second time: %s\n%s", got, again.Stdout)
	}
}

// TestLoadtestPrepareRefuses: nothing is made then.
func TestLoadtestPrepareRefuses(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		set  func(f *fakeAPI)
		text string
		args []string
		code int
		says string
	}{
		"not for load tests": {set: func(f *fakeAPI) {
			f.mu.tenants["noisy"] = &warifuv1.Tenant{Name: "noisy", State: warifuv1.TenantState_TENANT_STATE_ACTIVE}
			f.mu.consumers["noisy/other"] = &warifuv1.Consumer{Name: "other", Labels: []string{"blue"}}
		}, code: exit.Precondition, says: "consumer other of tenant noisy exists without the label"},
		"suspended": {set: func(f *fakeAPI) {
			f.mu.tenants["noisy"] = &warifuv1.Tenant{Name: "noisy", State: warifuv1.TenantState_TENANT_STATE_SUSPENDED}
		}, code: exit.Precondition, says: "SUSPENDED"},
		"denied": {set: func(f *fakeAPI) {
			f.fail("GetTenant", refusal(warifuv1.Reason_REASON_PERMISSION_DENIED))
		}, code: exit.Denied, says: "get tenant quiet"},
		"a lab":           {text: withLab, code: exit.Usage, says: "nothing to prepare"},
		"another machine": {args: []string{"--url=http://example.com"}, code: exit.Usage, says: "--allow-host example.com"},
		"no place":        {args: []string{"--keys=" + os.DevNull + "/none"}, code: exit.Usage, says: "--keys: "},
		"no folder":       {args: []string{"--keys="}, code: exit.Usage, says: "--keys is required"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFakeAPI(t)
			if tt.text == "" {
				tt.text = ofTwoTenants
			}
			if tt.set != nil {
				tt.set(f)
			}
			file, keys := scenarioFile(t, tt.text)
			f.do(append([]string{"loadtest", "prepare", file, "--keys", keys}, tt.args...)...).Want(t, tt.code, "", tt.says)
			for _, r := range f.got() {
				if !strings.HasPrefix(r.method, "Get") {
					t.Errorf("it made %s", r.method)
				}
			}
			if _, err := os.Stat(keys); !os.IsNotExist(err) {
				t.Errorf("there are keys: %v", err)
			}
		})
	}
}
