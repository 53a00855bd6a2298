package reliability_test

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
)

// balancer is HAProxy or nginx, running a configuration from deploy/balancers. Only its addresses,
// paths and user differ, and it has a second listener without TLS.
type balancer struct {
	*subprocess.Process // in its log, HAProxy names the backends warifu1, warifu2 and so on
	t                   *testing.T
	dir                 string
	url, tlsURL         string
	tlsClient           *http.Client // trusts the certificate, and offers HTTP/2
}

// startHAProxy balances over backends, which are host:port and need not be up. Edits are pairs of
// old and new text, for tests of other configurations than the shipped one.
func startHAProxy(t *testing.T, backends []string, edits ...string) *balancer {
	t.Helper()
	b, plain, secure := newBalancer(t)
	config := b.configure("haproxy.cfg", backends, append([]string{
		"user haproxy", "", "group haproxy", "", "/dev/log", "stderr",
		"bind :443", "bind " + plain + "\nbind " + secure,
	}, edits...))
	b.run("haproxy", "-db", "-f", config)
	return b
}

// startNginx is like startHAProxy.
func startNginx(t *testing.T, backends []string, edits ...string) *balancer {
	t.Helper()
	b, plain, secure := newBalancer(t)
	var paths strings.Builder
	for _, module := range []string{"client_body", "proxy", "fastcgi", "scgi", "uwsgi"} {
		fmt.Fprintf(&paths, "%s_temp_path %s;", module, module)
	}
	config := b.configure("nginx.conf", backends, append([]string{
		"user www-data;", "", "/run/", "", "/var/log/nginx/error.log", "stderr", "http {", "http {" + paths.String(),
		"listen 443", "listen " + plain + "; listen " + secure,
	}, edits...))
	b.run("nginx", "-p", b.dir, "-c", config, "-g", "daemon off;")
	return b
}

type startBalancer func(t *testing.T, backends []string, edits ...string) *balancer

// eachBalancer makes the test parallel, and runs a subtest for each balancer.
func eachBalancer(t *testing.T, test func(*testing.T, startBalancer)) {
	t.Helper()
	skipBalancersIfShort(t)
	t.Parallel()
	for name, start := range map[string]startBalancer{"haproxy": startHAProxy, "nginx": startNginx} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, start)
		})
	}
}

func skipBalancersIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration tier: needs HAProxy and nginx")
	}
}

func newBalancer(t *testing.T) (b *balancer, plain, secure string) {
	t.Helper()
	skipBalancersIfShort(t)
	plain, secure = freeAddress(t), freeAddress(t)
	b = &balancer{t: t, dir: t.TempDir(), url: "http://" + plain, tlsURL: "https://" + secure}

	// Borrow httptest's certificate for 127.0.0.1.
	s := httptest.NewUnstartedServer(nil)
	s.EnableHTTP2 = true
	s.StartTLS()
	t.Cleanup(s.Close)
	b.tlsClient = s.Client()
	key, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	noError(t, err)
	noError(t, os.WriteFile(b.certificate(), append(
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600))
	return b, plain, secure
}

func (b *balancer) certificate() string { return filepath.Join(b.dir, "warifu.pem") }

// exampleServers matches a list of servers in a shipped configuration.
var exampleServers = regexp.MustCompile(`(.* 192\.0\.2\.\d+:8080.*\n)+`)

// configure writes a copy of a shipped file and returns its path.
func (b *balancer) configure(name string, backends, edits []string) string {
	b.t.Helper()
	shipped, err := os.ReadFile(filepath.Join(repositoryRoot, "deploy/balancers", name))
	noError(b.t, err)
	text := exampleServers.ReplaceAllStringFunc(string(shipped), func(list string) string {
		first, _, _ := strings.Cut(list, "\n")
		var lines strings.Builder
		for i, address := range backends {
			fmt.Fprintln(&lines, strings.NewReplacer("warifu1", fmt.Sprint("warifu", i+1), "192.0.2.1:8080", address).Replace(first))
		}
		return lines.String()
	})
	edits = append(edits, "/etc/ssl/private/warifu.pem", b.certificate())
	for i := 0; i < len(edits); i += 2 {
		if !strings.Contains(text, edits[i]) {
			b.t.Fatalf("%s does not contain %q", name, edits[i])
		}
		text = strings.ReplaceAll(text, edits[i], edits[i+1])
	}
	path := filepath.Join(b.dir, name)
	noError(b.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// run starts the program and waits until it listens. It stops with the test.
func (b *balancer) run(name string, args ...string) {
	b.t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		path = "/usr/sbin/" + name // only root has this directory in PATH
	}
	if _, err := os.Stat(path); err != nil {
		b.t.Fatalf("%v; run `make services`", err)
	}
	b.Process = subprocess.MustStart(b.t, subprocess.Command(path, args...))
	b.t.Cleanup(b.Stop) // outside Linux, SIGKILL would leave nginx's workers running
	b.MustAwaitTCP(b.t, strings.TrimPrefix(b.tlsURL, "https://"))
}

// freeAddress returns a loopback address for a process that starts later.
func freeAddress(t *testing.T) string {
	t.Helper()
	return "127.0.0.1:" + subprocess.MustFreePort(t)
}
