package capacity

import (
	"fmt"
	"math"
	"time"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/retention/capacity/model"
	"github.com/warifu/warifu/retention/size"
)

// perServer returns the claims per second that one server handles at the target CPU utilisation. If
// the load test found the knee (the rate at which the server saturates), that also caps the result,
// because the bottleneck may not be CPU.
func (p *planner) perServer() float64 {
	if found := p.scaledKnee(); found > 0 {
		return min(p.perCPU(), found)
	}
	return p.perCPU()
}

func (p *planner) perCPU() float64 {
	return invert(p.cores, p.demand.VCPUsPerReplica*p.demand.Utilisation, measuredNumberMax)
}

// cores returns the CPU use of one server at a claim rate.
func (p *planner) cores(rate float64) float64 {
	return p.measured.idle() + rate*p.calls.cpu(&p.cost, rate)
}

// scaledKnee scales the measured knee to the planned cores and utilisation. It returns 0 if the
// load test did not reach the knee.
func (p *planner) scaledKnee() float64 {
	if p.measured.Cores <= 0 {
		return 0
	}
	return p.measured.reachedKnee() * p.demand.VCPUsPerReplica / p.measured.Cores * p.demand.Utilisation
}

// servers sizes the servers, unless the load test says nothing about the planned calls.
func (p *planner) servers() error {
	if err := model.Check(p.measured.Points); err != nil {
		return demandError(err)
	}
	for i := range p.measured.Points {
		if x := &p.measured.Points[i]; p.calls.coveredBy(x) {
			p.coveredRate = max(p.coveredRate, x.Rate)
		}
	}
	if p.coveredRate == 0 {
		p.Warnings = append(p.Warnings, "the load test sent only cheaper calls than the plan assumes (larger batches, or streams), "+
			"so the plan omits servers, IOPS, network and database; run `warifu loadtest run calibrate` with this release")
		return nil
	}
	var ok bool
	if p.cost, ok = p.measured.ServerCost(); !ok {
		return &size.SettingError{Setting: "from", Why: "the server used no more CPU under load than when idle"}
	}
	d := p.demand
	if d.Store == StoreEmbedded {
		p.grow()
	}
	ratePerServer := p.perServer()
	if !(ratePerServer > 0) {
		return &size.SettingError{Setting: "vcpus_per_replica", Why: fmt.Sprintf(
			"%v vCPU × %v utilisation is less than the %.3f vCPU that an idle server uses", d.VCPUsPerReplica, d.Utilisation, p.measured.idle())}
	}
	serving := max(1, math.Ceil(d.Peak/ratePerServer-1e-9))
	if d.Store == StoreEmbedded && serving > 1 {
		return &size.SettingError{Setting: "peak", Why: fmt.Sprintf(
			"one server with %d vCPU handles %.0f claims/s, and the embedded store supports only one server; "+
				"split tenants across installations, or use a database", vCPUsMax, ratePerServer)}
	}
	if serving > serversMax {
		return &size.SettingError{Setting: "vcpus_per_replica", Why: fmt.Sprintf(
			"the plan needs %.0f servers of this size; choose larger servers", serving)}
	}
	p.Replicas, p.serving, p.busiest = int(serving)+*d.Spare, int(serving), d.Peak/serving
	p.VCPUsPerReplica, p.VCPUs = d.VCPUsPerReplica, float64(p.Replicas)*d.VCPUsPerReplica
	p.serverFigures(ratePerServer)
	p.knee()
	return nil
}

const serversMax = 100_000

// grow doubles the cores of the embedded store's single server until it handles the peak.
func (p *planner) grow() {
	for p.perServer() < p.demand.Peak && p.demand.VCPUsPerReplica < vCPUsMax {
		p.demand.VCPUsPerReplica = min(2*p.demand.VCPUsPerReplica, vCPUsMax)
		p.grown = true
	}
}

func (p *planner) serverFigures(ratePerServer float64) {
	d := p.demand
	rest, source := Measured, p.measured.About
	if p.measured.Rest == nil {
		rest, source = Rule, "not measured"
	}
	grown := ""
	if p.grown {
		grown = ", doubled until one server handles the peak"
	}
	perServerBasis := combineBases(p.rateBasis(ratePerServer), p.sizeBasis())
	p.add("Servers",
		figure("claim_cpu", 1e6*p.calls.cpu(&p.cost, p.busiest), unitMicro, p.rateBasis(p.busiest), p.measured.About,
			"server CPU per claim%s: %s", withCompletion(p.measured), p.calls.explain(&p.cost, p.busiest)),
		figure("rest_cpu", p.measured.idle(), unitCores, combineBases(rest, p.rateBasis(0)), source, "CPU used by an idle server"),
		figure("peak_cpu", p.cores(p.busiest), unitCores, p.rateBasis(p.busiest), "",
			"CPU used by one server at peak: rest_cpu + %.0f claims/s × claim_cpu", p.busiest),
		figure("utilisation", d.Utilisation, size.UnitCount, settingBasis(p.raw.Utilisation != 0), "as given, or 0.6",
			"target CPU utilisation at peak; servers down: %d", *d.Spare),
		figure("vcpus_per_server", d.VCPUsPerReplica, unitCores, settingBasis(p.raw.VCPUsPerReplica != 0 && !p.grown), "as given, or 4",
			"vCPUs per server%s", grown),
		figure("claims_per_server", ratePerServer, size.UnitPerSecond, perServerBasis, "", "%s", p.explainPerServer()),
		figure("servers", float64(p.Replicas), size.UnitCount, p.rateBasis(p.busiest), "", "⌈%.0f ÷ %.0f⌉ = %d, plus %d spare",
			d.Peak, ratePerServer, p.serving, *d.Spare),
		figure("vcpus", p.VCPUs, unitCores, combineBases(p.rateBasis(p.busiest), p.sizeBasis()), "", "%s × %.4g",
			format.Plural(p.Replicas, "server", "servers"), d.VCPUsPerReplica),
	)
	l, basis := p.normalLevel()
	p.add("Servers", figure("claims_in_flight", d.Peak*p.latency(&l).Seconds(), size.UnitCount, basis, "Little 1961",
		"%.0f claims/s × %v, the median intended latency at %.0f/s (used in place of the mean), plus any added trip time",
		d.Peak, p.latency(&l).Round(time.Microsecond), l.Rate))
}

func (p *planner) explainPerServer() string {
	d, micro := p.demand, 1e6*p.calls.cpu(&p.cost, p.perCPU())
	cpu := fmt.Sprintf("(%.4g vCPU × %.2f − %.3f idle) ÷ %.2f µs per claim at that rate", d.VCPUsPerReplica, d.Utilisation, p.measured.idle(), micro)
	if found := p.scaledKnee(); found > 0 && found < p.perCPU() {
		return fmt.Sprintf("%.0f/s (the knee measured with %.4g vCPU) × %.4g ÷ %.4g × %.2f; CPU alone would allow %s = %.0f/s",
			p.measured.Knee, p.measured.Cores, d.VCPUsPerReplica, p.measured.Cores, d.Utilisation, cpu, p.perCPU())
	}
	return cpu
}

func withCompletion(m *Measurement) string {
	if m.Completes {
		return " and its completion"
	}
	return ""
}
