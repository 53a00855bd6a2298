package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"

	kube "github.com/warifu/warifu/internal/controlplane"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// namespace is the target of one installation. Terraform reaches the control plane through the
// proxy at url, which records what it does.
type namespace struct {
	*kube.Cluster
	name, url string

	// The objects as of the last call to load.
	secrets                         []kube.Secret
	configMaps                      []kube.ConfigMap
	accounts                        []kube.ServiceAccount
	services                        []kube.Service
	deployments, statefulSets, jobs []kube.Workload
	autoscalers                     []kube.Autoscaler
	budgets                         []kube.Budget
	policies                        []kube.NetworkPolicy
	ingresses                       []kube.Ingress

	mu struct {
		sync.Mutex
		events []event
	}
}

// event is a write by Terraform ("create", "change" or "delete"), or its first sight of a
// completed Job ("done").
type event struct {
	verb, resource, name string
	object               []byte
}

func (e event) String() string { return e.verb + " " + e.resource + "/" + e.name }

// newNamespace does not create the namespace, because the examples do.
func newNamespace(t *testing.T, c *kube.Cluster, name string) *namespace {
	t.Helper()
	ns := &namespace{Cluster: c, name: name}
	proxy := httptest.NewServer(c.Proxy(func(r *http.Response) error {
		for _, warning := range r.Header.Values("Warning") {
			t.Errorf("Kubernetes warned about %s: %s", r.Request.URL.Path, warning)
		}
		return ns.record(r)
	}))
	t.Cleanup(proxy.Close)
	ns.url = proxy.URL
	return ns
}

func (ns *namespace) record(r *http.Response) error {
	if r.StatusCode >= http.StatusMultipleChoices {
		return nil
	}
	body, err := io.ReadAll(r.Body)
	var object struct {
		Metadata kube.Metadata
		Status   json.RawMessage
	}
	if err := errors.Join(err, r.Body.Close(), json.Unmarshal(body, &object)); err != nil {
		return err
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	collection, name := path.Split(r.Request.URL.Path)
	e := event{"change", path.Base(collection), name, body}
	switch r.Request.Method {
	case http.MethodPost:
		e.verb, e.resource, e.name = "create", name, object.Metadata.Name
	case http.MethodDelete:
		e.verb = "delete"
	case http.MethodGet:
		e.verb = "done"
		if e.resource != "jobs" || !bytes.Contains(object.Status, []byte(`"Complete"`)) || ns.eventIndex(e.verb, e.resource, e.name) >= 0 {
			return nil
		}
	}
	ns.mu.Lock()
	defer ns.mu.Unlock()
	ns.mu.events = append(ns.mu.events, e)
	return nil
}

func (ns *namespace) events() []event {
	ns.mu.Lock()
	defer ns.mu.Unlock()
	return slices.Clone(ns.mu.events)
}

// eventIndex returns the index of the first matching event, or -1.
func (ns *namespace) eventIndex(verb, resource, namePrefix string) int {
	return slices.IndexFunc(ns.events(), func(e event) bool {
		return e.verb == verb && e.resource == resource && strings.HasPrefix(e.name, namePrefix)
	})
}

// path returns the API path of a resource, such as "secrets" in the group "api/v1".
func (ns *namespace) path(group, resource string) string {
	return "/" + group + "/namespaces/" + ns.name + "/" + resource
}

func (ns *namespace) load(t *testing.T) {
	t.Helper()
	ns.secrets = kube.List[kube.Secret](t, ns.Cluster, ns.path("api/v1", "secrets"))
	ns.configMaps = kube.List[kube.ConfigMap](t, ns.Cluster, ns.path("api/v1", "configmaps"))
	ns.accounts = kube.List[kube.ServiceAccount](t, ns.Cluster, ns.path("api/v1", "serviceaccounts"))
	ns.services = kube.List[kube.Service](t, ns.Cluster, ns.path("api/v1", "services"))
	ns.deployments = kube.List[kube.Workload](t, ns.Cluster, ns.path("apis/apps/v1", "deployments"))
	ns.statefulSets = kube.List[kube.Workload](t, ns.Cluster, ns.path("apis/apps/v1", "statefulsets"))
	ns.jobs = kube.List[kube.Workload](t, ns.Cluster, ns.path("apis/batch/v1", "jobs"))
	ns.autoscalers = kube.List[kube.Autoscaler](t, ns.Cluster, ns.path("apis/autoscaling/v2", "horizontalpodautoscalers"))
	ns.budgets = kube.List[kube.Budget](t, ns.Cluster, ns.path("apis/policy/v1", "poddisruptionbudgets"))
	ns.policies = kube.List[kube.NetworkPolicy](t, ns.Cluster, ns.path("apis/networking.k8s.io/v1", "networkpolicies"))
	ns.ingresses = kube.List[kube.Ingress](t, ns.Cluster, ns.path("apis/networking.k8s.io/v1", "ingresses"))
}

// awaitServers waits until servers run, and all of them have the image.
func (ns *namespace) awaitServers(t *testing.T, image string) {
	t.Helper()
	poll.EventuallyNoError(t, "the rollout", func() error {
		images := map[string]int{}
		for _, p := range kube.List[kube.Pod](t, ns.Cluster, ns.path("api/v1", "pods?fieldSelector=status.phase%3DRunning")) {
			images[p.Spec.Containers[0].Image]++
		}
		if images[image] == 0 || images[image] != images[imageOne]+images[imageTwo] {
			return fmt.Errorf("the pods run %v, want %s", images, image)
		}
		return nil
	})
}

// onlyOne returns the only object.
func onlyOne[T any](t *testing.T, objects []T) *T {
	t.Helper()
	if len(objects) != 1 {
		t.Fatalf("found %d objects of type %T, want 1", len(objects), objects)
	}
	return &objects[0]
}

// findByName returns the object with the name, which must exist.
func findByName[T interface{ Meta() kube.Metadata }](t *testing.T, objects []T, name string) *T {
	t.Helper()
	i := slices.IndexFunc(objects, func(o T) bool { return o.Meta().Name == name })
	if i < 0 {
		t.Fatalf("%s is not among the %T", name, objects)
	}
	return &objects[i]
}
