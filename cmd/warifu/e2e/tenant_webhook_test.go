package e2e

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// A webhook reports claims in doubt, whose lease expired under the HOLD policy. One receiver serves
// three: the operator's (/operator), the test's tenant's (/team) and another tenant's (/other).
func TestTenantWebhookGetsOnlyItsOwnClaimsAndIsRetried(t *testing.T) {
	t.Parallel()
	var down atomic.Bool
	var got sync.Map // the latest claim's message, by path
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.URL.Path == "/team" && down.Load() {
			w.WriteHeader(http.StatusBadGateway)
		} else if strings.Contains(string(body), "claim.in_doubt") {
			got.Store(r.URL.Path, string(body))
		}
	}))
	defer receiver.Close()
	received := func(path, text string) func() bool {
		return func() bool { body, _ := got.Load(path); s, _ := body.(string); return strings.Contains(s, text) }
	}
	f := newWorkDir(t)
	server := f.startDev("--tenant-webhook-allow-hosts", receiver.Listener.Addr().String(),
		"--webhook-url", receiver.URL+"/operator", "--webhook-secret-file", f.write("hook", "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="))
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	applyArgs := func(text string, more ...string) []string {
		return append([]string{"apply", "-f", f.write("team.yaml", text), "--reason", "r", "--yes"}, more...)
	}

	// Another tenant's webhook comes from a file, with the tenant.
	operator := []string{"--api-key-file", f.path(operatorKeyFile)}
	other := "tenants:\n  - name: other\n    webhook: {url: " + receiver.URL + "/other}\n"
	f.warifu(applyArgs(other, operator...)...).Want(t, exit.Usage, "", "--keys")
	// The 2 changes create the tenant and its webhook. The secret goes to a file in the --keys directory.
	f.warifu(applyArgs(other, append(operator, "--keys", f.path("keys"))...)...).Want(t, 0, "applied 2 changes", "other.webhook.2.secret")
	exported := f.warifu(append([]string{"export"}, operator...)...)
	if exported.Want(t, 0, receiver.URL+"/other", ""); strings.Contains(exported.Stdout, "whsec_") || !strings.HasPrefix(f.read("keys/other.webhook.2.secret"), "whsec_") {
		t.Errorf("the secret must be in its file only:\n%s", exported.Stdout)
	}
	f.warifu(applyArgs(exported.Stdout, operator...)...).Want(t, 0, "no change", "")

	// The team sets its own webhook. An existing secret file is not overwritten.
	f.warifu("webhook", "test").Want(t, exit.NotFound, "", "")
	set := []string{"webhook", "set", receiver.URL + "/team", "--reason", "r", "--secret-file"}
	f.warifu(append(set, f.path("hook"))...).Want(t, exit.Usage, "", "nothing was changed")
	created := f.warifu(append(set, f.path("team.secret"))...)
	if file, err := os.Stat(f.path("team.secret")); err != nil || file.Mode().Perm() != 0o600 || strings.Contains(created.Stdout+created.Stderr, "whsec_") {
		t.Fatalf("Stat error %v, result %+v; want the secret in a file with mode 0600 and not printed", err, created)
	}
	f.warifu("webhook", "test").Want(t, 0, "delivered", "")
	down.Store(true)
	f.warifu("webhook", "test").Want(t, exit.Failed, "", "502")

	// A claim falls in doubt while the team's receiver is down. The operator's message has only a hash.
	f.warifu("consumers", "put", "pay", "--on-lease-loss", "HOLD", "--reason", "r", "--yes").Want(t, 0, "", "")
	m := claimRequest("pay", "order-17", 1)
	m["lease"] = "1s"
	server.call("Claim", m)
	poll.Eventually(t, "the operator's message", received("/operator", `"event_hash"`))
	poll.Eventually(t, "the failure to show", func() bool { return strings.Contains(f.warifu("webhook", "get").Stdout, "502") })
	down.Store(false)
	poll.Eventually(t, "the team's message", received("/team", `"event_id":"order-17"`))
	if received("/other", "claim")() {
		t.Error("another tenant's webhook received the claim")
	}

	// A file without a webhook deletes it only with --prune.
	f.warifu("webhook", "rotate-secret", "--reason", "r").Want(t, 0, "whsec_", "")
	f.warifu(applyArgs("webhook: {}")...).Want(t, 0, "no change", "--prune")
	f.warifu(applyArgs("webhook: {}", "--prune")...).Want(t, 0, "applied 1 change", "")
	f.warifu("webhook", "delete", "--reason", "r", "--yes").Want(t, exit.NotFound, "", "")
}
