package main

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	kube "github.com/warifu/warifu/internal/controlplane"
)

const collectorToken = "token-of-the-collector"

// setPodOptions makes the Terraform example use every variable that customizes pods. The checks in
// this file expect the values in testdata/options_override.tf.
func (e *example) setPodOptions(t *testing.T) {
	t.Helper()
	const name = "options_override.tf"
	copyTree(t, filepath.Join(e.w.source, "terraform/check/testdata", name), filepath.Join(e.w.dir, e.dir, name))
}

// addTracingSecret creates the Secret that the pod options refer to.
func (ns *namespace) addTracingSecret(t *testing.T) {
	t.Helper()
	ns.Create(t, ns.path("api/v1", "secrets"), "tracing", kube.Object{"stringData": kube.Object{"headers": "authorization=" + collectorToken}})
}

func checkPlacement(t *testing.T, pod *kube.PodSpec) {
	t.Helper()
	want := []kube.Toleration{
		{Key: "dedicated", Operator: "Equal", Value: "payments", Effect: "NoSchedule"},
		{Key: "node.kubernetes.io/unreachable", Operator: "Exists", Effect: "NoExecute", TolerationSeconds: new(30)},
	}
	if pod.NodeSelector["pool"] != "payments" || !reflect.DeepEqual(pod.Tolerations, want) {
		t.Errorf("%s has node selector %v and tolerations %+v, want those of the pod options", pod.Containers[0].Name, pod.NodeSelector, pod.Tolerations)
	}
}

// checkPodOptions checks that the servers and the migration Job received the pod options.
func checkPodOptions(t *testing.T, ns *namespace) {
	t.Helper()
	servers, job := serverPod(t, ns, "warifu"), &onlyOne(t, ns.jobs).Spec.Template.Spec
	account := findByName(t, ns.accounts, "warifu")
	if account.Annotations["eks.amazonaws.com/role-arn"] != "role" || servers.Annotations["warifu/service-account"] == "" {
		t.Errorf("the ServiceAccount has annotations %v, and the pods %v; want the role ARN and warifu/service-account", account.Annotations, servers.Annotations)
	}
	for _, pod := range []*kube.PodSpec{&servers.Spec, job} {
		checkPlacement(t, pod)
		checkSidecars(t, ns, pod)
		if pod.ServiceAccountName != account.Name {
			t.Errorf("%s uses ServiceAccount %q, want warifu", pod.Containers[0].Name, pod.ServiceAccountName)
		}
	}
	// Decoded without a type, so that every field is compared.
	var a, b struct {
		Spec struct {
			Template struct{ Spec struct{ InitContainers any } }
		}
	}
	ns.Get(t, ns.path("apis/apps/v1", "deployments/warifu"), &a)
	ns.Get(t, ns.path("apis/batch/v1", "jobs/"+ns.jobs[0].Name), &b)
	if !reflect.DeepEqual(a, b) {
		t.Errorf("the sidecars of the servers and the Job differ:\n%v\n%v", a, b)
	}
	want := append(environment(t, ns, &servers.Spec.Containers[0]), "WARIFU_STORE_CONNECT_TIMEOUT=60s")
	if got := environment(t, ns, &job.Containers[0]); !slices.Equal(got, want) {
		t.Errorf("the Job's environment is %q, want %q", got, want)
	}
}

// checkSidecars checks that the pod has the options' three native sidecars, with their settings.
func checkSidecars(t *testing.T, ns *namespace, pod *kube.PodSpec) {
	t.Helper()
	// A second ordinary container would keep a Job from finishing.
	if len(pod.Containers) != 1 || len(pod.InitContainers) != 3 {
		t.Fatalf("got %d containers and %d sidecars, want 1 and 3", len(pod.Containers), len(pod.InitContainers))
	}
	for _, s := range pod.InitContainers {
		if s.RestartPolicy != "Always" {
			t.Errorf("%s would wait for sidecar %s to exit", pod.Containers[0].Name, s.Name)
		}
	}
	proxy, collector := &pod.InitContainers[0], &pod.InitContainers[1]
	got := slices.Concat(environment(t, ns, proxy), proxy.Command, proxy.Args)
	if want := []string{"TOKEN=authorization=" + collectorToken, "INSTANCE=payments", "/proxy", "--port=5432"}; !slices.Equal(got, want) {
		t.Errorf("the proxy runs %q, want %q", got, want)
	}
	if proxy.StartupProbe.HTTPGet.Path != "/startup" || collector.StartupProbe.TCPSocket.Port != "4318" {
		t.Errorf("startup probes = %v and %v, want GET /startup and TCP 4318", proxy.StartupProbe, collector.StartupProbe)
	}
	volumes := map[string]kube.Volume{}
	for _, m := range proxy.VolumeMounts {
		volumes[m.MountPath] = pod.Volumes[slices.IndexFunc(pod.Volumes, func(v kube.Volume) bool { return v.Name == m.Name })]
	}
	if volumes["/credentials"].Secret.SecretName == "" || volumes["/etc/proxy"].ConfigMap.Name == "" || volumes["/tmp"].EmptyDir == nil {
		t.Errorf("the proxy mounts %+v, want a Secret, a ConfigMap and an emptyDir", volumes)
	}
}

// environment resolves a container's variables to NAME=value entries.
func environment(t *testing.T, ns *namespace, container *kube.Container) (env []string) {
	t.Helper()
	for _, e := range container.Env {
		if from := e.ValueFrom.SecretKeyRef; from.Name != "" {
			e.Value = string(findByName(t, ns.secrets, from.Name).Data[from.Key])
		}
		env = append(env, e.Name+"="+e.Value)
	}
	return env
}

// collectTraces points the server at a local collector, which counts authorized exports.
func (m *containerFiles) collectTraces(t *testing.T) *atomic.Int64 {
	t.Helper()
	var exports atomic.Int64
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/traces" && r.Header.Get("Authorization") == collectorToken {
			exports.Add(1)
		}
	}))
	t.Cleanup(collector.Close)
	for i, entry := range m.env {
		m.env[i] = strings.Replace(entry, "http://127.0.0.1:4318", collector.URL, 1)
	}
	return &exports
}
