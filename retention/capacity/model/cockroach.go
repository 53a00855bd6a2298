package model

import (
	"cmp"

	"github.com/warifu/warifu/retention/size"
)

// The sources of the hardware recommendations below, which this project has not verified.
const (
	cockroachHardware   = "CockroachDB docs v26.3, recommended-production-settings: hardware"
	cockroachConnection = "CockroachDB docs v26.3, connection-pooling: size connection pools"
	cockroachMonitoring = "CockroachDB docs v26.3, common-issues-to-monitor: CPU"
)

// Cockroach holds Cockroach Labs' hardware recommendations, which count a vCPU as a core.
type Cockroach struct {
	MemoryPerVCPU      size.Figure // bytes
	StoragePerVCPU     size.Figure // bytes
	IOPSPerVCPU        size.Figure // operations a second
	BandwidthPerVCPU   size.Figure // bytes a second
	ConnectionsPerVCPU size.Figure // maximum active connections across all clients
	VCPUsLeast         size.Figure // minimum per node
	VCPUsRecommended   size.Figure // recommended minimum per node
	VCPUsMost          size.Figure // maximum per node
	NodeBytesMost      size.Figure // maximum storage per node
	UtilisationMost    size.Figure // maximum sustained CPU utilisation
}

const unitBytesPerSecond size.Unit = "B/s"

// CockroachDB returns the hardware recommendations.
func CockroachDB() Cockroach {
	figure := func(name string, value float64, unit size.Unit, why, source string) size.Figure {
		return size.Figure{Name: name, Value: value, Unit: unit, Why: why, Source: source}
	}
	return Cockroach{
		MemoryPerVCPU: figure("memory_per_vcpu", 4<<30, size.UnitBytes,
			"less memory means smaller caches, and queries that spill to disk or run out of memory", cockroachHardware),
		StoragePerVCPU: figure("storage_per_vcpu", 320<<30, size.UnitBytes,
			"the most data that one vCPU can compact and replicate", cockroachHardware),
		IOPSPerVCPU:      figure("iops_per_vcpu", 500, size.UnitPerSecond, "disk operations that a busy vCPU needs", cockroachHardware),
		BandwidthPerVCPU: figure("bandwidth_per_vcpu", 30e6, unitBytesPerSecond, "disk bandwidth that a busy vCPU needs", cockroachHardware),
		ConnectionsPerVCPU: figure("connections_per_vcpu", 4, size.UnitCount,
			"active connections across all services; more connections only add queueing", cockroachConnection),
		VCPUsLeast: figure("vcpus_per_node_least", 4, size.UnitCount,
			"with fewer vCPUs, background work starves client requests", cockroachHardware),
		VCPUsRecommended: figure("vcpus_per_node_recommended", 8, size.UnitCount, "the recommended minimum", cockroachHardware),
		VCPUsMost:        figure("vcpus_per_node_most", 64, size.UnitCount, "the largest size that Cockroach Labs tests", cockroachHardware),
		NodeBytesMost:    figure("storage_per_node_most", 10<<40, size.UnitBytes, "a larger node takes too long to replace", cockroachHardware),
		UtilisationMost: figure("utilisation_most", 0.8, size.UnitCount, "sustained CPU use above this level counts as overload",
			cockroachMonitoring),
	}
}

// Cluster is a recommended CockroachDB cluster size.
type Cluster struct {
	Nodes        int     `json:"nodes"`
	VCPUsPerNode int     `json:"vcpus_per_node"`
	VCPUs        int     `json:"vcpus"`
	Memory       float64 `json:"memory_bytes"`
	// Storage is the recommended maximum for these nodes, and at least the requested size.
	Storage   float64 `json:"storage_bytes"`
	IOPS      float64 `json:"iops"`
	Bandwidth float64 `json:"bandwidth_bytes_per_second"`
	// Connections is the most that should be active at once.
	Connections int `json:"connections"`
}

// Cluster sizes a cluster, given the cores used at peak, the bytes stored across all replicas, and
// the replication factor (copies). It uses enough nodes to stay within the CPU and storage
// recommendations, and at least one per replica. vCPUsPerNode defaults to VCPUsRecommended.
func (c *Cockroach) Cluster(cores, bytes float64, copies, vCPUsPerNode int) (Cluster, error) {
	vCPUsPerNode = cmp.Or(vCPUsPerNode, int(c.VCPUsRecommended.Value))
	copies = cmp.Or(copies, size.CockroachReplication)
	var errs settingErrors
	errs.within("cores", cores, 0, coresMax)
	errs.within("bytes", bytes, 0, 1e18)
	errs.within("copies", float64(copies), 1, 15)
	errs.within("vcpus_per_node", float64(vCPUsPerNode), c.VCPUsLeast.Value, c.VCPUsMost.Value)
	if err := errs.err(); err != nil {
		return Cluster{}, err
	}
	per := float64(vCPUsPerNode)
	perNode := min(c.NodeBytesMost.Value, per*c.StoragePerVCPU.Value)
	nodes := max(
		float64(copies),
		ceil(cores/c.UtilisationMost.Value/per),
		ceil(bytes/perNode),
	)
	all := nodes * per
	return Cluster{
		Nodes: int(nodes), VCPUsPerNode: vCPUsPerNode, VCPUs: int(all),
		Memory: all * c.MemoryPerVCPU.Value, Storage: nodes * perNode,
		IOPS: all * c.IOPSPerVCPU.Value, Bandwidth: all * c.BandwidthPerVCPU.Value,
		Connections: int(all * c.ConnectionsPerVCPU.Value),
	}, nil
}
