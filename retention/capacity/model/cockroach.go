package model

import (
	"github.com/warifu/warifu/retention/size"
)

// Where CockroachDB's ratios are written. None of them was measured by us.
const (
	cockroachHardware   = "CockroachDB docs v26.3, recommended-production-settings: hardware"
	cockroachConnection = "CockroachDB docs v26.3, connection-pooling: size connection pools"
	cockroachMonitoring = "CockroachDB docs v26.3, common-issues-to-monitor: CPU"
)

// Cockroach is what CockroachDB's makers say of the machines it runs on. They
// count a vCPU as a core.
type Cockroach struct {
	MemoryPerVCPU      size.Figure // bytes
	StoragePerVCPU     size.Figure // bytes
	IOPSPerVCPU        size.Figure // operations a second
	BandwidthPerVCPU   size.Figure // bytes a second
	ConnectionsPerVCPU size.Figure // active ones, of all clients together; at most
	VCPUsLeast         size.Figure // of a node
	VCPUsRecommended   size.Figure // of a node; at least
	VCPUsMost          size.Figure // of a node
	NodeBytesMost      size.Figure // of a node's storage
	UtilisationMost    size.Figure // share of CPU in the long run
}

// Units that size does not have.
const unitBytesPerSecond size.Unit = "B/s"

// CockroachDB returns the ratios.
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

// All is every ratio, for tables.
func (c *Cockroach) All() []size.Figure {
	return []size.Figure{
		c.MemoryPerVCPU, c.StoragePerVCPU, c.IOPSPerVCPU, c.BandwidthPerVCPU, c.ConnectionsPerVCPU,
		c.VCPUsLeast, c.VCPUsRecommended, c.VCPUsMost, c.NodeBytesMost, c.UtilisationMost,
	}
}

// Cluster is what to buy for CockroachDB.
type Cluster struct {
	Nodes        int     `json:"nodes"`
	VCPUsPerNode int     `json:"vcpus_per_node"`
	VCPUs        int     `json:"vcpus"`
	Memory       float64 `json:"memory_bytes"`
	// Storage is the most that so many vCPUs should have, and is at least what was
	// asked for.
	Storage   float64 `json:"storage_bytes"`
	IOPS      float64 `json:"iops"`
	Bandwidth float64 `json:"bandwidth_bytes_per_second"`
	// Connections is the most that should be active at once.
	Connections int `json:"connections"`
}

// Cluster sizes nodes of vCPUsPerNode (VCPUsRecommended when 0) for cores in use
// at peak and for bytes in all copies: enough that cores stay below
// UtilisationMost, that storage stays within its ratios, and one node for each
// copy of the data.
func (c *Cockroach) Cluster(cores, bytes float64, copies, vCPUsPerNode int) (Cluster, error) {
	if vCPUsPerNode == 0 {
		vCPUsPerNode = int(c.VCPUsRecommended.Value)
	}
	if copies == 0 {
		copies = size.CockroachReplication
	}
	var f settingErrors
	f.within("cores", cores, 0, coresMax)
	f.within("bytes", bytes, 0, 1e18)
	f.within("copies", float64(copies), 1, 15)
	f.within("vcpus_per_node", float64(vCPUsPerNode), c.VCPUsLeast.Value, c.VCPUsMost.Value)
	if err := f.err(); err != nil {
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
