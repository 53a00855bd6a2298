package tlsfiles

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/server"
)

// tlsFixture is a real TLS listener with certificate files in a temporary directory and a fake clock.
type tlsFixture struct {
	*Reloader
	t       *testing.T
	ca      *clitest.Authority
	files   Server
	address string
	mu      sync.Mutex
	time    time.Time
	logs    bytes.Buffer
	served  int
}

func (r *tlsFixture) now() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.time
}

func (r *tlsFixture) advance(d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.time = r.time.Add(d)
}

func (r *tlsFixture) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.logs.Write(b)
}

func (r *tlsFixture) countInLog(text string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Count(r.logs.String(), text)
}

func (r *tlsFixture) logger() *slog.Logger { return slog.New(slog.NewTextHandler(r, nil)) }

// newTLSFixture writes a server certificate with the common name "first". With a clientCA, the
// server also requires client certificates.
func newTLSFixture(t *testing.T, clientCA *clitest.Authority) *tlsFixture {
	t.Helper()
	r := &tlsFixture{t: t, ca: clitest.NewAuthority(t), time: clitest.CertStart}
	folder := t.TempDir()
	r.files = Server{Cert: filepath.Join(folder, "cert.pem"), Key: filepath.Join(folder, "key.pem")}
	if clientCA != nil {
		r.files.ClientCA = filepath.Join(folder, "ca.pem")
		r.write(r.files.ClientCA, clientCA.PEM)
	}
	r.writePair(r.ca.Issue("first", clitest.Year))
	return r
}

func (r *tlsFixture) write(path string, b []byte) {
	r.t.Helper()
	if err := os.WriteFile(path, b, 0o600); err != nil {
		r.t.Fatal(err)
	}
}

func (r *tlsFixture) writePair(cert, key []byte) {
	r.t.Helper()
	r.write(r.files.Cert, cert)
	r.write(r.files.Key, key)
}

func (r *tlsFixture) start() {
	r.t.Helper()
	var err error
	if r.Reloader, err = NewReloader(r.files, r.now, r.logger()); err != nil {
		r.t.Fatal(err)
	}
	plain, err := new(net.ListenConfig).Listen(r.t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		r.t.Fatal(err)
	}
	r.address = plain.Addr().String()
	srv := server.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.served++
		_, _ = io.WriteString(w, req.Proto)
	}))
	srv.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, 0)
	serveErr := make(chan error, 1)
	go func() { serveErr <- srv.Serve(tls.NewListener(plain, r.Config())) }()
	r.t.Cleanup(func() {
		if err := srv.Close(); err != nil {
			r.t.Error(err)
		}
		if err := <-serveErr; !errors.Is(err, http.ErrServerClosed) {
			r.t.Error(err)
		}
	})
}

// client returns a new client that trusts the fixture's CA. edit, if not nil, changes its files.
func (r *tlsFixture) client(edit func(*Client)) *http.Client {
	r.t.Helper()
	files := Client{CA: filepath.Join(r.t.TempDir(), "server-ca.pem")}
	r.write(files.CA, r.ca.PEM)
	if edit != nil {
		edit(&files)
	}
	config, err := ClientConfig(files, r.now)
	if err != nil {
		r.t.Fatal(err)
	}
	config.ClientSessionCache = tls.NewLRUClientSessionCache(4)
	transport := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}
	r.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: time.Minute}
}

// get sends a request and returns the HTTP protocol and the common name of the server's certificate.
func (r *tlsFixture) get(c *http.Client) (protocol, name string, err error) {
	protocol, state, err := r.getWithState(c)
	if err == nil {
		name = state.PeerCertificates[0].Subject.CommonName
	}
	return protocol, name, err
}

func (r *tlsFixture) getWithState(c *http.Client) (protocol string, state *tls.ConnectionState, err error) {
	req, err := http.NewRequestWithContext(r.t.Context(), http.MethodGet, "https://"+r.address, nil)
	if err != nil {
		return "", nil, err
	}
	res, err := c.Do(req)
	if err != nil {
		return "", nil, err
	}
	b, err := io.ReadAll(res.Body)
	return string(b), res.TLS, errors.Join(err, res.Body.Close())
}

func (r *tlsFixture) wantServerCert(c *http.Client, want string) {
	r.t.Helper()
	protocol, name, err := r.get(c)
	if err != nil || protocol != "HTTP/2.0" || name != want {
		r.t.Errorf("%q over %q, %v; want %q over HTTP/2.0", name, protocol, err, want)
	}
}

// A new pair is loaded within reloadInterval, and open connections are not affected.
// A broken pair is logged once and leaves the previous certificate in use.
func TestReloadUsesNewCertificatesAndIgnoresBrokenOnes(t *testing.T) {
	t.Parallel()
	r := newTLSFixture(t, nil)
	r.start()
	connected := r.client(nil)
	r.wantServerCert(connected, "first")
	r.writePair(r.ca.Issue("second", 2*clitest.Year))
	r.advance(reloadInterval - time.Nanosecond)
	r.wantServerCert(r.client(nil), "first")
	r.advance(time.Nanosecond)
	r.wantServerCert(r.client(nil), "second")
	r.wantServerCert(connected, "first")
	if want := clitest.CertStart.Add(2 * clitest.Year); !r.Expires().Equal(want) {
		t.Errorf("expires %v, want %v", r.Expires(), want)
	}
	third, thirdKey := r.ca.Issue("third", clitest.Year)
	expired, expiredKey := r.ca.Issue("expired", -time.Minute)
	broken := []struct{ cert, key []byte }{
		{third, expiredKey}, // half replaced
		{third[:len(third)/2], thirdKey},
		{nil, nil},
		{expired, expiredKey},
	}
	for i, pair := range broken {
		r.writePair(pair.cert, pair.key)
		for range 3 {
			r.advance(reloadInterval)
			r.wantServerCert(r.client(nil), "second")
		}
		if n := r.countInLog("level=ERROR"); n != i+1 {
			t.Errorf("broken pair %d: %d errors logged, want %d", i, n, i+1)
		}
	}
	// A missing key file also keeps the certificate in use, and a valid pair then replaces it.
	if err := os.Remove(r.files.Key); err != nil {
		t.Fatal(err)
	}
	r.advance(reloadInterval)
	r.wantServerCert(r.client(nil), "second")
	r.writePair(third, thirdKey)
	r.advance(reloadInterval)
	r.wantServerCert(r.client(nil), "third")
	r.wantServerCert(connected, "first")
}

// Each case breaks the files and returns the text that the error must contain.
func TestUnusableFilesAreRejectedAtStartup(t *testing.T) {
	t.Parallel()
	for name, edit := range map[string]func(r *tlsFixture) (want string){
		"no cert": func(r *tlsFixture) string { r.files.Cert = ""; return "both" },
		"no key":  func(r *tlsFixture) string { r.files.Key = ""; return "both" },
		"no file": func(r *tlsFixture) string { r.files.Key += ".gone"; return r.files.Key },
		"not a pair": func(r *tlsFixture) string {
			r.write(r.files.Key, keyOnly(r.ca.Issue("x", clitest.Year)))
			return r.files.Key
		},
		"expired": func(r *tlsFixture) string {
			r.writePair(r.ca.Issue("x", -time.Second))
			return "expired at 2026-01-02T03:04:04Z" // a second before the fake clock's start
		},
		"too early":      func(r *tlsFixture) string { r.advance(-2 * time.Hour); return "not valid before" },
		"no CA file":     func(r *tlsFixture) string { r.files.ClientCA = r.files.Key + ".gone"; return r.files.ClientCA },
		"key in CA file": func(r *tlsFixture) string { r.files.ClientCA = r.files.Key; return "no PEM certificate" },
	} {
		r := newTLSFixture(t, nil)
		want := edit(r)
		if _, err := NewReloader(r.files, r.now, r.logger()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error = %v, want one containing %q", name, err, want)
		}
	}
}

func keyOnly(_, b []byte) []byte { return b }

// The warning comes 7 days before expiry. The server keeps serving the certificate after it
// expires, because it has no other.
func TestExpiringCertificateIsLoggedOnceAndStaysInUse(t *testing.T) {
	t.Parallel()
	r := newTLSFixture(t, nil)
	r.writePair(r.ca.Issue("short", 8*24*time.Hour))
	r.start()
	for _, step := range []struct {
		advance time.Duration
		lines   int // warnings logged so far
	}{{0, 0}, {24*time.Hour - reloadInterval, 0}, {reloadInterval, 1}, {24 * time.Hour, 1}} {
		r.advance(step.advance)
		r.wantServerCert(r.client(nil), "short")
		if n := r.countInLog("expires soon"); n != step.lines {
			t.Errorf("after another %v: %d expiry warnings, want %d", step.advance, n, step.lines)
		}
	}
	r.advance(clitest.Year)
	if _, _, err := r.get(r.client(nil)); !errors.As(err, new(*tls.CertificateVerificationError)) {
		t.Errorf("request after expiry: error = %v, want a certificate verification error", err)
	}
	if r.countInLog("level=ERROR") > 0 {
		t.Error("the server logged an error for the certificate in use, want none")
	}
}

// Removing a CA takes effect at the next connection, even if it resumes a session.
func TestMutualTLSRequiresACertificateFromTheCurrentCA(t *testing.T) {
	t.Parallel()
	clients, others := clitest.NewAuthority(t), clitest.NewAuthority(t)
	r := newTLSFixture(t, clients)
	r.start()
	clientSignedBy := func(a *clitest.Authority, d time.Duration) *http.Client {
		return r.client(func(f *Client) {
			f.Cert, f.Key = f.CA+".cert", f.CA+".key"
			cert, key := a.Issue("caller", d)
			r.write(f.Cert, cert)
			r.write(f.Key, key)
		})
	}
	for name, c := range map[string]*http.Client{"none": r.client(nil), "another CA's": clientSignedBy(others, clitest.Year), "the server CA's": clientSignedBy(r.ca, clitest.Year)} {
		if _, _, err := r.get(c); err == nil {
			t.Errorf("client certificate (%s) was accepted, want an error", name)
		}
	}
	shortLived := clientSignedBy(clients, time.Hour)
	trusted := clientSignedBy(clients, clitest.Year)
	if r.served != 0 {
		t.Errorf("%d rejected requests reached the handler, want 0", r.served)
	}
	r.wantServerCert(trusted, "first")
	trusted.CloseIdleConnections()
	if _, state, err := r.getWithState(trusted); err != nil || !state.DidResume {
		t.Errorf("reconnecting: error %v; want a resumed session, which the checks below depend on", err)
	}
	r.advance(2 * time.Hour)
	if _, _, err := r.get(shortLived); err == nil {
		t.Error("an expired client certificate was accepted")
	}
	trusted.CloseIdleConnections()
	r.write(r.files.ClientCA, others.PEM)
	r.advance(reloadInterval)
	if _, _, err := r.get(trusted); err == nil {
		t.Error("a client certificate from the removed CA was accepted")
	}
	r.wantServerCert(clientSignedBy(others, clitest.Year), "first")
}

func TestClientRejectsUntrustedServersAndUnusableFiles(t *testing.T) {
	t.Parallel()
	r := newTLSFixture(t, nil)
	r.start()
	otherCA := r.client(func(f *Client) { r.write(f.CA, clitest.NewAuthority(t).PEM) })
	systemCAs := r.client(func(f *Client) { f.CA = "" })
	misnamed := r.client(func(f *Client) { f.serverName = "warifu.example" })
	for name, c := range map[string]*http.Client{"another CA": otherCA, "the system's list": systemCAs, "another name": misnamed} {
		if _, _, err := r.get(c); !errors.As(err, new(*tls.CertificateVerificationError)) {
			t.Errorf("%s: error = %v, want a certificate verification error", name, err)
		}
	}
	cert, key := r.ca.Issue("x", -time.Second)
	old := Server{Cert: r.files.Cert + ".old", Key: r.files.Key + ".old"}
	r.write(old.Cert, cert)
	r.write(old.Key, key)
	// The keys are the text that each error must contain.
	for want, files := range map[string]Client{
		"both":               {Cert: r.files.Cert},
		"no PEM certificate": {CA: r.files.Key},
		"no such file":       {CA: r.files.Cert + ".gone"},
		"expired":            {Cert: old.Cert, Key: old.Key},
	} {
		if _, err := ClientConfig(files, r.now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error = %v, want one containing %q", err, want)
		}
	}
}

func TestTLSPortRejectsPlaintextAndVersionsBelow12(t *testing.T) {
	t.Parallel()
	r := newTLSFixture(t, nil)
	r.start()
	for name, hello := range map[string]string{
		"HTTP/1.1": "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
		"HTTP/2":   "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00",
	} {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", r.address)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(conn, hello); err != nil {
			t.Fatal(err)
		}
		response, _ := io.ReadAll(bufio.NewReader(conn)) // a reset and a close both count as rejection
		if bytes.Contains(response, []byte(" 200 ")) || (len(response) > 0 && !bytes.HasPrefix(response, []byte("HTTP/1.0 400"))) {
			t.Errorf("plaintext %s: response = %q, want none or status 400", name, response)
		}
		_ = conn.Close()
	}
	if r.served > 0 {
		t.Errorf("%d plaintext requests reached the handler, want 0", r.served)
	}
	for version, ok := range map[uint16]bool{tls.VersionTLS11: false, tls.VersionTLS12: true, tls.VersionTLS13: true} {
		pool := x509.NewCertPool()
		pool.AddCert(r.ca.Cert)
		dialer := tls.Dialer{Config: &tls.Config{RootCAs: pool, MinVersion: version, MaxVersion: version, Time: r.now}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		conn, err := dialer.DialContext(ctx, "tcp", r.address)
		cancel()
		if (err == nil) != ok {
			t.Errorf("TLS version %x: error = %v, want accepted = %v", version, err, ok)
		}
		if err == nil {
			_ = conn.Close()
		}
	}
}

func TestPlaintextIsLoopbackOnlyWithoutInsecureListen(t *testing.T) {
	t.Parallel()
	for address, ok := range map[string]bool{
		"127.0.0.1:8080": true, "127.8.9.1:0": true, "[::1]:8080": true, "[::1%lo]:1": true, "localhost:8080": true, "LOCALHOST:8080": true,
		"[::ffff:127.0.0.1]:80": true,
		":8080":                 false, "0.0.0.0:8080": false, "[::]:8080": false, "10.0.0.1:80": false, "192.168.1.2:80": false,
		"localhost.example:80": false, "127.0.0.1.example:80": false, "warifu:80": false, "[fe80::1%eth0]:80": false,
	} {
		err := CheckPlaintext(address, false)
		if (err == nil) != ok {
			t.Errorf("%s: error = %v, want allowed = %v", address, err, ok)
		}
		if err != nil && (!strings.Contains(err.Error(), "--insecure-listen") || !strings.Contains(err.Error(), "tls_cert_file")) {
			t.Errorf("%s: error = %v, want it to name --insecure-listen and tls_cert_file", address, err)
		}
		if err := CheckPlaintext(address, true); err != nil {
			t.Errorf("%s with --insecure-listen: error = %v, want none", address, err)
		}
	}
	if CheckPlaintext("127.0.0.1", true) == nil {
		t.Error("an address without a port was allowed, want an error")
	}
}

func TestExplicitReloadAppliesAtOnceAndReportsErrors(t *testing.T) {
	t.Parallel()
	r := newTLSFixture(t, nil)
	r.start()
	r.writePair(r.ca.Issue("second", clitest.Year))
	if err := r.Reload(); err != nil {
		t.Fatal(err)
	}
	r.writePair(nil, nil)
	if r.Reload() == nil {
		t.Error("Reload of empty files succeeded, want an error")
	}
	r.wantServerCert(r.client(nil), "second")
}
