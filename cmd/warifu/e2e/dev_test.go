package e2e

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/storage/registry"
)

// printedCurlCommands returns the two requests in the startup message of `warifu dev`.
func printedCurlCommands(t *testing.T, welcome string) (claim, complete string) {
	t.Helper()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Fatal("missing: curl; '.ci/install curl' installs it")
	}
	var found []string
	for block := range strings.SplitSeq(welcome, "\n\n") {
		if strings.HasPrefix(block, "  curl ") {
			found = append(found, block)
		}
	}
	if len(found) != 2 {
		t.Fatalf("%d requests are printed, want 2: %q", len(found), welcome)
	}
	return found[0], found[1]
}

func TestDevPrintedCurlCommandsWorkAcrossACrash(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs curl")
	}
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	claim, complete := printedCurlCommands(t, server.Stdout())
	first := mustMatch(t, `"attemptId":"([^"]+)"`, claim)
	other := strings.Replace(claim, first, attemptID(2), 1)

	granted := parseClaimResponse(t, f.sh(claim).Stdout)
	if granted.Decision != "DECISION_GRANTED" || granted.Grant.Fence == "" {
		t.Fatalf("first claim = %+v, want a grant with a fencing token", granted)
	}
	if again := parseClaimResponse(t, f.sh(claim).Stdout); again.Decision != "DECISION_GRANTED" || again.Grant.Fence != granted.Grant.Fence {
		t.Fatalf("the same claim again: %+v, want the same grant as %+v", again, granted)
	}
	if busy := parseClaimResponse(t, f.sh(other).Stdout); busy.Decision != "DECISION_IN_PROGRESS" {
		t.Fatalf("claim by another attempt = %+v, want IN_PROGRESS", busy)
	}
	done := parseClaimResponse(t, f.sh(strings.Replace(complete, "FENCE", granted.Grant.Fence, 1)).Stdout)
	if done.Status != "STATUS_OK" {
		t.Fatalf("completion = %+v, want STATUS_OK", done)
	}
	server.kill()

	again := f.startDev()
	if again.key != server.key {
		t.Fatalf("the key changed with a restart: %q, then %q", server.key, again.key)
	}
	third := strings.Replace(strings.ReplaceAll(claim, server.url, again.url), first, attemptID(3), 1)
	replay := parseClaimResponse(t, f.sh(third).Stdout)
	if replay.Decision != "DECISION_DUPLICATE" || string(replay.Result.Result) != "reserved 3" {
		t.Fatalf("claim after SIGKILL = %+v, want a duplicate with the stored result", replay)
	}
	again.MustSignal(t, syscall.SIGTERM)
	if code := again.wait(); code != 0 {
		t.Fatalf("exit code after SIGTERM = %d, want 0\n%s", code, again.Stderr())
	}
}

func TestDevReplaysAnAcknowledgedResultAfterSIGKILL(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	server.completeOne() // claims and completes an event as attempt 1
	server.kill()
	if code := server.wait(); code != exit.Signalled+int(syscall.SIGKILL) {
		t.Fatalf("exit code %d, want that of SIGKILL: %s", code, server.Stderr())
	}
	f.startDev().wantReplay(2) // attempt 2 must get the stored result
}

func TestDevSavesItsKeyWithPrivatePermissions(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	for name, mode := range map[string]os.FileMode{"warifu-data": 0o700, teamKeyFile: 0o600} {
		info, err := os.Stat(f.path(name))
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode().Perm() != mode {
			t.Errorf("%s has mode %04o, want %04o", name, info.Mode().Perm(), mode)
		}
	}
	if saved := strings.TrimSpace(f.read("warifu-data/dev.key")); saved != server.key {
		t.Errorf("saved key = %q, want the printed key %q", saved, server.key)
	}
	left, err := filepath.Glob(f.path("warifu-data/.new-*"))
	if err != nil || len(left) > 0 {
		t.Errorf("temporary files = %v (error %v), want none", left, err)
	}
}

func TestDevRejectsACorruptKeyFile(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.startDev().kill()
	f.write("warifu-data/dev.key", "wf_dev_oops\n")
	f.spawn("dev", "--listen", "127.0.0.1:0").Want(t, exit.Failed, "", "no valid API key; delete")
}

func TestSecondServerCannotOpenTheSameDataDirectory(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	f.spawn("dev", "--listen", "127.0.0.1:0").Want(t, exit.Failed, "", "in use by another process")
	if got := server.call("Claim", claimRequest("c", "e", 1)); got.Decision != "DECISION_GRANTED" {
		t.Fatalf("claim on the first server = %+v, want a grant", got)
	}
}

func TestDevFailsOnABusyPortWithoutCreatingAStore(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	address := strings.TrimPrefix(server.url, "http://")
	f.spawn("dev", "--data", "other", "--listen", address).Want(t, exit.Failed, "", address+" is in use")
	if _, err := os.Stat(f.path("other")); err == nil {
		t.Fatal("a store was created for a server that cannot listen")
	}
}

func TestDevServesMetricsOnTheAPIPortUnlessGivenAnother(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		args   []string
		status int
	}{
		"loopback":              {nil, http.StatusOK},
		"separate metrics port": {[]string{"--metrics-listen", "127.0.0.1:0"}, http.StatusNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newWorkDir(t)
			server := f.startDev(row.args...)
			server.call("Claim", claimRequest("loadtest", "e", 1))
			status, text := server.httpGet(server.url + "/metrics")
			if status != row.status {
				t.Fatalf("/metrics on the API listener: status %d, want %d", status, row.status)
			}
			// The series must appear exactly when the API port serves metrics. The label consumer="declared"
			// stands for any configured consumer.
			shown := status == http.StatusOK
			for _, want := range []string{"\nprocess_cpu_seconds_total ", "\nwarifu_store_disk_bytes ", `
warifu_claims_total{consumer="declared",decision="granted",on_lease_loss="regrant"} 1`} {
				if strings.Contains(text, want) != shown {
					t.Errorf("%q shown: %v, want %v", want, !shown, shown)
				}
			}
			for path, want := range map[string]int{"/debug/pprof/": http.StatusNotFound, "/readyz": http.StatusOK} {
				if status, _ := server.httpGet(server.url + path); status != want {
					t.Errorf("%s: %d, want %d", path, status, want)
				}
			}
		})
	}
}

func TestDevWithTLSPrintsOnlyHTTPSURLs(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	cert, key := clitest.NewAuthority(t).Issue("dev", 100*clitest.Year)
	f.write("cert.pem", string(cert))
	f.write("key.pem", string(key))
	p := f.start("dev", "--listen", "127.0.0.1:0", "--tls-cert-file", "cert.pem", "--tls-key-file", "key.pem")
	stdout := p.awaitText(p.Stdout, "Stop with Ctrl-C")
	if strings.Contains(stdout, "http://") {
		t.Errorf("the startup message has an http:// URL: %s", stdout)
	}
	url := mustMatch(t, `listens on (https://127\.0\.0\.1:\d+)\n`, stdout)
	for _, want := range []string{"curl -sS " + url + "/", "export WARIFU_URL=" + url + " "} {
		if !strings.Contains(stdout, want) {
			t.Errorf("the startup message lacks %q: %s", want, stdout)
		}
	}
}

func TestDevPrintsNoKeyIfItsTenantIsBeingDeleted(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.startDev().kill()
	store := f.openEmbedded("warifu-data")
	reg := store.Registry()
	all, err := reg.Load(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	dev := all.Tenants[0]
	dev.State = registry.TenantDeleting
	_, err = reg.Apply(t.Context(), registry.Change{
		ID: registry.ID{1}, Tenants: []registry.Write[registry.Tenant]{registry.Put(dev)},
		Audit: []registry.AuditEntry{{Actor: "test", Action: "tenant.delete", Target: dev.Name}},
	})
	if err = errors.Join(err, store.Close()); err != nil {
		t.Fatal(err)
	}
	got := f.spawn("dev", "--listen", "127.0.0.1:0")
	got.Want(t, exit.Precondition, "", `the tenant "dev" of pebble:./warifu-data is being deleted`)
	got.Want(t, exit.Precondition, "", "warifu serve --store pebble:./warifu-data")
	if got.Stdout != "" {
		t.Errorf("stdout = %q, want it empty", got.Stdout)
	}
}
