package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	kube "github.com/warifu/warifu/internal/controlplane"
)

// imageUser is the user of the image (deploy/container/Containerfile).
const imageUser = 65532

// server returns the servers' pod template, from the Deployment or the StatefulSet.
func server(t *testing.T, ns *namespace, name string) *kube.Pod {
	t.Helper()
	servers := named(t, slices.Concat(ns.deployments, ns.statefulSets), name)
	return mustSelect(t, name, servers.Spec.Selector, &servers.Spec.Template)
}

func mustSelect(t *testing.T, who string, by kube.LabelSelector, pod *kube.Pod) *kube.Pod {
	t.Helper()
	if !by.MatchLabels.Selects(pod.Metadata) {
		t.Errorf("%s selects %v, but its pods have the labels %v", who, by.MatchLabels, pod.Labels)
	}
	return pod
}

// mustBeShut demands what the "restricted" level of Pod Security asks for, and that
// nothing of the cluster gets in: Kubernetes would set WARIFU_PORT for a service warifu.
func mustBeShut(t *testing.T, who string, pod *kube.PodSpec) {
	t.Helper()
	if p := pod.SecurityContext; !p.RunAsNonRoot || p.FSGroup == 0 || p.SeccompProfile.Type != "RuntimeDefault" {
		t.Errorf("%s: its pod is not shut: %+v", who, p)
	}
	if off := pod.EnableServiceLinks; off == nil || *off {
		t.Errorf("%s gets variables of services", who)
	}
	if off := pod.AutomountServiceAccountToken; off == nil || *off {
		t.Errorf("%s gets a token of the cluster", who)
	}
	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		if user := pod.SecurityContext.RunAsUser; strings.Contains(c.Image, "warifu") && user != imageUser {
			t.Errorf("%s runs as %v, and the image is for %d", who, user, imageUser)
		}
		s := c.SecurityContext
		if s.AllowPrivilegeEscalation == nil || *s.AllowPrivilegeEscalation || !s.ReadOnlyRootFilesystem ||
			!slices.Equal(s.Capabilities.Drop, []string{"ALL"}) || (s.RunAsNonRoot != nil && !*s.RunAsNonRoot) {
			t.Errorf("%s: %s is not shut: %+v", who, c.Name, s)
		}
	}
}

// mustMount demands that what is mounted is a volume, and what a volume shows is there.
func mustMount(t *testing.T, who string, ns *namespace, pod *kube.PodSpec, claims []kube.VolumeClaim) {
	t.Helper()
	volumes := map[string]bool{}
	for _, claim := range claims {
		volumes[claim.Name] = true
	}
	for i := range pod.Volumes {
		v := &pod.Volumes[i]
		volumes[v.Name] = true
		switch {
		case v.Secret.SecretName != "":
			secret := named(t, ns.secrets, v.Secret.SecretName)
			for _, item := range v.Secret.Items {
				if _, ok := secret.Data[item.Key]; !ok {
					t.Errorf("%s: secret %s has no %s", who, v.Secret.SecretName, item.Key)
				}
			}
			if v.Secret.DefaultMode&0o037 != 0 {
				t.Errorf("%s: volume %s is open to others", who, v.Name)
			}
		case v.ConfigMap.Name != "":
			named(t, ns.configMaps, v.ConfigMap.Name)
		}
	}
	for _, container := range slices.Concat(pod.InitContainers, pod.Containers) {
		for _, mount := range container.VolumeMounts {
			if mount.SubPath != "" {
				t.Errorf("%s: %s is mounted with subPath, so it receives no updates", who, mount.Name)
			}
			if !volumes[mount.Name] {
				t.Errorf("%s: %s mounts %s, which is no volume", who, container.Name, mount.Name)
			}
		}
	}
}

// portsOf are the container's ports by name.
func portsOf(container *kube.Container) map[kube.IntOrString]int {
	ports := map[kube.IntOrString]int{}
	for _, p := range container.Ports {
		ports[p.Name] = p.ContainerPort
	}
	return ports
}

// mustReach demands that Service, policy and probes lead to ports that there are, and
// to no other pod.
func mustReach(t *testing.T, ns *namespace, name string, pod *kube.Pod) {
	t.Helper()
	container := &pod.Spec.Containers[0]
	ports := portsOf(container)
	known := func(who string, port kube.IntOrString) {
		t.Helper()
		if ports[port] == 0 {
			t.Errorf("%s leads to %v, and the ports are %v", who, port, ports)
		}
	}
	for path, probe := range map[string]*kube.Probe{
		"/startupz": container.StartupProbe, "/livez": container.LivenessProbe, "/readyz": container.ReadinessProbe,
	} {
		if probe == nil || probe.HTTPGet.Path != path {
			t.Errorf("no probe of %s: %+v", path, probe)
			continue
		}
		known(path, probe.HTTPGet.Port)
		if probe.HTTPGet.Port != "api" {
			t.Errorf("%s is asked on %s", path, probe.HTTPGet.Port)
		}
	}
	for _, s := range ns.services {
		if !s.Spec.Selector.Selects(pod.Metadata) {
			if s.Name == name {
				t.Errorf("Service %s does not lead to its pods", name)
			}
			continue
		}
		for _, p := range s.Spec.Ports {
			known("Service "+s.Name, p.TargetPort)
		}
		for _, job := range ns.jobs {
			if s.Spec.Selector.Selects(job.Spec.Template.Metadata) {
				t.Errorf("Service %s leads to the pod of Job %s", s.Name, job.Name)
			}
		}
	}
	for _, b := range ns.budgets {
		if b.Name == name {
			mustSelect(t, "the budget", b.Spec.Selector, pod)
		}
	}
	mustLetIn(t, ns, name, pod, known)
}

// mustLetIn demands rules for both ports, and somebody named for the metrics.
func mustLetIn(t *testing.T, ns *namespace, name string, pod *kube.Pod, known func(string, kube.IntOrString)) {
	t.Helper()
	in := map[kube.IntOrString]int{}
	for _, p := range ns.policies {
		if p.Name != name {
			continue
		}
		mustSelect(t, "the policy", p.Spec.PodSelector, pod)
		for _, rule := range p.Spec.Ingress {
			for _, port := range rule.Ports {
				known("the policy", port.Port)
				in[port.Port]++
				if port.Port == "metrics" && len(rule.From) == 0 {
					t.Error("everybody may read the metrics")
				}
			}
		}
	}
	if in["api"] != 1 || in["metrics"] != 1 {
		t.Errorf("the policy lets in %v", in)
	}
}

// mustHideSecrets demands that no value of a secret stands in anything else.
func mustHideSecrets(t *testing.T, ns *namespace) {
	t.Helper()
	public := map[string]bool{"ca.crt": true, "tls.crt": true, "node.crt": true, "client.root.crt": true}
	written := slices.DeleteFunc(ns.events(), func(e event) bool { return e.resource == "secrets" })
	seen := 0
	for _, s := range ns.secrets {
		for key, value := range s.Data {
			if public[key] {
				continue
			}
			seen++
			for _, line := range telling(t, value) {
				for _, e := range written {
					if strings.Contains(string(e.object), line) {
						t.Errorf("%s of secret %s stands in %s", key, s.Name, e)
					}
				}
			}
		}
	}
	if seen == 0 {
		t.Error("no secret was looked for")
	}
}

// telling are the lines of a secret that say something, as they stand in JSON: its line
// breaks are written in other ways elsewhere.
func telling(t *testing.T, value []byte) (lines []string) {
	t.Helper()
	for line := range strings.Lines(string(value)) {
		if line = strings.TrimSpace(line); len(line) >= 16 && !strings.HasPrefix(line, "-----") {
			quoted, err := json.Marshal(line)
			if err != nil {
				t.Fatal(err)
			}
			lines = append(lines, strings.Trim(string(quoted), `"`))
		}
	}
	if len(lines) == 0 {
		t.Errorf("a secret of %d bytes says nothing", len(value))
	}
	return lines
}
