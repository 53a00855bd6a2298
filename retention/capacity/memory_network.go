package capacity

import (
	"math"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/retention/size"
)

const (
	// serverMemory is the assumed memory of a server without its Bloom filter.
	serverMemory = 512 << 20
	// embeddedMemory is the memory of a server with the embedded store and full caches.
	embeddedMemory = 1 << 30
	// memoryHeadroom is a multiplier that allows for bursts, and for holding two Bloom filters
	// while one is rebuilt.
	memoryHeadroom = 1.5
)

// processMemory returns a server's memory use without its Bloom filter.
func (p *planner) processMemory() Figure {
	const name = "process_bytes"
	measured, embedded := math.Max(0, p.measured.MemoryMost-p.measured.Filter), p.demand.Store == StoreEmbedded
	switch {
	case embedded && p.measured.cold() && measured < embeddedMemory:
		return figure(name, embeddedMemory, size.UnitBytes, Rule, "",
			"a server with full caches; the load test used %s, but stored only %s records", format.Size(measured), number(p.measured.RecordsMost))
	case p.measured.MemoryMost > 0:
		return figure(name, measured, size.UnitBytes, p.rateBasis(p.busiest), p.measured.About, "peak memory of the server process without its filter")
	case embedded:
		return figure(name, embeddedMemory, size.UnitBytes, Rule, "", "a server with full caches; memory was not measured")
	}
	return figure(name, serverMemory, size.UnitBytes, Rule, "", "a server without its filter; memory was not measured")
}

func (p *planner) memory() error {
	process := p.processMemory()
	p.MemoryPerServer = (process.Value + p.FilterBytes) * memoryHeadroom
	p.add("Memory", process,
		figure("memory_bytes", p.MemoryPerServer, size.UnitBytes, Extrapolated, "",
			"(process + filter) × %.1f, which leaves memory for filter rebuilds and bursts", memoryHeadroom),
	)
	if p.Replicas == 0 || p.resultsAreLarger() {
		return nil
	}
	l, basis := p.normalLevel()
	if l.NetworkIn > 0 || l.NetworkOut > 0 {
		p.add("Network",
			figure("network_in", p.demand.Peak*l.NetworkIn*8, "bit/s", basis, p.measured.About,
				"%.0f claims/s × %s × 8 (measured at %.0f/s), total for all servers", p.demand.Peak, format.Size(l.NetworkIn), l.Rate),
			figure("network_out", p.demand.Peak*l.NetworkOut*8, "bit/s", basis, p.measured.About,
				"%.0f claims/s × %s × 8 (measured at %.0f/s), total for all servers", p.demand.Peak, format.Size(l.NetworkOut), l.Rate),
		)
	}
	return nil
}
