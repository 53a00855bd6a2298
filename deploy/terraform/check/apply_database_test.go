package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	kube "github.com/warifu/warifu/internal/controlplane"
)

// testCockroachHA checks the order of database nodes, init Job, migration and servers, and that the
// certificates let them authenticate each other.
func testCockroachHA(t *testing.T, found tools, c *kube.Cluster) {
	w, ns := newWorkspace(t, found, currentSource), newNamespace(t, c, "cockroach-ha")
	c.Create(t, "/api/v1/namespaces", "monitoring", kube.Object{})
	e := w.example(t, "cockroach-ha", ns)
	e.apply(t, "image="+imageOne, "cockroach_license_key=crl-0-Zmlyc3QgbGljZW5jZSBrZXkgb2YgdGhlIHRlc3Q")
	mustShare(t, w, ns, "warifu", imageOne)
	if !inOrder(
		ns.at("create", "statefulsets", "cockroach"), ns.at("create", "jobs", "cockroach-init-"), ns.at("done", "jobs", "cockroach-init-"),
		ns.at("create", "jobs", "warifu-migrate-"), ns.at("done", "jobs", "warifu-migrate-"), ns.at("create", "deployments", "warifu"),
	) {
		t.Errorf("it is made in the order %v", ns.events())
	}
	set := one(t, ns.statefulSets)
	pod := mustSelect(t, "the nodes", set.Spec.Selector, &set.Spec.Template)
	mustBeShut(t, "a node", &pod.Spec)
	mustMount(t, "a node", ns, &pod.Spec, set.Spec.VolumeClaimTemplates)
	mustBeApart(t, set)
	if node := &pod.Spec.Containers[0]; node.LivenessProbe != nil || node.StartupProbe != nil || node.ReadinessProbe == nil {
		t.Error("a node must have only a readiness probe, because the others restart a busy node")
	}
	for _, job := range ns.jobs {
		mustBeShut(t, job.Name, &job.Spec.Template.Spec)
		for _, sent := range strings.Split(strings.Join(job.Spec.Template.Spec.Containers[0].Command, " "), "--execute=")[1:] {
			if strings.Contains(sent, ";") { // which would be one transaction, and no setting of the cluster may be in one
				t.Errorf("statements are sent together: %s", sent)
			}
		}
		mustMount(t, job.Name, ns, &job.Spec.Template.Spec, nil)
		for _, s := range ns.services {
			if s.Spec.Selector.Selects(job.Spec.Template.Metadata) {
				t.Errorf("Service %s leads to the pod of %s", s.Name, job.Name)
			}
		}
	}
	mustKeepOut(t, ns, portsOf(&pod.Spec.Containers[0]))
	mustKnowEachOther(t, ns, set)

	e.setPodOptions(t)
	e.apply(t, "image="+imageTwo, "cockroach_license_key=crl-0-c2Vjb25k")
	ns.awaitServers(t, imageTwo)
	if ns.at("delete", "jobs", "cockroach-init-") < 0 {
		t.Errorf("a renewed licence key did not replace the init Job: %v", ns.events())
	}
	e.destroy(t)
}

// mustBeApart demands that the loss of one machine is the loss of one node.
func mustBeApart(t *testing.T, set *kube.Workload) {
	t.Helper()
	pod := &set.Spec.Template
	if set.Spec.PodManagementPolicy != "Parallel" || set.Spec.Replicas != 3 {
		t.Errorf("%d nodes are started %s", set.Spec.Replicas, set.Spec.PodManagementPolicy)
	}
	apart := pod.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	if len(apart) != 1 || apart[0].TopologyKey != "kubernetes.io/hostname" {
		t.Fatalf("two nodes may be on one machine: %+v", apart)
	}
	mustSelect(t, "what keeps nodes apart", apart[0].LabelSelector, pod)
	if kept := set.Spec.PersistentVolumeClaimRetentionPolicy; kept.WhenDeleted != "Retain" {
		t.Errorf("the disks may go: %+v", kept)
	}
	if slices.ContainsFunc(pod.Spec.Containers[0].Args, func(a string) bool { return strings.Contains(a, "insecure") }) {
		t.Error("the nodes are open to everybody")
	}
	const drainAtMost = 8 + 7*60 // s: the cluster settings of the init Job
	if pod.Spec.TerminationGracePeriodSeconds <= drainAtMost {
		t.Errorf("a node is killed after %d s, while it drains", pod.Spec.TerminationGracePeriodSeconds)
	}
}

// mustKeepOut demands that SQL is for the namespace alone, and the console for somebody.
func mustKeepOut(t *testing.T, ns *namespace, ports map[kube.IntOrString]int) {
	t.Helper()
	for _, p := range ns.policies {
		if p.Name != "cockroach" {
			continue
		}
		for _, rule := range p.Spec.Ingress {
			port := rule.Ports[0].Port
			if ports[port] == 0 || len(rule.From) == 0 {
				t.Errorf("port %q is open to %v", port, rule.From)
				continue
			}
			if from := rule.From[0]; port == "sql" && (from.PodSelector == nil || from.NamespaceSelector != nil) {
				t.Errorf("SQL is open to %+v", from)
			}
		}
	}
	budgets := ns.budgets
	if len(budgets) != 2 || budgets[0].Name != "cockroach" || budgets[0].Spec.MaxUnavailable != "1" {
		t.Errorf("the budgets are %v", budgets)
	}
}

// mustKnowEachOther demands certificates that fit: nodes by every name that they are
// called by, and the two users as the database would know them.
func mustKnowEachOther(t *testing.T, ns *namespace, set *kube.Workload) {
	t.Helper()
	secret := func(name string) *kube.Secret { return named(t, ns.secrets, name) }
	store, err := url.Parse(string(secret("cockroach-url").Data["url"]))
	if err != nil {
		t.Fatal(err)
	}
	called := []string{store.Hostname(), "localhost"}
	for _, a := range set.Spec.Template.Spec.Containers[0].Args {
		if list, ok := strings.CutPrefix(a, "--join="); ok {
			for host := range strings.SplitSeq(list, ",") {
				called = append(called, strings.Split(host, ":")[0])
			}
		}
	}
	if len(called) != 5 {
		t.Errorf("the nodes are called %q", called)
	}
	node := mustVerify(t, secret("cockroach-node-certs"), "node.crt", "node.key", x509.ExtKeyUsageServerAuth)
	for _, name := range called {
		if err := node.VerifyHostname(name); err != nil {
			t.Error(err)
		}
	}
	for _, user := range []struct{ secret, cert, key, name string }{
		{"cockroach-node-certs", "node.crt", "node.key", "node"}, // nodes are clients of each other
		{"cockroach-root-certs", "client.root.crt", "client.root.key", "root"},
		{"cockroach-client-certs", "tls.crt", "tls.key", store.User.Username()},
	} {
		if cert := mustVerify(t, secret(user.secret), user.cert, user.key, x509.ExtKeyUsageClientAuth); cert.Subject.CommonName != user.name {
			t.Errorf("%s is the certificate of %q", user.secret, cert.Subject.CommonName)
		}
	}
	for _, key := range []string{"sslrootcert", "sslcert", "sslkey"} {
		dir, file := filepath.Split(store.Query().Get(key))
		if _, ok := secret("cockroach-client-certs").Data[file]; !ok || dir != "/run/warifu/store-certs/" {
			t.Errorf("%s is %s%s, which is not mounted", key, dir, file)
		}
	}
}

// mustVerify demands a certificate of the authority beside it, and the key of it.
func mustVerify(t *testing.T, secret *kube.Secret, cert, key string, use x509.ExtKeyUsage) *x509.Certificate {
	t.Helper()
	if _, err := tls.X509KeyPair(secret.Data[cert], secret.Data[key]); err != nil {
		t.Fatalf("%s: %v", secret.Name, err)
	}
	block, _ := pem.Decode(secret.Data[cert])
	parsed, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(secret.Data["ca.crt"])
	if _, err := parsed.Verify(x509.VerifyOptions{Roots: pool, KeyUsages: []x509.ExtKeyUsage{use}}); err != nil {
		t.Errorf("%s, %s: %v", secret.Name, cert, err)
	}
	return parsed
}

// testMultiRegion checks that the regions share their keys, and that each has its own database URL.
// A separate proxy and namespace stand in for each region's cluster.
func testMultiRegion(t *testing.T, found tools, c *kube.Cluster) {
	regionURL := func(region string) string {
		return "cockroach://warifu:secret-word@" + region + ".db.example:26257/warifu?sslmode=verify-full"
	}
	regions := map[string]*namespace{}
	var clusters, contexts, overrides, urls string
	for _, region := range []string{"primary", "second", "third"} {
		ns := newNamespace(t, c, "region-"+region)
		regions[region] = ns
		clusters += fmt.Sprintf("- {name: %s, cluster: {server: %q}}\n", region, ns.url)
		contexts += fmt.Sprintf("- {name: %s, context: {cluster: %[1]s}}\n", region)
		overrides += fmt.Sprintf("module %q { namespace = %q }\n", region, ns.name)
		urls += fmt.Sprintf("%s=%q,", region, regionURL(region))
	}
	w := newWorkspace(t, found, currentSource)
	e := w.example(t, "multi-region", nil, "kubeconfig=kubeconfig", "store_urls={"+urls+"}", `contexts={primary="primary",second="second",third="third"}`)
	for name, text := range map[string]string{"kubeconfig": "clusters:\n" + clusters + "contexts:\n" + contexts, "namespaces_override.tf": overrides} {
		if err := os.WriteFile(filepath.Join(w.dir, e.folder, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	e.apply(t, "image="+imageOne)
	pageTokenKeys := map[string]bool{}
	for region, ns := range regions {
		ns.load(t)
		mustShare(t, w, ns, "warifu", imageOne)
		if got := string(named(t, ns.secrets, "warifu-store").Data["url"]); got != regionURL(region) {
			t.Errorf("%s connects to %s", region, got)
		}
		pageTokenKeys[string(named(t, ns.secrets, "warifu-keys").Data["page-token"])] = true
	}
	if len(pageTokenKeys) != 1 || pageTokenKeys[""] {
		t.Errorf("the regions have the page token keys %v, want one", pageTokenKeys)
	}
}
