package reliability_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/warifu/warifu/internal/balancerconf"
	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// balancer runs a configuration from deploy/balancers, as package balancerconf adapts it.
type balancer struct {
	*subprocess.Process // in its log, HAProxy names the backends warifu1, warifu2 and so on
	t                   *testing.T
	local               balancerconf.Local
	// url has no TLS for HAProxy and nginx. It is tlsURL for Traefik and Caddy, which then offer HTTP/2.
	url, tlsURL string
	tlsClient   *http.Client // trusts the certificate, and offers HTTP/2
}

// startBalancer balances over backends, which are host:port. One of them must be up. Edits are pairs
// of old and new text, for tests of other configurations than the shipped one.
type startBalancer func(t *testing.T, backends []string, edits ...string) *balancer

var balancers = map[string]startBalancer{"haproxy": startHAProxy, "nginx": startNginx, "traefik": startTraefik, "caddy": startCaddy}

func startHAProxy(t *testing.T, backends []string, edits ...string) *balancer {
	t.Helper()
	b := newBalancer(t, backends, edits)
	config, err := balancerconf.HAProxy(b.local)
	noError(t, err)
	b.run("haproxy", nil, "-db", "-f", config)
	return b
}

func startNginx(t *testing.T, backends []string, edits ...string) *balancer {
	t.Helper()
	b := newBalancer(t, backends, edits)
	config, err := balancerconf.Nginx(b.local)
	noError(t, err)
	b.run("nginx", nil, "-p", b.local.Dir, "-c", config, "-g", "daemon off;")
	return b
}

func startTraefik(t *testing.T, backends []string, edits ...string) *balancer {
	t.Helper()
	b := newBalancer(t, backends, edits)
	args, err := balancerconf.Traefik(b.local)
	noError(t, err)
	b.url = b.tlsURL
	b.run("traefik", nil, args...)
	b.awaitFirstChecks()
	return b
}

func startCaddy(t *testing.T, backends []string, edits ...string) *balancer {
	t.Helper()
	b := newBalancer(t, backends, edits)
	args, env, err := balancerconf.Caddy(b.local)
	noError(t, err)
	b.url = b.tlsURL
	b.run("caddy", env, args...)
	b.awaitFirstChecks()
	return b
}

// eachBalancer makes the test parallel, and runs a subtest for each balancer.
func eachBalancer(t *testing.T, test func(*testing.T, startBalancer)) {
	t.Helper()
	skipBalancersIfShort(t)
	t.Parallel()
	for name, start := range balancers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, start)
		})
	}
}

func skipBalancersIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration tier: needs HAProxy, nginx, Traefik and Caddy")
	}
}

func newBalancer(t *testing.T, backends, edits []string) *balancer {
	t.Helper()
	skipBalancersIfShort(t)
	local := balancerconf.Local{Root: repositoryRoot, Dir: t.TempDir(), Plain: freeAddress(t), TLS: freeAddress(t), Backends: backends, Edits: edits}

	s := httptest.NewUnstartedServer(nil) // it has the same certificate as the balancer
	s.EnableHTTP2 = true
	s.StartTLS()
	t.Cleanup(s.Close)
	return &balancer{t: t, local: local, url: "http://" + local.Plain, tlsURL: "https://" + local.TLS, tlsClient: s.Client()}
}

// run starts the program and waits until it listens. It stops with the test.
func (b *balancer) run(name string, env []string, args ...string) {
	b.t.Helper()
	path, err := balancerconf.Program(repositoryRoot, name)
	noError(b.t, err)
	cmd := subprocess.Command(path, args...)
	cmd.Env = append(cmd.Env, env...)
	b.Process = subprocess.MustStart(b.t, cmd)
	b.t.Cleanup(func() {
		if name == "nginx" {
			b.Stop() // outside Linux, SIGKILL would leave its workers running
		} else {
			b.Kill() // a graceful stop would wait for the calls on a frozen server
		}
	})
	b.MustAwaitTCP(b.t, b.local.TLS)
}

// awaitFirstChecks waits until requests avoid the backends that are down. Traefik and Caddy use every
// backend until it fails a check, and give a refused request to no other.
func (b *balancer) awaitFirstChecks() {
	b.t.Helper()
	poll.Eventually(b.t, "the balancer has its routes and has checked the servers", func() bool {
		for range 30 {
			if status, _ := httpCall(b.t, b.tlsClient, b.tlsURL+"/readyz", ""); status != http.StatusOK {
				return false
			}
		}
		return true
	})
}

// startTraffic runs clients that trust the balancer's certificate.
func (b *balancer) startTraffic(command []string, key, transport string, env ...string) *sdkTraffic {
	b.t.Helper()
	trust := []string{"SSL_CERT_FILE=" + b.local.Certificate(), "NODE_EXTRA_CA_CERTS=" + b.local.Certificate()}
	return startTraffic(b.t, command, b.url, key, transport, append(trust, env...)...)
}

// freeAddress returns a loopback address for a process that starts later.
func freeAddress(t *testing.T) string {
	t.Helper()
	return "127.0.0.1:" + subprocess.MustFreePort(t)
}
