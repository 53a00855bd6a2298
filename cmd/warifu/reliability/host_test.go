package reliability_test

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/server/tenant"
)

// Every host has two consumers, named after their policy for an expired lease. REGRANT lets
// another attempt take over. HOLD refuses further attempts until an operator decides.
const (
	regrantConsumer = "regrant"
	holdConsumer    = "hold"
)

// waitTimeout bounds each wait for another process on a busy machine.
const waitTimeout = time.Minute

// host is a directory with one server's configuration and data, which outlive its processes.
type host struct {
	t       *testing.T
	dir     string
	key     string
	program string // the binary of its next processes; empty means the one under test
}

// newHost returns a host with an embedded store.
func newHost(t *testing.T) *host {
	t.Helper()
	return newHostWithStore(t, newCredential(), "")
}

// credential is an API key, and the hash that a server stores.
type credential struct {
	text string
	key  tenant.Key
}

func newCredential() credential {
	text, key := tenant.NewKey("test")
	return credential{text, key}
}

// newHostWithStore returns a host that uses the store URL, or an embedded store if that is empty.
func newHostWithStore(t *testing.T, c credential, store string) *host {
	t.Helper()
	h := &host{t: t, dir: t.TempDir(), key: c.text}
	storeSetting := "data: " + filepath.Join(h.dir, "data")
	if store != "" {
		storeSetting = fmt.Sprintf("store: %q", store)
	}
	config := fmt.Sprintf(`listen: 127.0.0.1:0
metrics_listen: ""
%s
log_level: info
log_format: json
drain_delay: 0s
tenants:
  - id: 1
    name: shop
    strict: true
    keys: [{id: "%s", secret_sha256: "%s"}]
    consumers:
      - {name: %s, redelivery_window: 4h}
      - {name: %s, redelivery_window: 4h, on_lease_loss: HOLD}
`, storeSetting, c.key.ID, hex.EncodeToString(c.key.SecretSHA256[:]), regrantConsumer, holdConsumer)
	if err := os.WriteFile(h.configPath(), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	return h
}

func (h *host) configPath() string { return filepath.Join(h.dir, "warifu.yaml") }

// set changes or adds a top-level setting for the host's next processes.
func (h *host) set(key, value string) {
	h.t.Helper()
	text, err := os.ReadFile(h.configPath())
	noError(h.t, err)
	text = regexp.MustCompile(`(?m)^`+key+`:.*\n`).ReplaceAll(text, nil)
	noError(h.t, os.WriteFile(h.configPath(), fmt.Appendf(text, "%s: %s\n", key, value), 0o600))
}

// process is one run of a server or a proxy.
type process struct {
	*subprocess.Process
	t   *testing.T
	key string
	url string // once ready
}

// launch starts a server and does not wait until it is ready.
func (h *host) launch() *process {
	h.t.Helper()
	testbinary.Track(h.t)
	cmd := subprocess.Command(cmp.Or(h.program, currentProgram), "serve", "--config", h.configPath())
	cmd.Dir, cmd.Env = h.dir, subprocess.Environ("STATE_DIRECTORY="+h.dir)
	return &process{Process: subprocess.MustStart(h.t, cmd), t: h.t, key: h.key}
}

// readyLog is part of the line that a server logs once it is ready.
const readyLog = `"msg":"ready"`

// start starts a server and waits until it is ready.
func (h *host) start() *process {
	h.t.Helper()
	p := h.launch()
	p.url = "http://" + p.MustAwaitOutput(h.t, readyLog+`.*?"listen":"([^"]+)"`)
	return p
}

// mustKill sends SIGKILL. It fails the test if the server had already exited by itself.
func (p *process) mustKill() {
	p.t.Helper()
	p.Kill()
	if !wasKilled(p.Process) {
		p.t.Fatalf("the server exited before it was killed: %v\n%s", p.State(), p.Tail())
	}
}

func wasKilled(p *subprocess.Process) bool {
	status, ok := p.State().Sys().(syscall.WaitStatus)
	return ok && status.Signaled() && status.Signal() == syscall.SIGKILL
}

// mustStop sends SIGTERM and expects exit code 0.
func (p *process) mustStop() {
	p.t.Helper()
	p.MustSignal(p.t, syscall.SIGTERM)
	if code := p.MustAwaitExit(p.t); code != 0 {
		p.t.Fatalf("the server exits with code %d\n%s", code, p.Tail())
	}
}

// metrics scrapes the server's metrics listener.
func (p *process) metrics() string {
	p.t.Helper()
	address := p.MustAwaitOutput(p.t, `"msg":"metrics".*?"listen":"([^"]+)"`)
	client := &http.Client{Timeout: waitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	status, text := httpCall(p.t, client, "http://"+address+"/metrics", "")
	if status != http.StatusOK {
		p.t.Fatalf("metrics: %d %s", status, text)
	}
	return text
}

// grantsMetric is the pattern of the series that count granted claims.
const grantsMetric = `warifu_claims_total\{.*decision="granted`

// sumMetric adds up the series that begin with a pattern, over the given servers.
func sumMetric(pattern string, servers ...*process) (total float64) {
	sample := regexp.MustCompile(`(?m)^` + pattern + `\b.* (\S+)$`)
	for _, p := range servers {
		for _, match := range sample.FindAllStringSubmatch(p.metrics(), -1) {
			value, err := strconv.ParseFloat(match[1], 64)
			noError(p.t, err)
			total += value
		}
	}
	return total
}

// claimClient is the generated client. Unlike the SDK, it does not retry or batch.
type claimClient = warifuv1connect.ClaimServiceClient

// dial returns a client of the process. If wrap is not nil, it wraps the transport.
// Connections close when the test ends, or with hangUp.
func (p *process) dial(wrap func(http.RoundTripper) http.RoundTripper) (client claimClient, hangUp func()) {
	network := newHTTPTransport()
	p.t.Cleanup(network.CloseIdleConnections)
	var roundTripper http.RoundTripper = bearerTransport{p.key, network}
	if wrap != nil {
		roundTripper = wrap(roundTripper)
	}
	transport := connecthttp.NewTransport(&http.Client{Transport: roundTripper}, p.url, connecthttp.WithCompressors())
	return warifuv1connect.NewClaimServiceClient(connect.NewClient(transport)), network.CloseIdleConnections
}

// sdk returns a Go SDK client of the process.
func (p *process) sdk(wrap func(http.RoundTripper) http.RoundTripper, opts ...warifu.Option) *warifu.Client {
	p.t.Helper()
	network := newHTTPTransport()
	p.t.Cleanup(network.CloseIdleConnections)
	var roundTripper http.RoundTripper = network
	if wrap != nil {
		roundTripper = wrap(roundTripper)
	}
	opts = append([]warifu.Option{warifu.WithAPIKey(p.key), warifu.WithHTTPClient(&http.Client{Transport: roundTripper})}, opts...)
	c, err := warifu.New(p.url, opts...)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() {
		if err := c.Close(); err != nil {
			p.t.Errorf("close the client: %v", err)
		}
	})
	return c
}

// connsMax is high enough that no idle connection is closed between calls.
const connsMax = 256

func newHTTPTransport() *http.Transport {
	return &http.Transport{MaxIdleConnsPerHost: connsMax, DisableCompression: true}
}

// bearerTransport adds an API key to each request.
type bearerTransport struct {
	key  string
	next http.RoundTripper
}

func (b bearerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+b.key)
	return b.next.RoundTrip(r)
}
