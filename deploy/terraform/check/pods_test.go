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

// serverPod returns the servers' pod template, from the Deployment or the StatefulSet.
func serverPod(t *testing.T, ns *namespace, name string) *kube.Pod {
	t.Helper()
	servers := findByName(t, slices.Concat(ns.deployments, ns.statefulSets), name)
	return checkSelects(t, name, servers.Spec.Selector, &servers.Spec.Template)
}

func checkSelects(t *testing.T, who string, by kube.LabelSelector, pod *kube.Pod) *kube.Pod {
	t.Helper()
	if !by.MatchLabels.Selects(pod.Metadata) {
		t.Errorf("%s selects %v, but its pods have the labels %v", who, by.MatchLabels, pod.Labels)
	}
	return pod
}

// checkHardened checks the "restricted" level of Pod Security, and that the pod gets no cluster token
// or service variables. Kubernetes would set WARIFU_PORT for a Service named warifu.
func checkHardened(t *testing.T, who string, pod *kube.PodSpec) {
	t.Helper()
	if p := pod.SecurityContext; !p.RunAsNonRoot || p.FSGroup == 0 || p.SeccompProfile.Type != "RuntimeDefault" {
		t.Errorf("%s: pod security context = %+v, want non-root, an fsGroup and the default seccomp profile", who, p)
	}
	if off := pod.EnableServiceLinks; off == nil || *off {
		t.Errorf("%s: want enableServiceLinks false", who)
	}
	if off := pod.AutomountServiceAccountToken; off == nil || *off {
		t.Errorf("%s: want automountServiceAccountToken false", who)
	}
	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		if user := pod.SecurityContext.RunAsUser; strings.Contains(c.Image, "warifu") && user != imageUser {
			t.Errorf("%s runs as user %v, want the image's user %d", who, user, imageUser)
		}
		s := c.SecurityContext
		if s.AllowPrivilegeEscalation == nil || *s.AllowPrivilegeEscalation || !s.ReadOnlyRootFilesystem ||
			!slices.Equal(s.Capabilities.Drop, []string{"ALL"}) || (s.RunAsNonRoot != nil && !*s.RunAsNonRoot) {
			t.Errorf("%s: security context of %s = %+v, want non-root, no privilege escalation, a read-only root and no capabilities", who, c.Name, s)
		}
	}
}

// checkVolumes checks that every mount has a volume, and that its Secret or ConfigMap exists.
func checkVolumes(t *testing.T, who string, ns *namespace, pod *kube.PodSpec, claims []kube.VolumeClaim) {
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
			secret := findByName(t, ns.secrets, v.Secret.SecretName)
			for _, item := range v.Secret.Items {
				if _, ok := secret.Data[item.Key]; !ok {
					t.Errorf("%s: secret %s has no %s", who, v.Secret.SecretName, item.Key)
				}
			}
			if v.Secret.DefaultMode&0o037 != 0 {
				t.Errorf("%s: the mode of volume %s gives access to other users", who, v.Name)
			}
		case v.ConfigMap.Name != "":
			findByName(t, ns.configMaps, v.ConfigMap.Name)
		}
	}
	for _, container := range slices.Concat(pod.InitContainers, pod.Containers) {
		for _, mount := range container.VolumeMounts {
			if mount.SubPath != "" {
				t.Errorf("%s: %s is mounted with subPath, so it receives no updates", who, mount.Name)
			}
			if !volumes[mount.Name] {
				t.Errorf("%s: %s mounts %s, which is not a volume of the pod", who, container.Name, mount.Name)
			}
		}
	}
}

// portsOf returns the container's ports by name.
func portsOf(container *kube.Container) map[kube.IntOrString]int {
	ports := map[kube.IntOrString]int{}
	for _, p := range container.Ports {
		ports[p.Name] = p.ContainerPort
	}
	return ports
}

// checkNetworking checks that Services, the network policy and probes refer to existing ports, and
// that no Service selects a Job's pod.
func checkNetworking(t *testing.T, ns *namespace, name string, pod *kube.Pod) {
	t.Helper()
	container := &pod.Spec.Containers[0]
	ports := portsOf(container)
	checkPort := func(who string, port kube.IntOrString) {
		t.Helper()
		if ports[port] == 0 {
			t.Errorf("%s refers to port %v, want one of %v", who, port, ports)
		}
	}
	for path, probe := range map[string]*kube.Probe{
		"/startupz": container.StartupProbe, "/livez": container.LivenessProbe, "/readyz": container.ReadinessProbe,
	} {
		if probe == nil || probe.HTTPGet.Path != path {
			t.Errorf("want a probe of %s, got %+v", path, probe)
			continue
		}
		checkPort(path, probe.HTTPGet.Port)
		if probe.HTTPGet.Port != "api" {
			t.Errorf("%s is probed on port %s, want api", path, probe.HTTPGet.Port)
		}
	}
	for _, s := range ns.services {
		if !s.Spec.Selector.Selects(pod.Metadata) {
			if s.Name == name {
				t.Errorf("Service %s does not select its pods", name)
			}
			continue
		}
		for _, p := range s.Spec.Ports {
			checkPort("Service "+s.Name, p.TargetPort)
		}
		for _, job := range ns.jobs {
			if s.Spec.Selector.Selects(job.Spec.Template.Metadata) {
				t.Errorf("Service %s selects the pod of Job %s", s.Name, job.Name)
			}
		}
	}
	for _, b := range ns.budgets {
		if b.Name == name {
			checkSelects(t, "the budget", b.Spec.Selector, pod)
		}
	}
	checkNetworkPolicy(t, ns, name, pod, checkPort)
}

// checkNetworkPolicy checks for one rule for each port, and that the metrics rule names its sources.
func checkNetworkPolicy(t *testing.T, ns *namespace, name string, pod *kube.Pod, checkPort func(string, kube.IntOrString)) {
	t.Helper()
	rulesByPort := map[kube.IntOrString]int{}
	for _, p := range ns.policies {
		if p.Name != name {
			continue
		}
		checkSelects(t, "the policy", p.Spec.PodSelector, pod)
		for _, rule := range p.Spec.Ingress {
			for _, port := range rule.Ports {
				checkPort("the policy", port.Port)
				rulesByPort[port.Port]++
				if port.Port == "metrics" && len(rule.From) == 0 {
					t.Error("the metrics port is open to all sources")
				}
			}
		}
	}
	if rulesByPort["api"] != 1 || rulesByPort["metrics"] != 1 {
		t.Errorf("ingress rules by port = %v, want one each for api and metrics", rulesByPort)
	}
}

// checkNoSecretLeaks checks that no secret value appears in an object other than a Secret.
func checkNoSecretLeaks(t *testing.T, ns *namespace) {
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
			for _, line := range distinctiveLines(t, value) {
				for _, e := range written {
					if strings.Contains(string(e.object), line) {
						t.Errorf("%s of Secret %s appears in %s", key, s.Name, e)
					}
				}
			}
		}
	}
	if seen == 0 {
		t.Error("found no secret value to check")
	}
}

// distinctiveLines returns a secret's lines that are long enough to search for, escaped as in JSON.
// It splits the value because other objects may encode line breaks differently.
func distinctiveLines(t *testing.T, value []byte) (lines []string) {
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
		t.Errorf("a secret of %d bytes has no line to search for", len(value))
	}
	return lines
}
