package main

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	kube "github.com/warifu/warifu/internal/controlplane"
)

const (
	imageOne = "registry.example/warifu:1.0.0"
	imageTwo = "registry.example/warifu:1.1.0"
	storeURL = "postgres://warifu:secret-word@db.internal/warifu?sslmode=verify-full"
)

// testSingleNode checks that the embedded store has one server, a retained volume and no
// autoscaler, and that the real program serves with the container's files.
func testSingleNode(t *testing.T, found tools, c *kube.Cluster) {
	w, ns := newWorkspace(t, found, currentSource), newNamespace(t, c, "single-node")
	e := w.example(t, "single-node", ns)
	e.apply(t, "image="+imageOne)
	ns.awaitServers(t, imageOne)
	set := one(t, ns.statefulSets)
	if n := set.Spec.Replicas; n != 1 {
		t.Errorf("an embedded store has %v servers", n)
	}
	if n := len(ns.deployments) + len(ns.autoscalers) + len(ns.jobs); n > 0 {
		t.Errorf("%d Deployments, autoscalers and Jobs of an embedded store", n)
	}
	if kept := set.Spec.PersistentVolumeClaimRetentionPolicy; kept.WhenDeleted != "Retain" || kept.WhenScaled != kept.WhenDeleted {
		t.Errorf("the disk may go: %+v", kept)
	}
	if !inOrder(ns.at("create", "services", set.Spec.ServiceName), ns.at("create", "statefulsets", "warifu")) {
		t.Errorf("its service %q is not there before it", set.Spec.ServiceName)
	}
	pod := server(t, ns, "warifu")
	mustBeShut(t, "the server", &pod.Spec)
	mustMount(t, "the server", ns, &pod.Spec, set.Spec.VolumeClaimTemplates)
	mustReach(t, ns, "warifu", pod)
	mustHideSecrets(t, ns)
	m := mount(t, ns, &pod.Spec)
	m.mustTake(t, w)
	if dir := m.config["data"]; !strings.HasPrefix(dir, m.path("/data")+"/") {
		t.Errorf("the store is kept in %q, which is not on the volume", dir)
	}

	e.setPodOptions(t)
	ns.addTracingSecret(t)
	e.apply(t, "image="+imageTwo)
	ns.awaitServers(t, imageTwo)
	checkPlacement(t, &server(t, ns, "warifu").Spec)
	checkSidecars(t, ns, &server(t, ns, "warifu").Spec)
	if image := server(t, ns, "warifu").Spec.Containers[0].Image; image != imageTwo || ns.at("delete", "statefulsets", "warifu") >= 0 {
		t.Errorf("after an upgrade there runs %s: %v", image, ns.events())
	}
	m = mount(t, ns, &server(t, ns, "warifu").Spec)
	exports := m.collectTraces(t)
	mustMakeFirstKey(t, e, m, set)
	m.mustServe(t, w, "warifu."+ns.name+".svc")
	if exports.Load() == 0 {
		t.Error("the server exported no trace with the Secret's header")
	}
	e.destroy(t)
}

// mustMakeFirstKey demands a pod that the namespace lets in, that nobody takes for a
// server, and that makes a key in the store that the server then opens.
func mustMakeFirstKey(t *testing.T, e *example, m *mounted, set *kube.Workload) {
	t.Helper()
	manifest := json.RawMessage(e.w.run(t, e.folder, nil, "output", "-raw", "first_key_pod"))
	e.ns.Request(t, http.MethodPost, e.ns.path("api/v1", "pods?fieldValidation=Strict&dryRun=All"), manifest)
	var pod kube.Pod
	if err := json.Unmarshal(manifest, &pod); err != nil {
		t.Fatal(err)
	}
	mustBeShut(t, pod.Name, &pod.Spec)
	checkPlacement(t, &pod.Spec)
	if set.Spec.Selector.MatchLabels.Selects(pod.Metadata) {
		t.Errorf("%s is taken for a server", pod.Name)
	}
	claim := set.Spec.VolumeClaimTemplates[0].Name + "-" + set.Name + "-0"
	if v := pod.Spec.Volumes[0].PersistentVolumeClaim; v.ClaimName != claim || pod.Spec.Containers[0].VolumeMounts[0].MountPath != "/data" {
		t.Errorf("%s has the volumes %+v, and the store's is %s", pod.Name, pod.Spec.Volumes, claim)
	}
	out, err := e.w.warifuRun(t, nil, m.words(pod.Spec.Containers[0].Args)...)
	key := regexp.MustCompile(`"(?:secret|key)":\s*"([^"]+)"`).FindSubmatch(out)
	if err != nil || key == nil {
		t.Fatalf("no key was made: %v\n%s", err, out)
	}
	m.apiKey = string(key[1])
}

// testPostgres checks that a Job migrates the schema before the first server starts, and again
// before each upgrade.
func testPostgres(t *testing.T, found tools, c *kube.Cluster) {
	plan, err := filepath.Abs("testdata/plan.json")
	if err != nil {
		t.Fatal(err)
	}
	w, ns := newWorkspace(t, found, currentSource), newNamespace(t, c, "postgres")
	const urlWithCA = storeURL + "&sslrootcert=/run/warifu/store-certs/ca.crt"
	e := w.example(t, "postgres", ns, "store_url="+urlWithCA, "store_ca_file="+writeDatabaseCA(t), "plan_file="+plan, "host=warifu.example.com")
	e.apply(t, "image="+imageOne)
	m := mustShare(t, w, ns, "warifu", imageOne)
	for setting, want := range map[string]string{"filter_memory": "6239MiB", "store_conns": "4"} {
		if m.config[setting] != want {
			t.Errorf("%s is %q; the plan says %q", setting, m.config[setting], want)
		}
	}
	if cpu := m.pod.Containers[0].Resources.Requests.CPU; cpu != "4" {
		t.Errorf("a server asks for %s cores; the plan says 4", cpu)
	}
	if memory := m.pod.Containers[0].Resources.Limits.Memory; memory != "10668Mi" {
		t.Errorf("a server gets %s; the plan says 10667.05 MiB", memory)
	}
	if scaled := one(t, ns.autoscalers); scaled.Spec.MinReplicas != 2 || scaled.Spec.MaxReplicas != 6 ||
		scaled.Spec.ScaleTargetRef.Kind != "Deployment" || scaled.Spec.ScaleTargetRef.Name != "warifu" {
		t.Errorf("the autoscaler is %+v", scaled.Spec)
	}
	ingress := one(t, ns.ingresses)
	if to := ingress.Spec.Rules[0].HTTP.Paths[0].Backend.Service; to.Name != "warifu" || to.Port.Name != "api" || len(ingress.Spec.TLS) != 1 {
		t.Errorf("the Ingress is %+v", ingress.Spec)
	}

	if !mount(t, ns, &one(t, ns.jobs).Spec.Template.Spec).runMigration(t, w) {
		t.Error("the Job does not trust store_ca_file")
	}
	checkRotation(t, e, strings.Replace(urlWithCA, "secret-word", "rotated-word", 1))

	before := one(t, ns.jobs).Name
	e.setPodOptions(t)
	ns.addTracingSecret(t)
	e.apply(t, "image="+imageTwo)
	job := mustShare(t, w, ns, "warifu", imageTwo)
	checkPodOptions(t, ns)
	if after := one(t, ns.jobs); after.Name == before || !inOrder(ns.at("done", "jobs", after.Name), ns.at("change", "deployments", "warifu")) {
		t.Errorf("the upgrade was not migrated for by %s before servers were replaced: %v", after.Name, ns.events())
	}
	if job.config["store_file"] == "" {
		t.Error("the store's URL is not in a file")
	}
	e.destroy(t)
}

// inOrder reports whether the events with these indexes all happened, in this order.
func inOrder(indexes ...int) bool { return indexes[0] >= 0 && slices.IsSorted(indexes) }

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
func mustShare(t *testing.T, w *workspace, ns *namespace, name, image string) *mounted {
	t.Helper()
	ns.awaitServers(t, image)
	pod := server(t, ns, name)
	mustBeShut(t, name, &pod.Spec)
	mustMount(t, name, ns, &pod.Spec, nil)
	mustReach(t, ns, name, pod)
	mustHideSecrets(t, ns)
	mustMigrate(t, w, ns, name, image)
	for _, s := range pod.Spec.TopologySpreadConstraints {
		mustSelect(t, "the spread over "+s.TopologyKey, s.LabelSelector, pod)
	}
	if len(pod.Spec.TopologySpreadConstraints) != 2 || pod.Spec.Containers[0].Image != image {
		t.Errorf("%s is spread over %d labels and runs %s", name, len(pod.Spec.TopologySpreadConstraints), pod.Spec.Containers[0].Image)
	}
	for _, d := range ns.deployments {
		scaled := len(ns.autoscalers) > 0
		if d.Name == name && !scaled && d.Spec.Replicas < 2 {
			t.Errorf("%s has %d servers", name, d.Spec.Replicas)
		}
		if roll := d.Spec.Strategy.RollingUpdate; d.Name == name && roll.MaxUnavailable != "0" {
			t.Errorf("%s is replaced by %+v", name, d.Spec.Strategy)
		}
	}
	budgets := 0
	for _, b := range ns.budgets {
		if b.Name == name && b.Spec.MaxUnavailable == "1" {
			budgets++
		}
	}
	if budgets != 1 {
		t.Errorf("%s has %d budgets", name, budgets)
	}
	m := mount(t, ns, &pod.Spec)
	m.mustTake(t, w)
	return m
}

// mustMigrate demands a Job of the same image, done before the first server came,
// whose arguments the program takes.
func mustMigrate(t *testing.T, w *workspace, ns *namespace, name, image string) {
	t.Helper()
	var job *kube.Workload
	for _, j := range ns.jobs {
		if strings.HasPrefix(j.Name, name+"-migrate-") {
			job = &j
		}
	}
	if job == nil {
		t.Fatalf("nobody migrates the schema of %s", name)
	}
	pod := &job.Spec.Template.Spec
	mustBeShut(t, job.Name, pod)
	mustMount(t, job.Name, ns, pod, nil)
	if pod.Containers[0].Image != image {
		t.Errorf("the Job has the image %s", pod.Containers[0].Image)
	}
	if !inOrder(ns.at("done", "jobs", name+"-migrate-"), ns.at("create", "deployments", name)) {
		t.Errorf("servers of %s came before the schema was migrated: %v", name, ns.events())
	}
	m := mount(t, ns, pod)
	words := m.words(pod.Containers[0].Args)
	if len(words) < 2 || words[0] != "migrate" || words[1] != "up" {
		t.Fatalf("the Job runs %q", words)
	}
	m.runMigration(t, w)
}
