package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	imageOne = "registry.example/warifu:1.0.0"
	imageTwo = "registry.example/warifu:1.1.0"
	storeURL = "postgres://warifu:secret-word@db.internal/warifu?sslmode=verify-full"
)

// TestSingleNode: an embedded store has one server, a disk that stays, and no
// autoscaler; and the real program serves on what is mounted into its container.
func TestSingleNode(t *testing.T) {
	t.Parallel()
	w, c := newWorkspace(t), newCluster(t)
	w.apply(t, "single-node", c, "image="+imageOne)
	set := one[*appsv1.StatefulSet](t, c)
	if n := set.Spec.Replicas; n == nil || *n != 1 {
		t.Errorf("an embedded store has %v servers", n)
	}
	if n := len(all[*appsv1.Deployment](c)) + len(all[*autoscalingv2.HorizontalPodAutoscaler](c)) + len(all[*batchv1.Job](c)); n > 0 {
		t.Errorf("%d Deployments, autoscalers and Jobs of an embedded store", n)
	}
	if kept := set.Spec.PersistentVolumeClaimRetentionPolicy; kept == nil ||
		kept.WhenDeleted != appsv1.RetainPersistentVolumeClaimRetentionPolicyType || kept.WhenScaled != kept.WhenDeleted {
		t.Errorf("the disk may go: %+v", kept)
	}
	if at := c.at("create", "services", set.Spec.ServiceName); at < 0 || at > c.at("create", "statefulsets", "warifu") {
		t.Errorf("its service %q is not there before it", set.Spec.ServiceName)
	}
	pod := server(t, c, "warifu")
	mustBeShut(t, "the server", &pod.Spec)
	mustMount(t, "the server", c, &pod.Spec, set.Spec.VolumeClaimTemplates)
	mustReach(t, c, "warifu", pod)
	mustHideSecrets(t, c)
	m := mount(t, c, &pod.Spec)
	m.mustTake(t, w)
	if dir := m.config["data"]; !strings.HasPrefix(dir, m.path("/data")+"/") {
		t.Errorf("the store is kept in %q, which is not on the volume", dir)
	}

	w.setPodOptions(t, "single-node")
	c.addTracingSecret()
	w.apply(t, "single-node", c, "image="+imageTwo)
	if image := server(t, c, "warifu").Spec.Containers[0].Image; image != imageTwo || c.at("delete", "statefulsets", "warifu") >= 0 {
		t.Errorf("after an upgrade there runs %s: %v", image, c.events)
	}
	m = mount(t, c, &server(t, c, "warifu").Spec)
	exports := m.collectTraces(t)
	mustMakeFirstKey(t, w, c, m, set)
	m.mustServe(t, w, "warifu")
	if exports.Load() == 0 {
		t.Error("the server exported no trace with the Secret's header")
	}
}

// mustMakeFirstKey demands a pod that the namespace lets in, that nobody takes for a
// server, and that makes a key in the store that the server then opens.
func mustMakeFirstKey(t *testing.T, w *workspace, c *cluster, m *mounted, set *appsv1.StatefulSet) {
	t.Helper()
	var pod corev1.Pod
	if err := strict([]byte(w.run(t, "examples/single-node", c, "output", "-raw", "first_key_pod")), &pod); err != nil {
		t.Fatal(err)
	}
	mustBeShut(t, pod.Name, &pod.Spec)
	checkPlacement(t, &pod.Spec)
	selector, err := metav1.LabelSelectorAsSelector(set.Spec.Selector)
	if err != nil || selector.Matches(labels.Set(pod.Labels)) {
		t.Errorf("%s is taken for a server: %v", pod.Name, err)
	}
	claim := set.Spec.VolumeClaimTemplates[0].Name + "-" + set.Name + "-0"
	if v := pod.Spec.Volumes[0].PersistentVolumeClaim; v == nil || v.ClaimName != claim || pod.Spec.Containers[0].VolumeMounts[0].MountPath != "/data" {
		t.Errorf("%s has the volumes %+v, and the store's is %s", pod.Name, pod.Spec.Volumes, claim)
	}
	out, err := w.warifuRun(t, nil, m.words(pod.Spec.Containers[0].Args)...)
	key := regexp.MustCompile(`"(?:secret|key)":\s*"([^"]+)"`).FindSubmatch(out)
	if err != nil || key == nil {
		t.Fatalf("no key was made: %v\n%s", err, out)
	}
	m.apiKey = string(key[1])
}

// TestPostgres: a database has servers in the plural, that the Job has migrated the
// schema for before any of them comes, and for each upgrade again.
func TestPostgres(t *testing.T) {
	t.Parallel()
	plan, err := filepath.Abs("testdata/plan.json")
	if err != nil {
		t.Fatal(err)
	}
	w, c := newWorkspace(t), newCluster(t)
	const urlWithCA = storeURL + "&sslrootcert=/run/warifu/store-certs/ca.crt"
	vars := []string{"store_url=" + urlWithCA, "store_ca_file=" + writeDatabaseCA(t), "plan_file=" + plan, "host=warifu.example.com"}
	w.apply(t, "postgres", c, append(vars, "image="+imageOne)...)
	m := mustShare(t, w, c, "warifu", imageOne)
	for setting, want := range map[string]string{"filter_memory": "6239MiB", "store_conns": "4"} {
		if m.config[setting] != want {
			t.Errorf("%s is %q; the plan says %q", setting, m.config[setting], want)
		}
	}
	if cpu := m.pod.Containers[0].Resources.Requests.Cpu().String(); cpu != "4" {
		t.Errorf("a server asks for %s cores; the plan says 4", cpu)
	}
	if memory := m.pod.Containers[0].Resources.Limits.Memory().Value() >> 20; memory != 10668 {
		t.Errorf("a server gets %d MiB; the plan says 10667.05", memory)
	}
	if scaled := one[*autoscalingv2.HorizontalPodAutoscaler](t, c); *scaled.Spec.MinReplicas != 2 || scaled.Spec.MaxReplicas != 6 ||
		scaled.Spec.ScaleTargetRef.Kind != "Deployment" || scaled.Spec.ScaleTargetRef.Name != "warifu" {
		t.Errorf("the autoscaler is %+v", scaled.Spec)
	}
	ingress := one[*networkingv1.Ingress](t, c)
	if to := ingress.Spec.Rules[0].HTTP.Paths[0].Backend.Service; to.Name != "warifu" || to.Port.Name != "api" || len(ingress.Spec.TLS) != 1 {
		t.Errorf("the Ingress is %+v", ingress.Spec)
	}

	if !mount(t, c, &one[*batchv1.Job](t, c).Spec.Template.Spec).runMigration(t, w) {
		t.Error("the Job does not trust store_ca_file")
	}
	checkRotation(t, w, c, append(vars, "image="+imageOne), strings.Replace(urlWithCA, "secret-word", "rotated-word", 1))

	before := one[*batchv1.Job](t, c).Name
	w.setPodOptions(t, "postgres")
	c.addTracingSecret()
	w.apply(t, "postgres", c, append(vars, "image="+imageTwo)...)
	job := mustShare(t, w, c, "warifu", imageTwo)
	checkPodOptions(t, c)
	if after := one[*batchv1.Job](t, c); after.Name == before || c.at("done", "jobs", after.Name) > c.at("change", "deployments", "warifu") {
		t.Errorf("the upgrade was not migrated for by %s before servers were replaced: %v", after.Name, c.events)
	}
	if job.config["store_file"] == "" {
		t.Error("the store's URL is not in a file")
	}
}

// TestServersHaveOnePod: Terraform has no way to write a pod once for a Deployment and a
// StatefulSet. What differs is the store, the volume, and where a server may be.
func TestServersHaveOnePod(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t)
	pods := map[string]*corev1.PodTemplateSpec{}
	for example, v := range map[string][]string{"single-node": nil, "postgres": {"store_url=" + storeURL}} {
		c := newCluster(t)
		w.setPodOptions(t, example)
		w.apply(t, example, c, append(v, "image="+imageOne)...)
		pod := server(t, c, "warifu").DeepCopy()
		spec, container := &pod.Spec, &pod.Spec.Containers[0]
		pod.Annotations["warifu/settings"] = "" // they differ in the store
		spec.TopologySpreadConstraints = nil
		spec.Volumes = slices.DeleteFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == "store" })
		container.VolumeMounts = slices.DeleteFunc(container.VolumeMounts, func(v corev1.VolumeMount) bool { return v.Name == "store" || v.Name == "data" })
		pods[example] = pod
	}
	if a, b := pods["single-node"], pods["postgres"]; !reflect.DeepEqual(a, b) {
		t.Errorf("the pods differ:\n%s\n%s", mustJSON(a), mustJSON(b))
	}
}

// TestPlanHasItsNames: what the module takes from a capacity plan is what the program
// writes there (retention/capacity), and what the test's own plan has.
func TestPlanHasItsNames(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("../../../retention/capacity/capacity.go")
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile("testdata/plan.json")
	if err != nil {
		t.Fatal(err)
	}
	var plan map[string]any
	if err := json.Unmarshal(text, &plan); err != nil {
		t.Fatal(err)
	}
	names := []string{"demand", "replicas", "vcpus_per_replica", "memory_bytes_per_replica", "filter_bytes_per_replica", "disk_bytes", "connections"}
	tags := strings.ReplaceAll(string(source), ",omitempty", "") // the module rejects a plan that omits a value
	for _, name := range names {
		if _, ok := plan[name]; !ok || !strings.Contains(tags, "`json:\""+name+"\"`") {
			t.Errorf("a plan has no %s", name)
		}
	}
}

// mustShare demands what servers on a database have in common.
func mustShare(t *testing.T, w *workspace, c *cluster, name, image string) *mounted {
	t.Helper()
	pod := server(t, c, name)
	mustBeShut(t, name, &pod.Spec)
	mustMount(t, name, c, &pod.Spec, nil)
	mustReach(t, c, name, pod)
	mustHideSecrets(t, c)
	mustMigrate(t, w, c, name, image)
	for _, s := range pod.Spec.TopologySpreadConstraints {
		mustSelect(t, "the spread over "+s.TopologyKey, s.LabelSelector, pod)
	}
	if len(pod.Spec.TopologySpreadConstraints) != 2 || pod.Spec.Containers[0].Image != image {
		t.Errorf("%s is spread over %d labels and runs %s", name, len(pod.Spec.TopologySpreadConstraints), pod.Spec.Containers[0].Image)
	}
	for _, d := range all[*appsv1.Deployment](c) {
		scaled := len(all[*autoscalingv2.HorizontalPodAutoscaler](c)) > 0
		if d.Name == name && !scaled && *d.Spec.Replicas < 2 {
			t.Errorf("%s has %d servers", name, *d.Spec.Replicas)
		}
		if roll := d.Spec.Strategy.RollingUpdate; d.Name == name && (roll == nil || roll.MaxUnavailable.IntValue() != 0) {
			t.Errorf("%s is replaced by %+v", name, d.Spec.Strategy)
		}
	}
	budgets := 0
	for _, b := range all[*policyv1.PodDisruptionBudget](c) {
		if b.Name == name && b.Spec.MaxUnavailable.IntValue() == 1 {
			budgets++
		}
	}
	if budgets != 1 {
		t.Errorf("%s has %d budgets", name, budgets)
	}
	m := mount(t, c, &pod.Spec)
	m.mustTake(t, w)
	return m
}

// mustMigrate demands a Job of the same image, done before the first server came,
// whose arguments the program takes.
func mustMigrate(t *testing.T, w *workspace, c *cluster, name, image string) {
	t.Helper()
	var job *batchv1.Job
	for _, j := range all[*batchv1.Job](c) {
		if strings.HasPrefix(j.Name, name+"-migrate-") {
			job = j
		}
	}
	if job == nil {
		t.Fatalf("nobody migrates the schema of %s", name)
	}
	pod := &job.Spec.Template.Spec
	mustBeShut(t, job.Name, pod)
	mustMount(t, job.Name, c, pod, nil)
	if pod.Containers[0].Image != image {
		t.Errorf("the Job has the image %s", pod.Containers[0].Image)
	}
	if done := c.at("done", "jobs", name+"-migrate-"); done < 0 || done > c.at("create", "deployments", name) {
		t.Errorf("servers of %s came before the schema was migrated: %v", name, c.events)
	}
	m := mount(t, c, pod)
	words := m.words(pod.Containers[0].Args)
	if len(words) < 2 || words[0] != "migrate" || words[1] != "up" {
		t.Fatalf("the Job runs %q", words)
	}
	m.runMigration(t, w)
}
