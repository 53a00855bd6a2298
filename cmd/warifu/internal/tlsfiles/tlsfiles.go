// Package tlsfiles builds TLS configurations for servers and clients from PEM
// files.
package tlsfiles

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/internal/input"
	"github.com/warifu/warifu/sdk/go/shared/readlimit"
)

// Server names the files of a TLS listener. If ClientCA is set, clients must
// present a certificate that it signed.
type Server struct {
	Cert     string // PEM certificate chain, leaf first
	Key      string // PEM private key
	ClientCA string // PEM CA certificates
}

// reloadInterval is the minimum time between checks for changed files, which handshakes trigger.
const reloadInterval = 10 * time.Second

// expiryWarning is how long before a certificate expires the server logs a warning.
const expiryWarning = 7 * 24 * time.Hour

// Reloader serves TLS and reloads the files when they change. If new files are
// invalid, it logs that once and keeps the old ones. Open connections keep the
// certificates they started with. It is safe for concurrent use.
type Reloader struct {
	files   Server
	now     func() time.Time
	log     *slog.Logger
	current atomic.Pointer[loadedFiles]
	mu      struct {
		sync.Mutex
		checkedAt  time.Time
		invalidSum [sha256.Size]byte // checksum of the files last logged as invalid
		invalidErr string            // the error logged for those files
		warnedSum  [sha256.Size]byte // checksum of the files last logged as expiring
	}
}

type loadedFiles struct {
	config  *tls.Config
	sum     [sha256.Size]byte // checksum of all the files
	expires time.Time
}

// NewReloader reads the files and fails if they are invalid. It uses the given clock for the reload
// interval and for certificate validity.
func NewReloader(files Server, now func() time.Time, log *slog.Logger) (*Reloader, error) {
	if files.Cert == "" || files.Key == "" {
		return nil, errors.New("TLS needs both a certificate file and a key file")
	}
	r := &Reloader{files: files, now: now, log: log}
	loaded, _, err := r.load()
	if err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	r.current.Store(loaded)
	r.mu.checkedAt = now()
	r.warnExpiry(loaded)
	return r, nil
}

// Config returns the configuration for tls.NewListener. Each handshake uses the
// current files.
func (r *Reloader) Config() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: tlsProtocols(), Time: r.now,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			r.reloadIfDue()
			return r.current.Load().config, nil
		},
	}
}

// Expires returns when the current certificate expires.
func (r *Reloader) Expires() time.Time { return r.current.Load().expires }

// reloadIfDue rereads the files unless a check is running or ran within reloadInterval.
func (r *Reloader) reloadIfDue() {
	if !r.mu.TryLock() {
		return
	}
	defer r.mu.Unlock()
	if since := r.now().Sub(r.mu.checkedAt); since < 0 || since >= reloadInterval {
		_ = r.reloadLocked() // it logs the error
	}
}

// Reload rereads the files now. If they are invalid, the previous ones stay in use.
func (r *Reloader) Reload() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reloadLocked()
}

func (r *Reloader) reloadLocked() error {
	r.mu.checkedAt = r.now()
	loaded, sum, err := r.load()
	switch old := r.current.Load(); {
	case err != nil:
		if sum != r.mu.invalidSum || err.Error() != r.mu.invalidErr {
			r.log.Error("the changed TLS files are invalid; keeping the previous certificate", "error", err, "expires", old.expires)
		}
		r.mu.invalidSum, r.mu.invalidErr = sum, err.Error()
		r.warnExpiry(old)
	case sum != old.sum:
		r.current.Store(loaded)
		r.log.Info("TLS files loaded", "expires", loaded.expires)
		fallthrough
	default:
		r.mu.invalidSum, r.mu.invalidErr = [sha256.Size]byte{}, ""
		r.warnExpiry(r.current.Load())
	}
	return err
}

// warnExpiry logs once per certificate. The caller holds mu, except in NewReloader.
func (r *Reloader) warnExpiry(l *loadedFiles) {
	if r.now().Before(l.expires.Add(-expiryWarning)) || r.mu.warnedSum == l.sum {
		return
	}
	r.mu.warnedSum = l.sum
	r.log.Warn("the TLS certificate expires soon", "file", r.files.Cert, "expires", l.expires)
}

// load reads and validates the files. It detects changes by content, since replacing a file or
// switching a symlink can preserve the modification time. Unchanged files are not validated again:
// even if their certificate has expired, the server has no other to use.
func (r *Reloader) load() (*loadedFiles, [sha256.Size]byte, error) {
	contents, sum, err := readFiles(r.files.Cert, r.files.Key, r.files.ClientCA)
	if err != nil {
		return nil, sum, err
	}
	if old := r.current.Load(); old != nil && old.sum == sum {
		return old, sum, nil
	}
	pair, err := keyPair(r.files.Cert, r.files.Key, contents[0], contents[1], r.now())
	if err != nil {
		return nil, sum, err
	}
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: tlsProtocols(), Time: r.now,
		Certificates: []tls.Certificate{pair},
	}
	if r.files.ClientCA != "" {
		if config.ClientCAs, err = certPool(r.files.ClientCA, contents[2]); err != nil {
			return nil, sum, err
		}
		// crypto/tls also checks resumed sessions against the current CAs.
		config.ClientAuth = tls.RequireAndVerifyClientCert
	}
	return &loadedFiles{config: config, sum: sum, expires: pair.Leaf.NotAfter}, sum, nil
}

func tlsProtocols() []string { return []string{"h2", "http/1.1"} }

// fileBytesMax is far above the size of a bundle of all public CAs.
const fileBytesMax = 16 << 20

// readFiles returns each file's contents (empty for an empty path) and a combined checksum. The
// checksum is set even on an error, so that the caller can log each failure once.
func readFiles(paths ...string) (contents [][]byte, sum [sha256.Size]byte, err error) {
	h := sha256.New()
	for _, path := range paths {
		var b []byte
		if path != "" {
			var readErr error
			if b, readErr = readlimit.File(path, fileBytesMax); readErr != nil {
				err = errors.Join(err, readErr)
			}
		}
		text, textErr := input.Text(b)
		if textErr != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w, in the PEM format", path, textErr))
		}
		contents = append(contents, text)
		each := sha256.Sum256(b)
		h.Write(each[:])
	}
	return contents, [sha256.Size]byte(h.Sum(nil)), err
}

// keyPair parses a certificate and its key. It checks the validity period too, to give a clearer
// error than a failed handshake would.
func keyPair(certPath, keyPath string, cert, key []byte, now time.Time) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return pair, fmt.Errorf("certificate %s with key %s: %w", certPath, keyPath, err)
	}
	if now.After(pair.Leaf.NotAfter) {
		return pair, fmt.Errorf("certificate %s expired at %s", certPath, pair.Leaf.NotAfter.Format(time.RFC3339))
	}
	if now.Before(pair.Leaf.NotBefore) {
		return pair, fmt.Errorf("certificate %s is not valid before %s", certPath, pair.Leaf.NotBefore.Format(time.RFC3339))
	}
	return pair, nil
}

func certPool(path string, pem []byte) (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	if !bytes.Contains(pem, []byte("-----BEGIN CERTIFICATE-----")) || !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s contains no PEM certificate", path)
	}
	return pool, nil
}

// Client names the files of a TLS client. All fields are optional.
type Client struct {
	CA         string // PEM CA certificates that replace the system roots
	Cert, Key  string // PEM client certificate and key for mutual TLS
	serverName string // overrides the host name to verify
}

// ClientConfig reads a client's files once. A long-running command, such as the proxy, must be
// restarted to use new ones.
func ClientConfig(files Client, now func() time.Time) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: files.serverName, Time: now}
	if (files.Cert == "") != (files.Key == "") {
		return nil, errors.New("a TLS client certificate needs both a certificate file and a key file")
	}
	contents, _, err := readFiles(files.CA, files.Cert, files.Key)
	if err == nil && files.CA != "" {
		config.RootCAs, err = certPool(files.CA, contents[0])
	}
	if err == nil && files.Cert != "" {
		var pair tls.Certificate
		pair, err = keyPair(files.Cert, files.Key, contents[1], contents[2], now())
		config.Certificates = []tls.Certificate{pair}
	}
	if err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	return config, nil
}

// CheckPlaintext rejects listening without TLS on an address other than loopback,
// unless insecure is set.
func CheckPlaintext(address string, insecure bool) error {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return fmt.Errorf("%q is not host:port", address)
	}
	host, _, _ = strings.Cut(host, "%") // drop an IPv6 zone
	if insecure || strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback() {
		return nil
	}
	return fmt.Errorf("%s is reachable from other machines, so API keys and events would cross the network unencrypted: "+
		"set tls_cert_file and tls_key_file, listen on 127.0.0.1, or pass --insecure-listen if a proxy terminates TLS", address)
}
