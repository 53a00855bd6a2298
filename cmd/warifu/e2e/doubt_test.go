package e2e

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// Under HOLD, a claim whose lease expires is in doubt: it waits for an operator. The server then sends
// a webhook and opens a finding, a problem record that operators can list and assign. "canary" marks
// event IDs and the webhook's path, which must not leak to bodies or logs.
func TestClaimsInDoubtAreReportedAndResolvedFromTheCLI(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	received := map[string]string{}
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		if received[r.Header.Get("Webhook-Id")] = string(body); err != nil || !strings.HasPrefix(r.Header.Get("Webhook-Signature"), "v1,") {
			t.Errorf("webhook headers = %v, read error %v; want a v1 signature", r.Header, err)
		}
	}))
	defer receiver.Close()
	f := newWorkDir(t)
	const secret = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	server := f.startDev("--webhook-url", receiver.URL+"/canary-path", "--webhook-secret-file", f.write("hook", secret))
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	f.warifu("consumers", "put", "pay", "--on-lease-loss", "HOLD", "--reason", "no double payments", "--yes").Want(t, 0, "", "")
	poll.Eventually(t, "the policy is in effect", func() bool {
		return strings.Contains(f.warifu("consumers", "get", "pay").Stdout, "HOLD")
	})
	for i, event := range []string{"canary-1", "canary-2", "canary-3"} {
		m := claimRequest("pay", event, i)
		m["attemptId"], m["lease"] = attemptID(i+1), "1s"
		if a := server.call("Claim", m); a.Decision != "DECISION_GRANTED" {
			t.Fatalf("claim = %+v, want a grant", a)
		}
	}
	poll.Eventually(t, "the webhook receives all three claims", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(received) == 3
	})
	for id, body := range received {
		if !strings.HasPrefix(id, "doubt_") || strings.Contains(body, "canary") || !strings.Contains(body, `"consumer":"pay"`) {
			t.Errorf("webhook %s = %s, want a doubt_ ID, the consumer and no event ID", id, body)
		}
	}
	f.warifu("claims", "list", "--consumer", "pay", "--state", "IN_DOUBT").Want(t, 0, "canary-3", "")
	var finding string
	poll.Eventually(t, "the finding counts the claims", func() bool {
		for row := range strings.Lines(f.warifu("findings", "list", "--state", "OPEN").Stdout) {
			if strings.Contains(row, "in_doubt") && strings.Contains(row, "3 in doubt") {
				finding = strings.Fields(row)[0]
			}
		}
		return finding != ""
	})
	// An operator can assign this finding, but it closes only when no claim is in doubt.
	f.warifu("findings", "resolve", finding, "--reason", "seen", "--yes").Want(t, exit.Precondition, "", "assign it")
	f.warifu("findings", "assign", finding, "--to", "kim", "--reason", "seen", "--yes").Want(t, 0, "ASSIGNED", "")

	// Resolve one claim with a result, and let the other two run again.
	runBulk := func(args ...string) (n struct{ Matched, Changed int }) {
		t.Helper()
		o := f.warifu(append(args, "pay", "--states", "IN_DOUBT", "--reason", "looked at", "--output", "json")...)
		if o.Code != 0 || json.Unmarshal([]byte(o.Stdout), &n) != nil {
			t.Fatalf("%v: code %d, %s%s", args, o.Code, o.Stdout, o.Stderr)
		}
		return n
	}
	if n := runBulk("claims", "retry-all", "--dry-run"); n.Matched != 3 || n.Changed != 0 {
		t.Errorf("dry run = %+v, want 3 matched and none changed", n)
	}
	if n := runBulk("claims", "resolve-all", "--prefix", "canary-1", "--result", "paid", "--yes"); n.Changed != 1 {
		t.Errorf("resolve-all = %+v, want 1 changed", n)
	}
	if n := runBulk("claims", "retry-all", "--yes"); n.Changed != 2 {
		t.Errorf("retry-all = %+v, want 2 changed", n)
	}
	poll.Eventually(t, "the finding closes", func() bool {
		return strings.Contains(f.warifu("findings", "list", "--state", "RESOLVED").Stdout, finding)
	})
	if a := server.call("Claim", claimRequest("pay", "canary-1", 9)); a.Decision != "DECISION_DUPLICATE" || string(a.Result.Result) != "paid" {
		t.Errorf("claim of the resolved event = %+v, want a duplicate with the result paid", a)
	}
	if a := server.call("Claim", claimRequest("pay", "canary-2", 9)); a.Decision != "DECISION_GRANTED" || a.Grant.Attempt != 2 {
		t.Errorf("claim of a retried event = %+v, want a grant of attempt 2", a)
	}
	serverLog := server.Stderr()
	if !strings.Contains(serverLog, "in doubt") || strings.Contains(serverLog, "canary") || strings.Contains(serverLog, secret) {
		t.Errorf("want the log to report claims in doubt without event IDs, the URL path or the secret:\n%s", serverLog)
	}
}

func TestWebhookSettingsAreValidatedAndTheURLPathIsMasked(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	good := f.write("hook", "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n")
	worldReadable := f.write("open", "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n")
	if err := os.Chmod(worldReadable, 0o644); err != nil {
		t.Fatal(err)
	}
	for wantStderr, args := range map[string][]string{
		"webhook_secret_file: is required": {"--webhook-url", "https://example.com/x"},
		"webhook_url: is required":         {"--webhook-allow-hosts", "example.com"},
		"must use https":                   {"--webhook-url", "http://example.com/x", "--webhook-secret-file", good},
		"other users can read":             {"--webhook-url", "https://example.com/x", "--webhook-secret-file", worldReadable},
		"no such file":                     {"--webhook-url", "https://example.com/x", "--webhook-secret-file", f.path("none")},
		"whsec_":                           {"--webhook-url", "https://example.com/x", "--webhook-secret-file", f.write("wrong", "canary")},
		"not a valid host name":            {"--webhook-url", "https://example.com/x", "--webhook-secret-file", good, "--webhook-allow-hosts", "*.example.com"},
	} {
		f.warifu(append([]string{"config", "print", "--effective"}, args...)...).Want(t, exit.Usage, "", wantStderr)
	}
	o := f.warifu("config", "print", "--effective", "--webhook-url", "https://example.com/canary-path?canary", "--webhook-secret-file", good)
	if o.Want(t, 0, "https://example.com/"+output.MaskedSecret, ""); strings.Contains(o.Stdout, "canary") {
		t.Errorf("the output reveals the URL's path:\n%s", o.Stdout)
	}
}
