package html

import (
	"cmp"
	"fmt"
	"math"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/loadtest/report"
)

func resourcesSection(r *report.Report) section {
	s := section{ID: "resources", Title: "Server resources"}
	if len(r.Usage) < 2 {
		s.Missing = "Not measured: the server's metrics were not read. Run the load test with --metrics."
		return s
	}
	s.Lead = "From " + cmp.Or(r.Server.Metrics, "unknown") + "."
	if r.Server.Lab {
		s.Lead = "From the servers that the load test started."
	}
	use, stride := downsample(r.Usage)
	if stride > 1 {
		s.Lead += fmt.Sprintf(" The charts show one in %d samples.", stride)
	}
	x := make([]float64, len(use))
	for i := range use {
		x[i] = use[i].At.Seconds()
	}
	newSeries := func(name string, colour int, value func(*report.Usage) float64) series {
		l := series{name: name, colour: colour, x: x, y: make([]float64, len(use))}
		for i := range use {
			l.y[i] = value(&use[i])
		}
		return l
	}
	s.Charts = []*chart{
		timePlot(r, "cores", "Cores in use", "CPU use of the server process between samples. A gap means that the server restarted.", "cores", number,
			series{name: "server", colour: 1, x: x, y: coresInUse(use)}).draw(),
		bytesChart(r, "memory", "Memory", "Resident memory, including the Bloom filter.",
			newSeries("memory", 1, func(u *report.Usage) float64 { return u.Memory }), newSeries("Bloom filter", 4, func(u *report.Usage) float64 { return u.FilterBytes })),
		bytesChart(r, "disk", "Disk", "Disk space used by the store. It drops after each compaction.",
			newSeries("disk", 3, func(u *report.Usage) float64 { return u.Disk })),
		timePlot(r, "records", "Records", "Number of stored records.", "records", number,
			newSeries("records", 5, func(u *report.Usage) float64 { return u.Records })).draw(),
	}
	return s
}

func bytesChart(r *report.Report, id, title, about string, all ...series) *chart {
	p := timePlot(r, id, title, about, "", format.Size, all...)
	p.bytesY = true
	return p.draw()
}

// downsample keeps every nth sample, so that at most pointsMax remain. It also returns n.
func downsample(all []report.Usage) (kept []report.Usage, stride int) {
	stride = (len(all) + pointsMax - 1) / pointsMax
	for i := 0; i < len(all); i += stride {
		kept = append(kept, all[i])
	}
	return kept, stride
}

// coresInUse returns the cores in use between consecutive samples. The value is NaN for the first sample
// and after a restart.
func coresInUse(all []report.Usage) []float64 {
	y := make([]float64, len(all))
	for i := range all {
		y[i] = math.NaN()
		if i > 0 && all[i].CPU >= all[i-1].CPU {
			y[i] = (all[i].CPU - all[i-1].CPU) / (all[i].At - all[i-1].At).Seconds()
		}
	}
	return y
}
