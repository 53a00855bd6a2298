package proxy

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// waitTimeout ends a test that hangs. It is far above what a busy machine needs.
const waitTimeout = 2 * time.Minute

// installation is a `warifu dev` server and the environment that reaches it.
type installation struct {
	t      testing.TB
	binary string
	env    []string
	server *subprocess.Dev
}

// process is a running proxy.
type process struct {
	*subprocess.Process
	url string
}

func newInstallation(t testing.TB) *installation {
	t.Helper()
	binary, data := testbinary.Path(t), t.TempDir()
	server := subprocess.MustStartDev(t, subprocess.DevCommand(binary, data))
	env := []string{"XDG_CONFIG_HOME=" + t.TempDir(), "WARIFU_URL=" + server.URL, "WARIFU_API_KEY_FILE=" + filepath.Join(data, "dev.key")}
	return &installation{t, binary, env, server}
}

func (in *installation) start(program string, args ...string) *subprocess.Process {
	in.t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Env = in.env
	return subprocess.MustStart(in.t, cmd)
}

// run returns the output of a command that must succeed.
func (in *installation) run(args ...string) string {
	in.t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(in.t.Context(), in.binary, args...)
	cmd.Env, cmd.Stderr = in.env, &stderr
	out, err := cmd.Output()
	if err != nil {
		in.t.Fatalf("%s: %v\n%s", args, err, &stderr)
	}
	return string(out)
}

// startProxyFixture starts a proxy process in front of app.
func (in *installation) startProxyFixture(t *testing.T, app http.HandlerFunc, flags ...string) (*proxyFixture, *process) {
	t.Helper()
	r := newUpstreamFixture(t, app)
	p := in.startProxy(r.upstream.URL, flags...)
	r.url = p.url
	return r, p
}

func (in *installation) startProxy(upstream string, flags ...string) *process {
	in.t.Helper()
	if !slices.ContainsFunc(flags, func(flag string) bool { return strings.HasPrefix(flag, "--principal-") }) {
		flags = append([]string{"--principal-header", "Authorization"}, flags...)
	}
	p := in.start(in.binary, slices.Concat([]string{"proxy", "--upstream", upstream, "--consumer", "orders", "--listen", "127.0.0.1:0"}, flags)...)
	return &process{p, "http://" + p.MustAwaitOutput(in.t, `"address":"([^"]+)"`)}
}

// call sends one request on a new connection, so that Go's client cannot resend it.
func call(method, url string) string {
	request, err := http.NewRequest(method, url, nil)
	if err != nil {
		return err.Error()
	}
	request.Header = http.Header{"Idempotency-Key": {"k1"}, "Authorization": {"Bearer alice"}}
	return summarize((&http.Client{Timeout: waitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}).Do(request))
}

// gatedApp reports each request's fence, and responds when proceed is closed.
func gatedApp(t *testing.T) (url string, fences chan int64, proceed chan struct{}) {
	t.Helper()
	fences, proceed = make(chan int64, 16), make(chan struct{})
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fence, _ := strconv.ParseInt(r.Header.Get(headerFence), 10, 64)
		fences <- fence
		select {
		case <-proceed:
			_, _ = io.WriteString(w, "paid")
		case <-r.Context().Done():
		}
	}))
	t.Cleanup(app.Close)
	return app.URL, fences, proceed
}

// startPayment sends a request and returns once the app has it.
func startPayment(t *testing.T, p *process, fences chan int64) (fence int64, response chan string) {
	t.Helper()
	response = make(chan string, 1)
	go func() { response <- call(http.MethodPost, p.url+"/pay") }()
	select {
	case fence = <-fences:
	case got := <-response:
		t.Fatalf("got %q before the app had the request", got)
	}
	return fence, response
}

func wantText(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Fatalf("got %q, want %q", got, want)
	}
}

// When the dead proxy's lease expires, REGRANT runs the request again with a higher fencing token. HOLD
// leaves it in doubt, for an operator to resolve. A third proxy gives the same response.
func TestRequestOfAKilledProxyIsRetriedOrHeldByPolicy(t *testing.T) {
	t.Parallel()
	for policy, want := range map[string]struct {
		response string
		reruns   int
	}{"REGRANT": {"200 paid", 1}, "HOLD": {"409 in-doubt", 0}} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			in := newInstallation(t)
			in.run("consumers", "put", "orders", "--redelivery-window", "1h", "--on-lease-loss", policy, "--reason", "test")
			app, fences, proceed := gatedApp(t)
			doomed, survivor := in.startProxy(app, "--lease", "4s"), in.startProxy(app)
			first, response := startPayment(t, doomed, fences)
			wantText(t, call(http.MethodPost, survivor.url+"/pay"), "409 in-flight")
			doomed.Kill()
			wantText(t, <-response, "cut")
			close(proceed)

			var got string
			poll.Eventually(t, "the lease to expire", func() bool {
				got = call(http.MethodPost, survivor.url+"/pay")
				return got != "409 in-flight"
			})
			wantText(t, got, want.response)
			survivor.Kill()
			wantText(t, call(http.MethodPost, in.startProxy(app).url+"/pay"), want.response)
			if len(fences) != want.reruns || want.reruns > 0 && <-fences <= first {
				t.Errorf("want %d more runs, with a fence above %d", want.reruns, first)
			}
		})
	}
}

func TestShutdownFinishesRequests(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	app, fences, proceed := gatedApp(t)
	p := in.startProxy(app, "--admin-listen", "127.0.0.1:0", "--shutdown-timeout", "5m")
	admin := "http://" + p.MustAwaitOutput(t, `"admin_address":"([^"]+)"`)
	wantText(t, call(http.MethodGet, p.url+"/.warifu/readyz"), "200 ok\n")
	_, response := startPayment(t, p, fences)
	p.MustSignal(t, syscall.SIGTERM)
	poll.Eventually(t, "readiness to fail", func() bool { return call(http.MethodGet, admin+"/readyz") == "503 draining\n" })
	wantText(t, call(http.MethodGet, admin+"/livez"), "200 ok\n")
	close(proceed)
	wantText(t, <-response, "200 paid")
	if code := p.MustAwaitExit(t); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}

	// A new proxy replays the response that was stored during shutdown.
	p = in.startProxy(app, "--admin-listen", "127.0.0.1:0")
	admin = "http://" + p.MustAwaitOutput(t, `"admin_address":"([^"]+)"`)
	wantText(t, call(http.MethodPost, p.url+"/pay"), "200 paid")
	wantText(t, call(http.MethodPost, p.url+"/refund"), "200 paid")
	wantText(t, call(http.MethodGet, p.url+"/pay"), "200 paid")
	for _, result := range []string{resultReplayed, resultExecuted, resultPassed} {
		line := `warifu_proxy_requests_total{code="200",result="` + result + `",route="/"} 1`
		poll.Eventually(t, line, func() bool { return strings.Contains(call(http.MethodGet, admin+"/metrics"), line) })
	}
}

// The Warifu server is frozen until the proxy has lost the lease and begun to shut down. The response
// must still be stored, so that a new proxy replays it.
func TestShutdownStoresAResponseOnceTheServerIsBack(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	app, fences, proceed := gatedApp(t)
	p := in.startProxy(app, "--lease", "3s", "--shutdown-timeout", "5m")
	_, response := startPayment(t, p, fences)
	in.server.MustSignal(t, syscall.SIGSTOP)
	p.MustAwaitOutput(t, "(lease lost)")
	p.MustSignal(t, syscall.SIGTERM)
	p.MustAwaitOutput(t, "(proxy draining)")
	close(proceed)
	in.server.MustSignal(t, syscall.SIGCONT)
	<-response
	if code := p.MustAwaitExit(t); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	wantText(t, call(http.MethodPost, in.startProxy(app).url+"/pay"), "200 paid")
	if len(fences) != 0 {
		t.Error("the request ran again")
	}
}

// respondDuringAnOutage starts a proxy whose app responds to one request after the server has died.
func respondDuringAnOutage(t *testing.T, flags ...string) (p *process, response chan string) {
	t.Helper()
	in := newInstallation(t)
	app, fences, proceed := gatedApp(t)
	p = in.startProxy(app, flags...)
	_, response = startPayment(t, p, fences)
	in.server.Kill()
	close(proceed)
	return p, response
}

func TestShutdownNamesUnstoredResponses(t *testing.T) {
	t.Parallel()
	p, response := respondDuringAnOutage(t, "--lease", "3s", "--shutdown-timeout", "1s")
	<-response
	p.MustSignal(t, syscall.SIGTERM)
	p.MustAwaitOutput(t, `"event_id":"(http/v1/[^"]+)"`)
	if p.MustAwaitExit(t) == 0 {
		t.Error("exit code 0, want a failure because a response is not stored")
	}
}

func TestShutdownDoesNotWaitForTheLease(t *testing.T) {
	t.Parallel()
	p, response := respondDuringAnOutage(t, "--lease", "1h", "--shutdown-timeout", "2s")
	p.MustSignal(t, syscall.SIGTERM)
	p.MustAwaitOutput(t, "(the response is not stored)")
	<-response
	if p.MustAwaitExit(t) == 0 {
		t.Error("exit code 0, want a failure because a response is not stored")
	}
}

func TestShutdownTimeoutIsAFailure(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	app, fences, _ := gatedApp(t)
	p := in.startProxy(app, "--shutdown-timeout", "100ms")
	_, response := startPayment(t, p, fences)
	p.MustAwaitOutput(t, "(terminationGracePeriodSeconds)") // a warning that the request has outlasted the timeout
	p.MustSignal(t, syscall.SIGTERM)
	wantText(t, <-response, "cut")
	if code := p.MustAwaitExit(t); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
}

func TestHistoryNamesWorkerAndTrace(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "paid") }))
	t.Cleanup(app.Close)
	p := in.startProxy(app.URL, "--worker", "edge-1")
	const traceID = "0af7651916cd43dd8448eb211c80319c"
	for key, traceparent := range map[string]string{"traced": "00-" + traceID + "-b7ad6b7169203331-01", "malformed": "00-zz"} {
		request, err := http.NewRequest(http.MethodPost, p.url+"/pay", nil)
		must(t, err)
		request.Header = http.Header{"Idempotency-Key": {key}, "Authorization": {"Bearer alice"}, "Traceparent": {traceparent}}
		if got := summarize((&http.Client{Timeout: waitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)); !strings.Contains(got, "paid") {
			t.Fatalf("%s request: response = %s, want paid", key, got)
		}
	}
	var histories string
	for _, m := range regexp.MustCompile(`"eventId": *"([^"]+)"`).FindAllStringSubmatch(in.run("claims", "list", "-o", "json"), -1) {
		histories += in.run("claims", "explain", "--", m[1])
	}
	if strings.Count(histories, "worker edge-1,") != 2 || strings.Count(histories, ", trace ") != 1 || !strings.Contains(histories, traceID) {
		t.Errorf("histories:\n%s\nwant the worker in both, and the trace ID only for the valid traceparent", histories)
	}
}

func TestInvalidFlagsOrKeyFailAtStartup(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	app, _, _ := gatedApp(t)
	for flags, want := range map[string]int{
		"--upstream localhost:8000": exit.Usage, "--consumer=": exit.Usage, "--listen=": exit.Usage, "--wait 1h": exit.Usage,
		"--routes missing.yaml": exit.Usage, "--key-pointer id": exit.Usage, "--max-in-flight 0": exit.Usage,
		"--principal-cookie s": exit.Usage, "--principal-header= --principal-cookie s --single-caller": exit.Usage,
		"--api-key-file " + writeFile(t, "wrong"): exit.Denied,
	} {
		p := in.start(in.binary, strings.Fields("proxy --consumer orders --principal-header X-User --listen 127.0.0.1:0 --upstream "+app+" "+flags)...)
		if code := p.MustAwaitExit(t); code != want {
			t.Errorf("%s: exit code %d, want %d", flags, code, want)
		}
	}
}
