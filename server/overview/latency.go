package overview

import (
	dto "github.com/prometheus/client_model/go"
)

// latencyMethods lists the RPCs that the latency percentiles cover.
var latencyMethods = map[string]bool{"Claim": true, "BatchClaim": true}

const durationFamily = "warifu_rpc_duration_seconds"

// histogram is a snapshot of a Prometheus latency histogram.
type histogram struct {
	bounds     []float64
	cumulative []uint64 // number of calls at or below each bound
	count      uint64
}

// sampleLatency sums the current histograms of latencyMethods.
func (sm *sampler) sampleLatency() (h histogram) {
	if sm.Latency == nil {
		return durations(sm.gather())
	}
	for method := range latencyMethods {
		var m dto.Metric
		if err := sm.Latency(method).Write(&m); err != nil {
			sm.Logger.Debug("cannot read a latency histogram for the overview", "cause", err)
			continue
		}
		h.add(m.GetHistogram())
	}
	return h
}

// durations sums the histograms of latencyMethods.
func durations(families []*dto.MetricFamily) (h histogram) {
	for _, f := range families {
		if f.GetName() != durationFamily {
			continue
		}
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if l.GetName() == "method" && latencyMethods[l.GetValue()] {
					h.add(m.GetHistogram())
				}
			}
		}
	}
	return h
}

func (h *histogram) add(o *dto.Histogram) {
	if h.bounds == nil {
		h.bounds, h.cumulative = make([]float64, len(o.GetBucket())), make([]uint64, len(o.GetBucket()))
	}
	for i, b := range o.GetBucket() {
		h.bounds[i] = b.GetUpperBound()
		h.cumulative[i] += b.GetCumulativeCount()
	}
	h.count += o.GetSampleCount()
}

// quantile estimates quantile q of the calls between an earlier snapshot and h, or returns 0 if
// there were none. It interpolates linearly within a bucket, and is capped at the last bound.
func (h *histogram) quantile(before *histogram, q float64) float64 {
	at := func(x *histogram, i int) uint64 {
		if i < len(x.cumulative) {
			return x.cumulative[i]
		}
		return 0
	}
	total := h.count - before.count
	if h.count <= before.count {
		return 0
	}
	rank, low, under := q*float64(total), 0.0, 0.0
	for i, bound := range h.bounds {
		upTo := float64(at(h, i) - at(before, i))
		if upTo >= rank {
			return low + (bound-low)*(rank-under)/(upTo-under)
		}
		low, under = bound, upTo
	}
	return low
}

// latencyRing is a circular buffer of histogram snapshots, taken at regular intervals. Each pair of
// consecutive snapshots gives one point of the console's latency chart.
type latencyRing struct {
	ends [Steps + 1]histogram
	at   int
}

func (r *latencyRing) push(h histogram) {
	r.at = (r.at + 1) % len(r.ends)
	r.ends[r.at] = h
}

func (r *latencyRing) quantiles() (p50, p99 [Steps]float64) {
	for i := range p50 {
		p50[i], p99[i] = r.quantile(i, 0.5), r.quantile(i, 0.99)
	}
	return p50, p99
}

// quantile estimates quantile q of the calls in one step. Step 0 is the oldest.
func (r *latencyRing) quantile(step int, q float64) float64 {
	before, after := &r.ends[(r.at+1+step)%len(r.ends)], &r.ends[(r.at+2+step)%len(r.ends)]
	return after.quantile(before, q)
}
