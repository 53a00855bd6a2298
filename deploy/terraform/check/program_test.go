package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	kube "github.com/warifu/warifu/internal/controlplane"
	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// containerFiles holds the volumes that a container would see, below a temporary directory.
type containerFiles struct {
	root   string
	config map[string]string // the effective settings; set by checkConfigLoads
	pod    *kube.PodSpec
	env    []string
	apiKey string // set by checkFirstKeyPod
}

// mountVolumes writes the volumes of the first container as the kubelet would.
func mountVolumes(t *testing.T, ns *namespace, pod *kube.PodSpec) *containerFiles {
	t.Helper()
	m := &containerFiles{root: t.TempDir(), pod: pod, env: environment(t, ns, &pod.Containers[0])}
	if err := os.MkdirAll(m.path("/data"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, at := range pod.Containers[0].VolumeMounts {
		for i := range pod.Volumes {
			if pod.Volumes[i].Name == at.Name {
				m.write(t, ns, &pod.Volumes[i], at.MountPath)
			}
		}
	}
	return m
}

func (m *containerFiles) path(of string) string { return filepath.Join(m.root, filepath.FromSlash(of)) }

func (m *containerFiles) write(t *testing.T, ns *namespace, v *kube.Volume, at string) {
	t.Helper()
	files := map[string]string{}
	if v.ConfigMap.Name != "" {
		for name, text := range findByName(t, ns.configMaps, v.ConfigMap.Name).Data {
			files[name] = strings.NewReplacer("/run/warifu/", m.path("/run/warifu")+"/", "/data/", m.path("/data")+"/").Replace(text)
		}
	}
	if v.Secret.SecretName != "" {
		for name, text := range findByName(t, ns.secrets, v.Secret.SecretName).Data {
			if len(v.Secret.Items) == 0 {
				files[name] = string(text)
			}
			for _, item := range v.Secret.Items {
				if item.Key == name {
					files[item.Path] = string(text)
				}
			}
		}
	}
	if err := os.MkdirAll(m.path(at), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(m.path(at), name), []byte(text), 0o440); err != nil {
			t.Fatal(err)
		}
	}
}

// localArgs returns the container's arguments with absolute paths moved below m.root.
func (m *containerFiles) localArgs(args []string) []string {
	words := slices.Clone(args)
	for i, w := range words {
		if strings.HasPrefix(w, "/") {
			words[i] = m.path(w)
		}
	}
	return words
}

func (w *workspace) runWarifu(t *testing.T, env []string, args ...string) ([]byte, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, w.warifu, args...)
	cmd.Env = append([]string{"HOME=" + t.TempDir()}, env...)
	return cmd.CombinedOutput()
}

// checkConfigLoads checks that the program accepts the arguments, settings and secret files as
// `serve` would, and that it listens on the container's ports.
func (m *containerFiles) checkConfigLoads(t *testing.T, w *workspace) {
	t.Helper()
	container := &m.pod.Containers[0]
	if len(container.Args) == 0 || container.Args[0] != "serve" {
		t.Fatalf("container arguments = %q, want serve first", container.Args)
	}
	out, err := w.runWarifu(t, m.env, append([]string{"config", "print", "--effective"}, m.localArgs(container.Args)[1:]...)...)
	if err != nil {
		t.Fatalf("the program rejects its settings: %v\n%s", err, out)
	}
	if err := yaml.Unmarshal(out, &m.config); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	ports := portsOf(container)
	for setting, name := range map[string]kube.IntOrString{"listen": "api", "metrics_listen": "metrics"} {
		host, port, err := net.SplitHostPort(m.config[setting])
		if err != nil || host != "0.0.0.0" || ports[name] == 0 || port != strconv.Itoa(ports[name]) {
			t.Errorf("%s = %q, want 0.0.0.0 and the container's port %s (%d)", setting, m.config[setting], name, ports[name])
		}
	}
	if plain := m.config["tls_cert_file"] == ""; plain != (container.ReadinessProbe.HTTPGet.Scheme == "HTTP") {
		t.Errorf("tls_cert_file = %q, want HTTPS probes if and only if it is set", m.config["tls_cert_file"])
	}
	m.checkShutdownTiming(t)
}

// longPollGrace is the time that long polls get after the shutdown timeout (cmd/warifu).
const longPollGrace = time.Second

// checkShutdownTiming checks that a pod can stop before it is killed, and that it keeps serving
// until the readiness probe has failed.
func (m *containerFiles) checkShutdownTiming(t *testing.T) {
	t.Helper()
	drain, err1 := time.ParseDuration(m.config["drain_delay"])
	shutdown, err2 := time.ParseDuration(m.config["shutdown_timeout"])
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	if given := m.pod.TerminationGracePeriodSeconds; time.Duration(given)*time.Second <= drain+shutdown+longPollGrace {
		t.Errorf("a server takes up to %v to stop, but is killed after %v s", drain+shutdown+longPollGrace, given)
	}
	ready := m.pod.Containers[0].ReadinessProbe
	if notice := time.Duration(ready.PeriodSeconds*ready.FailureThreshold) * time.Second; drain <= notice {
		t.Errorf("drain_delay = %v, want longer than the %v that the readiness probe needs to fail", drain, notice)
	}
}

// checkServes starts the program with the container's files and sends the kubelet's probes.
// It substitutes free loopback ports, and removes the drain delay.
func (m *containerFiles) checkServes(t *testing.T, w *workspace, host string) {
	t.Helper()
	file := m.path("/etc/warifu/warifu.yaml")
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	localConfig := strings.NewReplacer("0.0.0.0:8080", "127.0.0.1:0", "0.0.0.0:9090", "127.0.0.1:0", "10s", "0s").Replace(string(text))
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(localConfig), 0o440); err != nil {
		t.Fatal(err)
	}
	cmd := subprocess.Command(w.warifu, m.localArgs(m.pod.Containers[0].Args)...)
	cmd.Env = append([]string{"HOME=" + m.root}, m.env...)
	p := subprocess.MustStart(t, cmd)
	m.checkResponds(t, p.MustAwaitOutput(t, `"msg":"ready".*?"listen":"([^"]+)"`), host)
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.MustAwaitExit(t); code != 0 {
		t.Errorf("the server exited with code %d, want 0", code)
	}
}

// checkResponds sends the probes and one API call, and verifies the server with the generated CA.
func (m *containerFiles) checkResponds(t *testing.T, address, host string) {
	t.Helper()
	pool := x509.NewCertPool()
	ca, err := os.ReadFile(m.path("/run/warifu/tls/ca.crt"))
	if err != nil || !pool.AppendCertsFromPEM(ca) {
		t.Fatalf("reading the generated CA: %v", err)
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool, ServerName: host}}}
	container := &m.pod.Containers[0]
	for _, probe := range []*kube.Probe{container.StartupProbe, container.LivenessProbe, container.ReadinessProbe} {
		path := strings.ToLower(probe.HTTPGet.Scheme) + "://" + address + probe.HTTPGet.Path
		response, err := client.Get(path)
		if err != nil {
			t.Errorf("%s: %v", path, err)
			continue
		}
		if err := response.Body.Close(); err != nil || response.StatusCode != http.StatusOK {
			t.Errorf("%s: status %s (error %v), want 200", path, response.Status, err)
		}
	}
	// Probes are not traced, so also make one call.
	call, err := http.NewRequest(http.MethodPost, "https://"+address+"/warifu.v1.PlatformAdminService/ListTenants", strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	call.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + m.apiKey}}
	response, err := client.Do(call)
	if err != nil {
		t.Fatal(err)
	}
	if err := response.Body.Close(); err != nil || response.StatusCode != http.StatusOK {
		t.Errorf("a call with the first key: status %s (error %v), want 200", response.Status, err)
	}
}
