package capacity

import (
	"fmt"
	"math"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/retention/capacity/model"
	"github.com/warifu/warifu/retention/size"
)

func (p *planner) database() error {
	if p.demand.Store == StoreEmbedded || p.Replicas == 0 {
		return nil
	}
	if err := p.connections(); err != nil {
		return err
	}
	cpu, basis, source := p.demand.DatabaseCPU, Given, "as given"
	if cost, ok := p.measured.DatabaseCost(); ok && cpu == 0 {
		_, basis = p.normalLevel()
		rate := p.demand.Peak / float64(p.Replicas) // only calls to the same server share a transaction
		cpu, source = p.calls.cpu(&cost, rate), p.measured.About
		p.add("Database", figure("database_claim_cpu", cpu*1e6, unitMicro, basis, source, "%s", p.calls.explain(&cost, rate)))
	}
	if cpu == 0 {
		p.Warnings = append(p.Warnings,
			"the database's CPU was not measured; run the load test with a dedicated database (lab), or set --database-cpu")
		return nil
	}
	// Each replica of a row is written by a different node, so CPU use scales with the number of
	// replicas (Copies). Any further overhead of CockroachDB has not been measured.
	cores := p.demand.Peak * cpu * float64(max(1, p.demand.Copies))
	p.add("Database", figure("database_cores", cores, unitCores, basis, source, "%.0f claims/s × %.1f µs × %s",
		p.demand.Peak, cpu*1e6, format.Plural(max(1, p.demand.Copies), "copy", "copies")))
	if p.demand.Store == StorePostgreSQL {
		p.add("Database", figure("database_vcpus", math.Ceil(cores/p.demand.Utilisation), unitCores, basis, "", "%.2f ÷ %.2f", cores, p.demand.Utilisation))
		return nil
	}
	return p.cluster(cores)
}

func (p *planner) cluster(cores float64) error {
	ratios := model.CockroachDB()
	c, err := ratios.Cluster(cores, p.Disk, p.demand.Copies, p.demand.VCPUsPerNode)
	if err != nil {
		return demandError(err)
	}
	p.Cluster = &c
	p.IOPS = c.IOPS
	node := Published
	if p.raw.VCPUsPerNode != 0 {
		node = Given
	}
	p.add("Database",
		figure("nodes", float64(c.Nodes), size.UnitCount, Extrapolated, ratios.UtilisationMost.Source,
			"enough nodes to keep CPU below %.0f %%, keep storage within the published ratios, and give each copy a node",
			100*ratios.UtilisationMost.Value),
		figure("node_vcpus", float64(c.VCPUsPerNode), unitCores, node, ratios.VCPUsRecommended.Source,
			"vCPUs per node; minimum %v, recommended %v, maximum %v",
			ratios.VCPUsLeast.Value, ratios.VCPUsRecommended.Value, ratios.VCPUsMost.Value),
		figure("database_memory", c.Memory, size.UnitBytes, Published, ratios.MemoryPerVCPU.Source, "%d vCPU × 4 GiB", c.VCPUs),
		figure("database_storage_most", c.Storage, size.UnitBytes, Published, ratios.StoragePerVCPU.Source,
			"the recommended maximum for this many vCPUs; the plan needs %s", format.Size(p.Disk)),
		figure("database_iops", c.IOPS, size.UnitPerSecond, Published, ratios.IOPSPerVCPU.Source, "%d vCPU × 500", c.VCPUs),
		figure("database_bandwidth", c.Bandwidth, "B/s", Published, ratios.BandwidthPerVCPU.Source, "%d vCPU × 30 MB/s", c.VCPUs),
		figure("database_connections_most", float64(c.Connections), size.UnitCount, Published, ratios.ConnectionsPerVCPU.Source,
			"maximum active connections: %d vCPU × 4", c.VCPUs),
	)
	if p.Connections > c.Connections {
		p.Warnings = append(p.Warnings, fmt.Sprintf(
			"%d connections exceed the recommended maximum of %d for %d vCPU; use larger batches or reduce database latency",
			p.Connections, c.Connections, c.VCPUs))
	}
	return nil
}

// connections sizes the connection pools so that they can carry the peak load even while the plan's
// spare servers are down.
func (p *planner) connections() error {
	l, basis := p.normalLevel()
	took := p.demand.TripTime
	if took == 0 {
		took = l.TripTime
	}
	if l.Trips == 0 || took == 0 {
		return nil
	}
	pool := model.Pool{TripsPerSecond: p.demand.Peak * l.Trips, TripTime: took}
	n, err := pool.Connections()
	if err != nil {
		return demandError(err)
	}
	text, err := pool.Arithmetic()
	if err != nil {
		return demandError(err)
	}
	connsPerServer := int(math.Ceil(float64(n) / float64(p.serving)))
	p.Connections = connsPerServer * p.Replicas
	p.add("Database", figure("connections", float64(p.Connections), size.UnitCount, basis, "Little 1961",
		"%s, carried by %d of %s, so %d per server; background work needs a few more",
		text, p.serving, format.Plural(p.Replicas, "server", "servers"), connsPerServer))
	return nil
}
