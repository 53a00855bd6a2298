package e2e

import (
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestCompletionIsValidBash(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs bash")
	}
	t.Parallel()
	f := newWorkDir(t)
	script := f.warifu("completion", "bash")
	f.write("completion.bash", script.Stdout)
	f.sh("bash -n completion.bash").Want(t, 0, "", "")
}

func TestClaimsListFiltersAndEscapesEventIDs(t *testing.T) {
	t.Parallel()
	f, server := newTenantWorkDir(t)
	for n, event := range []string{"a-1", "a-2", "b\x1b[31m"} {
		server.call("Claim", claimRequest("c", event, n))
	}
	server.call("Claim", claimRequest("d", "a-1", 9))
	if got := f.listClaims(); strings.Join(got, " ") != "c/a-1 c/a-2 c/b\x1b[31m d/a-1" {
		t.Errorf("unfiltered list = %q, want all 4 claims in order", got)
	}
	if got := f.listClaims("--consumer", "c", "--prefix", "a-"); strings.Join(got, " ") != "c/a-1 c/a-2" {
		t.Errorf("list with --prefix = %q, want c/a-1 and c/a-2", got)
	}
	if got := f.listClaims("--limit", "1"); strings.Join(got, " ") != "c/a-1" {
		t.Errorf("list with --limit 1 = %q, want c/a-1", got)
	}
	if got := f.listClaims("--state", "completed"); len(got) != 0 {
		t.Errorf("list with --state completed = %q, want none", got)
	}
	table := f.warifu("claims", "list")
	table.Want(t, 0, `"b\x1b[31m"`, "")
	if strings.Contains(table.Stdout, "\x1b") {
		t.Errorf("the table has an unescaped control character: %q", table.Stdout)
	}
	f.warifu("claims", "list", "--state", "DONE").Want(t, exit.Usage, "", "IN_DOUBT")
	f.warifu("claims", "list", "--prefix", "a").Want(t, exit.Usage, "", "consumer")
}

func TestClaimsListYAMLRoundTripsControlCharacters(t *testing.T) {
	t.Parallel()
	f, server := newTenantWorkDir(t)
	for n, event := range []string{"a", "b\x7f\u0085"} {
		server.call("Claim", claimRequest("c", event, n))
	}
	got := f.warifu("claims", "list", "-o", "yaml")
	var records []struct {
		EventID string `yaml:"eventId"`
		Attempt int    `yaml:"attempt"`
	}
	if err := yaml.Unmarshal([]byte(got.Stdout), &records); err != nil {
		t.Fatalf("claims list: YAML error %v in %+v", err, got)
	}
	if len(records) != 2 || records[1].EventID != "b\x7f\u0085" || records[1].Attempt != 1 {
		t.Errorf("records = %+v, want 2, the second with its exact event ID and attempt 1", records)
	}
}

func (f *workDir) listClaims(args ...string) []string {
	f.t.Helper()
	got := f.warifu(append([]string{"claims", "list", "-o", "json"}, args...)...)
	var records []struct{ Consumer, EventID string }
	if err := json.Unmarshal([]byte(got.Stdout), &records); err != nil {
		f.t.Fatalf("claims list: JSON error %v in %+v", err, got)
	}
	var names []string
	for _, r := range records {
		names = append(names, r.Consumer+"/"+r.EventID)
	}
	return names
}

func TestExitCodesDistinguishDeniedMissingAndUnavailable(t *testing.T) {
	t.Parallel()
	f, server := newDevWorkDir(t)
	f.write("wrong.key", f.wrongKey())
	f.warifu("claims", "list", "--api-key-file", f.path("wrong.key")).Want(t, exit.Denied, "", "")
	f.warifu("claims", "get", "c", "never").Want(t, exit.NotFound, "", "no claim found")
	server.kill()
	f.warifu("claims", "list").Want(t, exit.Unavailable, "", server.url)
}

func TestConnectionResetIsUnavailable(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		conn, _, err := http.NewResponseController(w).Hijack()
		if tcp, ok := conn.(*net.TCPConn); ok {
			err = errors.Join(tcp.SetLinger(0), tcp.Close()) // sends RST
		}
		if err != nil {
			t.Error(err)
		}
	}))
	defer server.Close()
	f := newWorkDir(t)
	f.setenv("WARIFU_URL="+server.URL, "WARIFU_API_KEY="+f.wrongKey())
	f.warifu("claims", "list").Want(t, exit.Unavailable, "", server.URL)
	if n := requests.Load(); n < 2 {
		t.Errorf("the read was sent %d times, want a retry", n)
	}
}

func TestDoctorChecksTheServerKeyAndDataDirectory(t *testing.T) {
	t.Parallel()
	f, server := newDevWorkDir(t)
	f.warifu("doctor", "--live").Want(t, 0, "", "")
	f.warifu("doctor", "--write").Want(t, 0, "claimed and completed", "")
	f.warifu("doctor", "--data", f.path("warifu-data")).Want(t, 0, "held: a server is running", "")
	f.write("wrong.key", f.wrongKey())
	f.warifu("doctor", "--api-key-file", f.path("wrong.key")).Want(t, exit.Failed, "fail  api key", "")
	f.warifu("doctor", "--api-key-file", f.path(operatorKeyFile)).Want(t, 0, "accepted, but not permitted to claim", "")
	server.kill()
	f.warifu("doctor").Want(t, exit.Failed, "fail  server", "")
	f.warifu("doctor", "--live").Want(t, exit.Unavailable, "", "")
	f.warifu("doctor", "--data", f.path("warifu-data")).Want(t, 0, "free: no server is running", "")
	f.warifu("doctor", "--data", f.path("nowhere")).Want(t, exit.Failed, "fail  data", "")
}

func TestDoctorDetectsAServerThatIsNotWarifu(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	f := newWorkDir(t)
	f.warifu("doctor", "--url", other.URL).Want(t, exit.Failed, "is this a warifu server?", "")
}

// `warifu conformance` passes on the in-memory store and removes its temporary files.
func TestConformance(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.spawn("conformance", "--store", "mem").Want(t, 0, "PASS", "")
	left, err := filepath.Glob(f.path("conformance-*"))
	if err != nil || len(left) > 0 {
		t.Errorf("temporary files = %v (error %v), want none left", left, err)
	}
}

func TestKeysNewPrintsAUniqueKeyWithItsIDAndHash(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	a, id, sum := f.newKey()
	b, _, _ := f.newKey()
	if a == b || !strings.HasPrefix(a, "wf_live_"+id+"_") || len(sum) != 64 {
		t.Fatalf("keys %q and %q, hash %q; want different live keys that contain their ID, and a SHA-256", a, b, sum)
	}
	f.warifu("keys", "new", "--env", "test").Want(t, 0, "WARIFU_API_KEY=wf_test_", "")
}
