package reliability_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
)

// `warifu proxy` stores an HTTP response under its idempotency key. The current version must replay
// every stored response, and the latest release those of the current version. The app numbers its
// runs, so a request that reaches it again gets a different response.
func TestUpgradeKeepsProxyResponsesReplayable(t *testing.T) {
	t.Parallel()
	forEachVersion(t, sinceProxy, checkProxyReplays)
}

func checkProxyReplays(t *testing.T, old *version) { //nolint:thelper // a subtest
	var runs atomic.Int32
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		run := runs.Add(1)
		w.Header().Set("Location", fmt.Sprint("/orders/", run))
		w.WriteHeader(http.StatusCreated)
		_, _ = fmt.Fprint(w, "run ", run)
	}))
	defer app.Close()
	routes := `routes:
  - {path: /hook, webhook: github, secret_files: [` + tempFile(t, "secret") + `]}
  - {path: /json, key_pointer: /id, fingerprint: json, single_caller: true}
  - {path: /stripe, stripe_mode: true}
`
	// This route changes how callers are identified, and names the previous way.
	const changedRoute = `  - {path: /, principal_cookie: sid, scope_headers: [Host], trailing_slash: append, previous: {principal_header: Authorization}}`

	h := newHost(t)
	h.program = old.program
	server := h.start()
	want := postToProxy(startProxy(server, old.program, app.URL, routes), "old")

	server.Kill()
	h.program = currentProgram
	server = h.start()
	for _, file := range []string{routes, routes + changedRoute} {
		mustEqual(t, postToProxy(startProxy(server, currentProgram, app.URL, file), "old"), want)
	}
	if old.runsBeside() {
		want = postToProxy(startProxy(server, currentProgram, app.URL, routes), "new")
		mustEqual(t, postToProxy(startProxy(server, old.program, app.URL, routes), "new"), want)
	}
}

func tempFile(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func startProxy(server *process, binary, upstream, routes string) *process {
	t := server.t
	t.Helper()
	cmd := exec.Command(binary, "proxy", "--upstream", upstream, "--consumer", holdConsumer, "--listen", "127.0.0.1:0",
		"--principal-header", "Authorization", "--routes", tempFile(t, routes))
	cmd.Env = subprocess.Environ("XDG_CONFIG_HOME="+t.TempDir(), "WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	p := subprocess.MustStart(t, cmd)
	return &process{p, t, server.key, "http://" + p.MustAwaitOutput(t, `"msg":"proxy listening".*?"address":"([^"]+)"`)}
}

// postToProxy sends the key to every route, and returns the responses.
func postToProxy(proxy *process, key string) string {
	t := proxy.t
	t.Helper()
	body := `{"id":"` + key + `"}`
	mac := hmac.New(sha256.New, []byte("secret"))
	mac.Write([]byte(body))
	var out strings.Builder
	for _, path := range []string{"/pay?n=1", "/orders/", "/json", "/stripe", "/hook"} {
		request, err := http.NewRequest(http.MethodPost, proxy.url+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		request.Header = http.Header{
			"Idempotency-Key": {key}, "Authorization": {"Bearer alice"}, "Cookie": {"sid=a"},
			"X-Github-Delivery": {key}, "X-Github-Hook-Id": {"7"}, "X-Hub-Signature-256": {fmt.Sprintf("sha256=%x", mac.Sum(nil))},
		}
		response, err := (&http.Client{Timeout: waitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(response.Body)
		_ = response.Body.Close()
		if err != nil || response.StatusCode != http.StatusCreated {
			t.Fatalf("%s: %s %s, %v; want 201", path, response.Status, text, err)
		}
		fmt.Fprintf(&out, "%s: %s %s\n", path, response.Header.Get("Location"), text)
	}
	return out.String()
}
