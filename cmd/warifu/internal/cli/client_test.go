package cli

import (
	"crypto/tls"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// clientCertServer is a TLS server that requests and records client certificates.
type clientCertServer struct {
	url string
	mu  struct {
		sync.Mutex
		callers []string // names in certificates; "" for none
	}
}

func newClientCertServer(t *testing.T, ca *clitest.Authority, handler http.Handler) *clientCertServer {
	t.Helper()
	s := &clientCertServer{}
	pair, err := tls.X509KeyPair(ca.Issue("server", 100*clitest.Year))
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := ""
		if certs := r.TLS.PeerCertificates; len(certs) > 0 {
			name = certs[0].Subject.CommonName
		}
		s.mu.Lock()
		s.mu.callers = append(s.mu.callers, name)
		s.mu.Unlock()
		handler.ServeHTTP(w, r)
	}))
	server.TLS = &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequestClientCert}
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // some handshakes are meant to fail
	server.StartTLS()
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func (s *clientCertServer) takeCallers() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.mu.callers
	s.mu.callers = nil
	return all
}

// A context is a saved server URL with its API key and TLS files. `usage` serves as any API call:
// its output contains "retained_keys" when it succeeds.
func TestContextTLSFilesAreUsedOnlyForItsOwnServer(t *testing.T) {
	t.Parallel()
	f, key := newFakeWithoutCredentials(t)
	ca := clitest.NewAuthority(t)
	own, other := newClientCertServer(t, ca, f.mux), newClientCertServer(t, ca, f.mux)
	cert, private := ca.Issue("ann", 100*clitest.Year)
	caFile, byFlag := f.keyFile(string(ca.PEM)), f.keyFile(key)
	f.runPiped(key, "context", "add", "prod", "--url", own.url, "--api-key-stdin", "--ca-file", caFile,
		"--client-cert-file", f.keyFile(string(cert)), "--client-key-file", f.keyFile(string(private))).Want(t, exit.OK, "", "")
	elsewhere := []string{"usage", "--url", other.url, "--api-key-file", byFlag}
	f.run("usage").Want(t, exit.OK, "retained_keys", "")
	f.run("usage", "--url", own.url).Want(t, exit.OK, "retained_keys", "")
	if got := own.takeCallers(); !slices.Equal(got, []string{"ann", "ann"}) {
		t.Errorf("the context's server saw the client certificates %q, want ann twice", got)
	}
	// Another server gets neither the context's CA nor its client certificate.
	f.run(elsewhere...).Want(t, exit.Unavailable, "", "certificate")
	f.run(append(elsewhere, "--context", "prod")...).Want(t, exit.Unavailable, "", "certificate")
	f.run(append(elsewhere, "--ca-file", caFile)...).Want(t, exit.OK, "retained_keys", "")
	if got := other.takeCallers(); !slices.Equal(got, []string{""}) {
		t.Errorf("the other server saw the client certificates %q, want one request without any", got)
	}
}

func TestKeyFromTheEnvironmentIsNotSentToAContextServer(t *testing.T) {
	t.Parallel()
	f, key := newFakeWithoutCredentials(t)
	f.runPiped(key, "context", "add", "prod", "--url", f.url, "--api-key-stdin").Want(t, exit.OK, "", "")
	f.env = append(f.env, "WARIFU_API_KEY="+fakeKey)
	refused := f.run("usage")
	for _, wantStderr := range []string{f.url, "set WARIFU_URL or pass --url", "unset WARIFU_API_KEY or pass --context prod"} {
		refused.Want(t, exit.Denied, "", wantStderr)
	}
	if calls := f.takeMethodNames(); calls != "" {
		t.Errorf("calls = %q, want none", calls)
	}
	f.run("usage", "--context", "prod").Want(t, exit.OK, "retained_keys", "")
	f.run("context", "remove", "prod").Want(t, exit.OK, "", "")
	f.run("usage", "--url", f.url).Want(t, exit.OK, "retained_keys", "")
	if all := f.takeRequests(); len(all) != 2 || all[0].key != key || all[1].key != fakeKey {
		t.Errorf("requests = %v, want one with the context's key and then one with WARIFU_API_KEY", all)
	}
}

// --context overrides WARIFU_URL, so that variable does not show that the key is meant
// for the context's server.
func TestKeylessContextDoesNotUseTheKeyFromTheEnvironment(t *testing.T) {
	t.Parallel()
	f, _ := newFakeWithoutCredentials(t)
	if err := os.MkdirAll(filepath.Dir(f.contextsPath()), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(f.contextsPath(), []byte("contexts: {prod: {url: \""+f.url+"\"}}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.env = append(f.env, "WARIFU_API_KEY="+fakeKey, "WARIFU_URL=http://127.0.0.1:1")
	f.run("usage", "--context", "prod").Want(t, exit.Denied, "", "pass --url")
	if calls := f.takeMethodNames(); calls != "" {
		t.Errorf("calls = %q, want none", calls)
	}
	f.run("usage", "--context", "prod", "--url", f.url).Want(t, exit.OK, "retained_keys", "")
}
