package controlplane

import "io/fs"

// Pod is a pod or a pod template.
type Pod struct {
	Metadata `json:"metadata"`
	Spec     PodSpec
}

// PodSpec describes a pod. A field is a pointer if its absence does not mean false.
type PodSpec struct {
	RestartPolicy, ServiceAccountName                string
	EnableServiceLinks, AutomountServiceAccountToken *bool
	TerminationGracePeriodSeconds                    int
	InitContainers, Containers                       []Container
	Volumes                                          []Volume
	NodeSelector                                     map[string]string
	Tolerations                                      []Toleration
	TopologySpreadConstraints                        []Topology
	Affinity                                         struct {
		PodAntiAffinity struct{ RequiredDuringSchedulingIgnoredDuringExecution []Topology }
	}
	SecurityContext struct {
		RunAsNonRoot       bool
		RunAsUser, FSGroup int
		SeccompProfile     struct{ Type string }
	}
}

// Toleration lets a pod run on a tainted node.
type Toleration struct {
	Key, Operator, Value, Effect string
	TolerationSeconds            *int
}

// Topology is a spread constraint or an affinity term.
type Topology struct {
	TopologyKey   string
	LabelSelector LabelSelector
}

// Container is a container or a sidecar.
type Container struct {
	Name, Image, RestartPolicy string
	Command, Args              []string
	Env                        []struct {
		Name, Value string
		ValueFrom   struct {
			ResourceFieldRef struct{ Resource string }
			SecretKeyRef     struct{ Name, Key string }
		}
	}
	Ports []struct {
		Name          IntOrString
		ContainerPort int
	}
	Resources       struct{ Requests, Limits struct{ CPU, Memory string } }
	VolumeMounts    []struct{ Name, MountPath, SubPath string }
	SecurityContext struct {
		AllowPrivilegeEscalation, RunAsNonRoot *bool
		ReadOnlyRootFilesystem                 bool
		Capabilities                           struct{ Drop []string }
	}

	StartupProbe, LivenessProbe, ReadinessProbe *Probe
}

// Probe is an HTTP or TCP health check.
type Probe struct {
	PeriodSeconds, FailureThreshold int
	HTTPGet, TCPSocket              struct {
		Scheme, Path string
		Port         IntOrString
	}
}

// Volume has exactly one source set.
type Volume struct {
	Name   string
	Secret struct {
		SecretName  string
		DefaultMode fs.FileMode
		Items       []struct{ Key, Path string }
	}
	ConfigMap             struct{ Name string }
	EmptyDir              *struct{}
	PersistentVolumeClaim struct{ ClaimName string }
}
