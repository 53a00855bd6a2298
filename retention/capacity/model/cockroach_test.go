//go:build !race

package model

import (
	"testing"

	"github.com/warifu/warifu/retention/size"
)

func TestCockroachRatiosHaveSources(t *testing.T) {
	t.Parallel()
	c := CockroachDB()
	want := map[string]float64{
		"memory_per_vcpu": 4 << 30, "storage_per_vcpu": 320 << 30, "iops_per_vcpu": 500, "bandwidth_per_vcpu": 30e6,
		"connections_per_vcpu": 4, "vcpus_per_node_least": 4, "vcpus_per_node_recommended": 8, "vcpus_per_node_most": 64,
		"storage_per_node_most": 10 << 40, "utilisation_most": 0.8,
	}
	for _, f := range []size.Figure{
		c.MemoryPerVCPU, c.StoragePerVCPU, c.IOPSPerVCPU, c.BandwidthPerVCPU, c.ConnectionsPerVCPU,
		c.VCPUsLeast, c.VCPUsRecommended, c.VCPUsMost, c.NodeBytesMost, c.UtilisationMost,
	} {
		if v, ok := want[f.Name]; !ok || v != f.Value || f.Why == "" || f.Source == "" {
			t.Errorf("figure = %+v, want the value %v with an explanation and a source", f, v)
		}
		delete(want, f.Name)
	}
	if len(want) > 0 {
		t.Errorf("missing figures: %v", want)
	}
}

// cores is the peak CPU use, and bytes the size of all replicas. A zero selects the default of 3
// copies or 8 vCPUs per node. The expected totals are the vCPUs times the ratios of the test above.
func TestCockroachClusterIsSizedByCPUStorageAndReplicas(t *testing.T) {
	t.Parallel()
	c := CockroachDB()
	const tib = 1 << 40
	for _, tt := range []struct {
		name                       string
		cores, bytes               float64
		copies, vcpusPerNode       int     // the last input
		nodes, vcpus               int     // expected, as are the following fields
		memory, storage, iops, mbs float64 // GiB, TiB, operations/s, MB/s
		connections                int
	}{
		{"smallest cluster", 0, 0, 0, 0, 3, 24, 96, 7.5, 12_000, 720, 96},
		{"three nodes at 80% CPU", 19.2, 0, 0, 0, 3, 24, 96, 7.5, 12_000, 720, 96},
		{"just over three nodes", 19.3, 0, 0, 0, 4, 32, 128, 10, 16_000, 960, 128},
		{"five copies", 1, 0, 5, 4, 5, 20, 80, 6.25, 10_000, 600, 80},
		{"limited by storage per vCPU", 1, 8 * tib, 3, 8, 4, 32, 128, 10, 16_000, 960, 128},
		{"limited by storage per node", 1, 40 * tib, 3, 64, 4, 256, 1024, 40, 128_000, 7680, 1024},
	} {
		got, err := c.Cluster(tt.cores, tt.bytes, tt.copies, tt.vcpusPerNode)
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		want := Cluster{tt.nodes, tt.vcpus / tt.nodes, tt.vcpus, tt.memory * (1 << 30), tt.storage * tib, tt.iops, tt.mbs * 1e6, tt.connections}
		if got != want {
			t.Errorf("%s: %+v, want %+v", tt.name, got, want)
		}
	}
	_, err := c.Cluster(nan, -1, 16, 65)
	wantRejectedSettings(t, err, "cores", "bytes", "copies", "vcpus_per_node")
	_, err = c.Cluster(1, 1, 3, 3)
	wantRejectedSettings(t, err, "vcpus_per_node")
}
