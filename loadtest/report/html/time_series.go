package html

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/warifu/warifu/loadtest/report"
)

// pointsMax limits the points of a chart and the rows of its table. A load test of several days has
// hundreds of thousands of reporting intervals.
const pointsMax = 240

// bucket aggregates consecutive intervals into one chart point.
type bucket struct {
	at, seconds                    float64 // end time and length
	arrivals, answered             float64 // per second
	offered                        float64
	failed, unstarted              float64 // per second
	waiting                        float64
	decisions                      map[string]float64 // per second
	p50, p99, service50, service99 time.Duration      // maximum over the intervals
}

// bucketIntervals groups the intervals into at most pointsMax buckets of up to stride intervals each.
func bucketIntervals(all []report.Interval) (out []bucket, stride int) {
	stride = (len(all) + pointsMax - 1) / pointsMax
	began := time.Duration(0)
	for i := 0; i < len(all); i += stride {
		group := all[i:min(i+stride, len(all))]
		out = append(out, newBucket(group, began))
		began = group[len(group)-1].At
	}
	return out, stride
}

func newBucket(group []report.Interval, began time.Duration) bucket {
	last := &group[len(group)-1]
	b := bucket{at: last.At.Seconds(), seconds: (last.At - began).Seconds(), offered: last.Offered, decisions: map[string]float64{}}
	for i := range group {
		x := &group[i]
		b.arrivals += float64(x.Arrivals) / b.seconds
		b.answered += float64(x.Answered) / b.seconds
		b.failed += float64(x.Failed) / b.seconds
		b.unstarted += float64(x.Unstarted) / b.seconds
		b.waiting = max(b.waiting, float64(x.Waiting))
		for decision, n := range x.Decisions {
			b.decisions[decision] += float64(n) / b.seconds
		}
		b.p50, b.p99 = max(b.p50, x.IntendedP50), max(b.p99, x.IntendedP99)
		b.service50, b.service99 = max(b.service50, x.ServiceP50), max(b.service99, x.ServiceP99)
	}
	return b
}

func bucketSeries(all []bucket, name string, colour int, value func(*bucket) float64) series {
	s := series{name: name, colour: colour, x: make([]float64, len(all)), y: make([]float64, len(all))}
	for i := range all {
		s.x[i], s.y[i] = all[i].at, value(&all[i])
	}
	return s
}

// bands returns the time ranges of the run's stages and faults.
func bands(r *report.Report) []span {
	var all []span
	for i := range r.Stages {
		s := &r.Stages[i]
		kind := []string{"stage", "other"}[i%2]
		if s.WarmUp {
			kind = "warm"
		}
		from, step := s.From.Seconds(), ""
		if s.Step > 0 {
			step = strconv.Itoa(s.Step)
		}
		all = append(all, span{from: from, to: from + s.Seconds, label: s.Title(), short: step, kind: kind})
	}
	for i := range r.Faults {
		f := &r.Faults[i]
		all = append(all, span{from: f.Began.Seconds(), to: f.Ended.Seconds(), kind: "fault"})
	}
	return all
}

// timePlot returns a plot whose x axis is the run's elapsed time.
func timePlot(r *report.Report, id, title, about, unit string, format func(float64) string, all ...series) *plot {
	p := &plot{id: id, title: title, about: about, xLabel: "elapsed time", yLabel: unit, timeX: true, format: format, series: all, bands: bands(r)}
	if len(r.Faults) > 0 {
		p.about += " Faults are shaded red."
	}
	p.table = dataTable(title, "time", formatElapsed, p)
	return p
}

// dataTable returns a plot's data as a table. All series must have the same x values.
func dataTable(caption, first string, formatX func(float64) string, p *plot) *table {
	t := &table{Caption: caption, Head: []string{first}, Words: 1}
	for i := range p.series {
		t.Head = append(t.Head, p.series[i].name)
	}
	for i := range p.series[0].x {
		cells := []string{formatX(p.series[0].x[i])}
		for j := range p.series {
			s := &p.series[j]
			v := s.y[i]
			if s.base != nil { // show the layer's own value, not the stacked total
				v -= s.base[i]
			}
			text := p.format(v)
			if math.IsNaN(v) || p.logY && v <= 0 {
				text = "–"
			}
			cells = append(cells, text)
		}
		t.add("", cells...)
	}
	return t
}

func formatSeconds(v float64) string { return report.Took(time.Duration(v * float64(time.Second))) }

func timeSection(r *report.Report) section {
	s := section{ID: "time", Title: "Over time", Lead: "Alternating bands mark the stages. Warm-up stages have a different colour."}
	all, stride := bucketIntervals(r.Intervals)
	if len(all) == 0 {
		s.Missing = "The run was shorter than one second, so there is no time series."
		return s
	}
	if stride > 1 {
		s.Lead += fmt.Sprintf(" Each point is %d seconds and shows the average rate, the highest latency and the largest backlog.", stride)
	}
	service := bucketSeries(all, "service p99", 6, func(s *bucket) float64 { return s.service99.Seconds() })
	service.dashed = true
	service50 := bucketSeries(all, "service p50", 4, func(s *bucket) float64 { return s.service50.Seconds() })
	service50.dashed = true
	latency := timePlot(r, "latency", "Latency", "Intended latency starts when a claim was scheduled, and service latency when it was sent. The axis is logarithmic.", "latency", formatSeconds,
		bucketSeries(all, "intended p99", 2, func(s *bucket) float64 { return s.p99.Seconds() }),
		bucketSeries(all, "intended p50", 1, func(s *bucket) float64 { return s.p50.Seconds() }), service, service50)
	latency.logY = true
	offered := bucketSeries(all, "offered", 6, func(s *bucket) float64 { return s.offered })
	offered.dashed = true
	rates := timePlot(r, "rates", "Offered and achieved", "Arrivals are claims that were scheduled. Responses are claims that the server decided.", "per second", number,
		offered, bucketSeries(all, "arrivals", 1, func(s *bucket) float64 { return s.arrivals }),
		bucketSeries(all, "responses", 3, func(s *bucket) float64 { return s.answered }))
	waiting := timePlot(r, "waiting", "Generator backlog", "Arrivals that were due but had to wait for the stream's in-flight limit.", "arrivals", number,
		bucketSeries(all, "waiting", 5, func(s *bucket) float64 { return s.waiting }))
	s.Charts = []*chart{latency.draw(), rates.draw(), waiting.draw()}
	return s
}
