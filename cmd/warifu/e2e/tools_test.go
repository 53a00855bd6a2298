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
	f := newFolder(t)
	script := f.warifu("completion", "bash")
	f.write("completion.bash", script.Stdout)
	f.sh("bash -n completion.bash").Want(t, 0, "", "")
}

func TestClaimsList(t *testing.T) {
	t.Parallel()
	f, server := tenantFolder(t)
	for n, event := range []string{"a-1", "a-2", "b\x1b[31m"} {
		server.call("Claim", claimOf("c", event, n))
	}
	server.call("Claim", claimOf("d", "a-1", 9))
	if got := f.list(); strings.Join(got, " ") != "c/a-1 c/a-2 c/b\x1b[31m d/a-1" {
		t.Errorf("all: %q", got)
	}
	if got := f.list("--consumer", "c", "--prefix", "a-"); strings.Join(got, " ") != "c/a-1 c/a-2" {
		t.Errorf("prefix: %q", got)
	}
	if got := f.list("--limit", "1"); strings.Join(got, " ") != "c/a-1" {
		t.Errorf("limit: %q", got)
	}
	if got := f.list("--state", "completed"); len(got) != 0 {
		t.Errorf("state: %q", got)
	}
	table := f.warifu("claims", "list")
	table.Want(t, 0, `"b\x1b[31m"`, "")
	if strings.Contains(table.Stdout, "\x1b") {
		t.Errorf("an event ID reaches the terminal as it is: %q", table.Stdout)
	}
	f.warifu("claims", "list", "--state", "DONE").Want(t, exit.Usage, "", "IN_DOUBT")
	f.warifu("claims", "list", "--prefix", "a").Want(t, exit.Usage, "", "consumer")
}

// TestClaimsListYAML: one event ID that YAML could not hold as it is does not
// hide the others.
func TestClaimsListYAML(t *testing.T) {
	t.Parallel()
	f, server := tenantFolder(t)
	for n, event := range []string{"a", "b\x7f\u0085"} {
		server.call("Claim", claimOf("c", event, n))
	}
	got := f.warifu("claims", "list", "-o", "yaml")
	var records []struct {
		EventID string `yaml:"eventId"`
		Attempt int    `yaml:"attempt"`
	}
	if err := yaml.Unmarshal([]byte(got.Stdout), &records); err != nil {
		t.Fatalf("%v: %+v", err, got)
	}
	if len(records) != 2 || records[1].EventID != "b\x7f\u0085" || records[1].Attempt != 1 {
		t.Errorf("%+v", records)
	}
}

func (f *folder) list(args ...string) []string {
	f.t.Helper()
	got := f.warifu(append([]string{"claims", "list", "-o", "json"}, args...)...)
	var records []struct{ Consumer, EventID string }
	if err := json.Unmarshal([]byte(got.Stdout), &records); err != nil {
		f.t.Fatalf("%v: %+v", err, got)
	}
	var names []string
	for _, r := range records {
		names = append(names, r.Consumer+"/"+r.EventID)
	}
	return names
}

func TestClientExitCodes(t *testing.T) {
	t.Parallel()
	f, server := onceFolder(t)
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
	f := newFolder(t)
	f.setenv("WARIFU_URL="+server.URL, "WARIFU_API_KEY="+f.wrongKey())
	f.warifu("claims", "list").Want(t, exit.Unavailable, "", server.URL)
	if n := requests.Load(); n < 2 {
		t.Errorf("the read was sent %d times, want a retry", n)
	}
}

func TestDoctor(t *testing.T) {
	t.Parallel()
	f, server := onceFolder(t)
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

// TestDoctorOnAnotherServer: something else listens there.
func TestDoctorOnAnotherServer(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	f := newFolder(t)
	f.warifu("doctor", "--url", other.URL).Want(t, exit.Failed, "is this a warifu server?", "")
}

func TestConformance(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.spawn("conformance", "--store", "mem").Want(t, 0, "PASS", "")
	left, err := filepath.Glob(f.path("conformance-*"))
	if err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestKeysNew(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	a, id, sum := f.keyLines()
	b, _, _ := f.keyLines()
	if a == b || !strings.HasPrefix(a, "wf_live_"+id+"_") || len(sum) != 64 {
		t.Fatalf("%q %q %q", a, b, sum)
	}
	f.warifu("keys", "new", "--env", "test").Want(t, 0, "WARIFU_API_KEY=wf_test_", "")
}
