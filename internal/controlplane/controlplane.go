// Package controlplane runs a real Kubernetes control plane on loopback, for the tests of the Helm
// chart and the Terraform modules. It has no scheduler or nodes, so tests stand in for the kubelet.
package controlplane

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/subprocess"
)

const loopback = "127.0.0.1"

const kubeconfigFormat = `
clusters: [{name: test, cluster: {server: %q, certificate-authority: tls.crt}}]
users: [{name: test, user: {token: %q}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
`

// Cluster is a running control plane. Its methods are safe for concurrent use.
type Cluster struct {
	// Dir holds the files kubeconfig, tls.crt and tls.key.
	Dir string
	// Cert and Key are the API server's, in PEM. A test's own servers on loopback can use them too.
	Cert, Key string

	url, token string
	client     *http.Client
}

// Tool returns a command for a program that deploy/kubernetes-tools.sh installed. The command
// inherits no environment, so it cannot find the developer's cluster.
func Tool(t *testing.T, name string, args ...string) *exec.Cmd {
	t.Helper()
	dir := os.Getenv("WARIFU_KUBERNETES_BIN") //nolint:forbidigo // only tests use this package
	if dir == "" {
		t.Skip("deploy tier: make helm-check terraform-check")
	}
	cmd := subprocess.Command(filepath.Join(dir, name), args...)
	// These programs allocate heavily when they start, so fewer collections save CPU time.
	cmd.Env = []string{"HOME=" + t.TempDir(), "GOGC=400"}
	return cmd
}

// Start runs etcd, the API server, the workload controllers and extraControllers until the test ends.
func Start(t *testing.T, extraControllers ...string) *Cluster {
	t.Helper()
	etcd, port := "http://"+net.JoinHostPort(loopback, subprocess.MustFreePort(t)), subprocess.MustFreePort(t)
	c := &Cluster{Dir: t.TempDir(), url: "https://" + net.JoinHostPort(loopback, port), token: rand.Text()}
	run := func(name string, args ...string) *subprocess.Process {
		cmd := Tool(t, name, args...)
		cmd.Dir = c.Dir
		return subprocess.MustStart(t, cmd)
	}
	run("etcd", "--listen-client-urls="+etcd, "--advertise-client-urls="+etcd, "--listen-peer-urls=http://"+loopback+":0", "--unsafe-no-fsync")
	c.createCertificate(t)
	for name, text := range map[string]string{
		"tls.crt": c.Cert, "tls.key": c.Key, "tokens": c.token + ",test,test,system:masters",
		"kubeconfig": fmt.Sprintf(kubeconfigFormat, c.url, c.token),
	} {
		must(t, os.WriteFile(filepath.Join(c.Dir, name), []byte(text), 0o600))
	}
	server := run("kube-apiserver", "--etcd-servers="+etcd, "--bind-address="+loopback, "--advertise-address="+loopback,
		"--secure-port="+port, "--endpoint-reconciler-type=none", "--tls-cert-file=tls.crt", "--tls-private-key-file=tls.key",
		"--token-auth-file=tokens", "--authorization-mode=RBAC", "--enable-priority-and-fairness=false",
		"--watch-cache=false", // the cache needs a newer etcd than conda-forge has
		"--service-account-key-file=tls.key", "--service-account-signing-key-file=tls.key", "--service-account-issuer=test")
	server.MustAwait(t, "to be ready", func() bool { return c.Responds(t, c.url+"/readyz") })
	controllers := append([]string{"deployment,replicaset,statefulset,job,disruption,garbagecollector,pvc-protection"}, extraControllers...)
	run("kube-controller-manager", "--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false",
		"--kube-api-qps=1000", "--kube-api-burst=1000", "--controllers="+strings.Join(controllers, ","))
	return c
}

func (c *Cluster) createCertificate(t *testing.T) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{IPAddresses: []net.IP{net.ParseIP(loopback)}, NotAfter: time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	encodedKey, err := x509.MarshalECPrivateKey(key)
	must(t, err)
	c.Cert = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}))
	c.Key = string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: encodedKey}))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(c.Cert))
	c.client = &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots}, MaxIdleConnsPerHost: 32, ResponseHeaderTimeout: time.Minute,
	}}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
