package main

import (
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// databaseCertificate is self-signed and valid for 127.0.0.1.
var databaseCertificate = sync.OnceValue(func() tls.Certificate {
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	return s.TLS.Certificates[0]
})

// writeDatabaseCA returns the path of a PEM file that trusts databaseCertificate.
func writeDatabaseCA(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: databaseCertificate().Certificate[0]}), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// runMigration runs the Job's command against a local listener that speaks PostgreSQL's
// protocol up to the TLS handshake. It reports whether the command trusted databaseCertificate.
func (m *containerFiles) runMigration(t *testing.T, w *workspace) (trusted bool) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m.setStoreHost(t, listener.Addr().String())
	var database sync.WaitGroup
	connected := false
	database.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			connected = true
			trusted = handshake(conn) == nil || trusted
		}
	})
	out, err := w.runWarifu(t, m.env, m.localArgs(m.pod.Containers[0].Args)...)
	listener.Close()
	database.Wait()
	if !connected {
		t.Errorf("the Job did not connect to its database: %v\n%s", err, out)
	}
	return trusted
}

// handshake accepts PostgreSQL's SSLRequest with "S", and then performs the TLS handshake.
func handshake(conn net.Conn) error {
	defer conn.Close()
	var sslRequest [8]byte
	if _, err := io.ReadFull(conn, sslRequest[:]); err != nil {
		return err
	}
	if _, err := io.WriteString(conn, "S"); err != nil {
		return err
	}
	return tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{databaseCertificate()}}).Handshake()
}

// setStoreHost points the mounted URL at host and at the mounted certificates.
func (m *containerFiles) setStoreHost(t *testing.T, host string) {
	t.Helper()
	file := m.path("/run/warifu/store/url")
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	store, err := url.Parse(strings.ReplaceAll(string(text), "/run/warifu", m.path("/run/warifu")))
	if err != nil {
		t.Fatal(err)
	}
	store.Host = host
	if err := errors.Join(os.Remove(file), os.WriteFile(file, []byte(store.String()), 0o440)); err != nil {
		t.Fatal(err)
	}
}

// checkRotation applies a new store URL, which must reach the servers without replacing them.
func checkRotation(t *testing.T, e *example, rotated string) {
	t.Helper()
	w, ns := e.w, e.ns
	before := len(ns.events())
	e.apply(t, "store_url="+rotated)
	if len(ns.events()) != before+1 || ns.eventIndex("change", "secrets", "warifu-store") != before {
		t.Errorf("a rotation must change only the Secret, got %v", ns.events()[before:])
	}
	m := mountVolumes(t, ns, &serverPod(t, ns, "warifu").Spec)
	m.checkConfigLoads(t, w)
	if got, err := os.ReadFile(m.config["store_file"]); err != nil || string(got) != rotated {
		t.Errorf("store_file holds %q, want %q: %v", got, rotated, err)
	}
}
