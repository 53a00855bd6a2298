// Package capacity says what to buy for a load: from what a load test measured, the
// retention formulas, and the ratios that CockroachDB's makers publish. It is
// arithmetic alone, all of it shown, and says of every figure whether it was
// measured, extrapolated, published, or somebody's choice.
package capacity

import (
	"fmt"
	"math"

	"github.com/warifu/warifu/retention/capacity/model"
	"github.com/warifu/warifu/retention/size"
)

// Basis is what a figure rests on.
type Basis string

// The bases, best first.
const (
	Measured     Basis = "measured"     // in the load test, at such a rate
	Given        Basis = "given"        // by whoever asks
	Published    Basis = "published"    // by the makers of what it is about
	Rule         Basis = "rule"         // a rule of thumb, or a default
	Extrapolated Basis = "extrapolated" // beyond what was measured, or on another store
)

// Figure is one line of a plan.
type Figure struct {
	// Name is stable: programs may look for it.
	Name  string    `json:"name"`
	Value float64   `json:"value"`
	Unit  size.Unit `json:"unit,omitempty"`
	Basis Basis     `json:"basis"`
	// Why is the arithmetic.
	Why string `json:"how"`
	// Source is where the rule or the measurement is written down.
	Source string `json:"source,omitempty"`
}

// Section is lines that belong together.
type Section struct {
	Name    string   `json:"name"`
	Figures []Figure `json:"figures"`
}

// Plan is what to buy.
type Plan struct {
	Demand   Demand       `json:"demand"`
	From     *Measurement `json:"from"`
	Sections []Section    `json:"sections"`
	// Warnings are what would make the plan wrong.
	Warnings []string `json:"warnings,omitempty"`

	Replicas        int     `json:"replicas"`
	VCPUsPerReplica float64 `json:"vcpus_per_replica"`
	VCPUs           float64 `json:"vcpus"`
	MemoryPerServer float64 `json:"memory_bytes_per_replica"`
	Disk            float64 `json:"disk_bytes"`
	// IOPS are trips to the store, at most one sync of its disk each; of a cluster
	// what its makers advise.
	IOPS           float64 `json:"iops"`
	Connections    int     `json:"connections"`
	SweepPerSecond float64 `json:"sweep_per_second"`
	FilterBytes    float64 `json:"filter_bytes_per_replica"`
	// Knee is the predicted rate at which one server of that size is full.
	Knee *model.Prediction `json:"knee,omitempty"`
	// Cluster is the database's nodes; nil for the embedded store.
	Cluster *model.Cluster `json:"cluster,omitempty"`
}

// planner is a plan under way.
type planner struct {
	Plan
	d   *Demand
	raw Demand // as it was given
	m   *Measurement
	// average is claims a second on average, fresh of them new events.
	average, newEvents float64
	result             float64
	cost               model.Cost
	batch              float64 // claims to a batch, as planned
	serving            int     // servers that carry the peak, when the spare ones are gone
	busiest            float64 // claims a second of each of them
	grown              bool    // beyond the size that was given
}

// Of makes a plan. Its error names every setting that is missing or wrong, as
// *size.SettingError.
func Of(given Demand, m *Measurement) (*Plan, error) {
	d := given.withDefaults(m)
	if err := d.check(m); err != nil {
		return nil, err
	}
	p := &planner{Plan: Plan{Demand: d, From: m}, raw: given, m: m}
	p.d = &p.Demand
	for _, part := range []func() error{p.traffic, p.servers, p.storage, p.memory, p.database} {
		if err := part(); err != nil {
			return nil, err
		}
	}
	p.warn()
	return &p.Plan, p.checkFinite()
}

// checkFinite refuses what no plan can say: measurements that are none lead there.
func (p *planner) checkFinite() error {
	for _, s := range p.Sections {
		for _, f := range s.Figures {
			if !(f.Value >= 0 && f.Value <= math.MaxFloat64) {
				return &size.SettingError{Setting: "from", Why: fmt.Sprintf("the measurement gives %s the invalid value %v", f.Name, f.Value)}
			}
		}
	}
	return nil
}

func (p *planner) add(section string, figures ...Figure) {
	for i := range p.Sections {
		if p.Sections[i].Name == section {
			p.Sections[i].Figures = append(p.Sections[i].Figures, figures...)
			return
		}
	}
	p.Sections = append(p.Sections, Section{Name: section, Figures: figures})
}

func figure(name string, value float64, unit size.Unit, basis Basis, source, why string, args ...any) Figure {
	return Figure{Name: name, Value: value, Unit: unit, Basis: basis, Why: fmt.Sprintf(why, args...), Source: source}
}

// Units that size does not have.
const (
	unitCores size.Unit = "vCPU"
	unitMicro size.Unit = "µs"
)

// rateBasis is measured up to the highest rate that was, on the store that is planned,
// and extrapolated beyond.
func (p *planner) rateBasis(rate float64) Basis {
	if rate > p.m.RateMost*tolerance || p.m.Store != p.d.Store {
		return Extrapolated
	}
	return Measured
}

// sizeBasis is measured for servers that are no larger than the one that was.
func (p *planner) sizeBasis() Basis {
	if p.d.VCPUsPerReplica > p.m.Cores {
		return Extrapolated
	}
	return Measured
}

// normalLevel is what a claim costs with all servers there, of which each does less
// than when some are gone, and shares less.
func (p *planner) normalLevel() (Level, Basis) {
	each := p.d.Peak / float64(p.Replicas)
	l := p.m.level(each)
	if l.Rate > each*tolerance {
		return l, Extrapolated
	}
	return l, p.rateBasis(each)
}

// worse is the weaker of two bases of which one may be an extrapolation.
func worse(a, b Basis) Basis {
	if b == Extrapolated {
		return b
	}
	return a
}

// settingBasis is of a setting that has a default.
func settingBasis(supplied bool) Basis {
	if supplied {
		return Given
	}
	return Rule
}

func (p *planner) traffic() error {
	d := p.d
	share, basis := p.m.Duplicates, Measured
	if d.Duplicates != nil {
		share, basis = *d.Duplicates, Given
	}
	p.result = p.m.ResultBytes
	resultBasis := Measured
	if d.ResultBytes != nil {
		p.result, resultBasis = *d.ResultBytes, Given
	}
	p.average = d.Peak / d.PeakFactor
	p.newEvents = p.average * (1 - share)
	p.add("Traffic",
		figure("peak_per_second", d.Peak, size.UnitPerSecond, Given, "as given", "claims per second at peak, including duplicates"),
		figure("average_per_second", p.average, size.UnitPerSecond, settingBasis(p.raw.PeakFactor != 0), "as given, or 3", "%.0f ÷ %.4g, the peak factor", d.Peak, d.PeakFactor),
		figure("duplicates", share, size.UnitCount, basis, "as given, or as measured in the load test",
			"fraction of claims that are redeliveries"),
		figure("events_per_second", p.newEvents, size.UnitPerSecond, worse(settingBasis(p.raw.PeakFactor != 0), basis), "",
			"%.0f × (1 − %.3g); only new events are stored", p.average, share),
		figure("result_bytes", p.result, size.UnitBytes, resultBasis, "as given, or from the scenario", "average size of a stored result"),
	)
	return nil
}
