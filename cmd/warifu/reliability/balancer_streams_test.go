package reliability_test

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/api/stream"
	"github.com/warifu/warifu/internal/balancerconf"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// countingProxy sits in front of a server. It counts plain HTTP calls, and requests to upgrade
// to a stream, which is a long-lived connection that carries many calls.
type countingProxy struct {
	address         string
	calls, upgrades atomic.Int64
}

// startCountingProxy responds to upgrades with the status in refusal, unless that is 0.
func startCountingProxy(t *testing.T, server *process, refusal int) *countingProxy {
	t.Helper()
	target, err := url.Parse(server.url)
	noError(t, err)
	network := newHTTPTransport()
	t.Cleanup(network.CloseIdleConnections)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = network
	p := &countingProxy{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != stream.Path {
			p.calls.Add(1)
		} else if p.upgrades.Add(1); refusal != 0 {
			w.WriteHeader(refusal)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	p.address = s.Listener.Addr().String()
	return p
}

// Once the clients have their streams, almost no calls are plain HTTP requests. Traefik and Caddy
// run without the health checks of their shipped configurations here.
func TestBalancerCarriesCallsOnStreams(t *testing.T) {
	commands := trafficCommands(t)
	t.Parallel()
	defaults := map[string][]string{"traefik": balancerconf.TraefikDefaults, "caddy": balancerconf.CaddyDefaults}
	for name, start := range balancers {
		for _, sdk := range currentSDKs {
			t.Run(name+"/"+sdk, func(t *testing.T) {
				t.Parallel()
				h := newHost(t)
				proxy := startCountingProxy(t, h.start(), 0)
				traffic := start(t, []string{proxy.address}, defaults[name]...).startTraffic(commands[sdk], h.key, "default")
				poll.Eventually(t, "few calls are HTTP requests", func() bool {
					before := proxy.calls.Load()
					traffic.await(200) // at least 190 requests without streams, even if both workers share each one
					return proxy.calls.Load()-before < 40
				})
				if traffic.finish(); traffic.warnings.Load() > 0 {
					t.Errorf("the clients logged %d warnings, want 0", traffic.warnings.Load())
				}
			})
		}
	}
}

// The client must fall back to HTTP and not try again soon. A second failed upgrade would make
// Caddy's passive health check remove the only server.
func TestBalancerThatRefusesStreamsGetsOnlyOneUpgradeAttempt(t *testing.T) {
	commands := trafficCommands(t)
	t.Parallel()
	for _, sdk := range currentSDKs {
		t.Run(sdk, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			proxy := startCountingProxy(t, h.start(), http.StatusBadGateway)
			b := startCaddy(t, []string{proxy.address}, "health_uri", "fail_duration 1h\nmax_fails 2\nunhealthy_status 502\nhealth_uri")
			traffic := b.startTraffic(commands[sdk], h.key, "default", "CLIENTS=1")
			poll.Eventually(t, "the client tries to upgrade", func() bool { return proxy.upgrades.Load() > 0 })
			time.Sleep(6 * time.Second) // longer than the pause after a stream that a server declined
			traffic.await(50)
			traffic.finish()
			if upgrades, warnings := proxy.upgrades.Load(), traffic.warnings.Load(); upgrades != 1 || warnings != 1 {
				t.Errorf("%d upgrades and %d warnings, want one of each", upgrades, warnings)
			}

			// Confirm that a second failure does trigger the passive check.
			httpCall(t, b.tlsClient, b.tlsURL+stream.Path, "")
			if status, _ := httpCall(t, b.tlsClient, b.tlsURL+"/readyz", ""); status != http.StatusServiceUnavailable {
				t.Errorf("status after a second failed upgrade = %d, want 503 from the passive health check", status)
			}
		})
	}
}
