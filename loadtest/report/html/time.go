package html

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/warifu/warifu/loadtest/report"
)

// pointsMost limits the points of a chart and the rows of its table. A run of several days has
// hundreds of thousands of intervals.
const pointsMost = 240

// spell aggregates consecutive intervals into one chart point.
type spell struct {
	at, seconds               float64 // end time and length
	arrivals, answered        float64 // per second
	offered                   float64
	failed, unstarted         float64 // per second
	waiting                   float64
	decisions                 map[string]float64 // per second
	p50, p99, service50, ser9 time.Duration      // maximum over the intervals
}

// spells groups the intervals into at most pointsMax buckets of up to stride intervals each.
func spells(all []report.Interval) (out []spell, each int) {
	each = (len(all) + pointsMost - 1) / pointsMost
	began := time.Duration(0)
	for i := 0; i < len(all); i += each {
		some := all[i:min(i+each, len(all))]
		out = append(out, spellOf(some, began))
		began = some[len(some)-1].At
	}
	return out, each
}

func spellOf(some []report.Interval, began time.Duration) spell {
	last := &some[len(some)-1]
	s := spell{at: last.At.Seconds(), seconds: (last.At - began).Seconds(), offered: last.Offered, decisions: map[string]float64{}}
	for i := range some {
		x := &some[i]
		s.arrivals += float64(x.Arrivals) / s.seconds
		s.answered += float64(x.Answered) / s.seconds
		s.failed += float64(x.Failed) / s.seconds
		s.unstarted += float64(x.Unstarted) / s.seconds
		s.waiting = max(s.waiting, float64(x.Waiting))
		for word, n := range x.Decisions {
			s.decisions[word] += float64(n) / s.seconds
		}
		s.p50, s.p99 = max(s.p50, x.IntendedP50), max(s.p99, x.IntendedP99)
		s.service50, s.ser9 = max(s.service50, x.ServiceP50), max(s.ser9, x.ServiceP99)
	}
	return s
}

// ofSpells returns a series with one value from each bucket.
func ofSpells(all []spell, name string, colour int, of func(*spell) float64) series {
	s := series{name: name, colour: colour, x: make([]float64, len(all)), y: make([]float64, len(all))}
	for i := range all {
		s.x[i], s.y[i] = all[i].at, of(&all[i])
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

// timed returns a plot whose x axis is the run's elapsed time.
func timed(r *report.Report, id, title, about, unit string, format func(float64) string, all ...series) *plot {
	p := &plot{id: id, title: title, about: about, xLabel: "elapsed time", yLabel: unit, timed: true, format: format, series: all, bands: bands(r)}
	if len(r.Faults) > 0 {
		p.about += " Faults are shaded red."
	}
	p.table = tableOf(title, "time", clockText, p)
	return p
}

// tableOf returns a plot's data as a table. All series must have the same x values.
func tableOf(caption, first string, of func(float64) string, p *plot) *table {
	t := &table{Caption: caption, Head: []string{first}, Words: 1}
	for i := range p.series {
		t.Head = append(t.Head, p.series[i].name)
	}
	for i := range p.series[0].x {
		cells := []string{of(p.series[0].x[i])}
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

func inSeconds(v float64) string { return report.Took(time.Duration(v * float64(time.Second))) }

func overTime(r *report.Report) section {
	s := section{ID: "time", Title: "Over time", Lead: "Alternating bands mark the stages. Warm-up stages have a different colour."}
	all, each := spells(r.Intervals)
	if len(all) == 0 {
		s.Missing = "The run was shorter than one second, so there is no time series."
		return s
	}
	if each > 1 {
		s.Lead += fmt.Sprintf(" Each point is %d seconds and shows the average rate, the highest latency and the largest backlog.", each)
	}
	service := ofSpells(all, "service p99", 6, func(s *spell) float64 { return s.ser9.Seconds() })
	service.dashed = true
	half := ofSpells(all, "service p50", 4, func(s *spell) float64 { return s.service50.Seconds() })
	half.dashed = true
	latency := timed(r, "latency", "Latency", "Intended latency starts when a claim was scheduled, and service latency when it was sent. The axis is logarithmic.", "latency", inSeconds,
		ofSpells(all, "intended p99", 2, func(s *spell) float64 { return s.p99.Seconds() }),
		ofSpells(all, "intended p50", 1, func(s *spell) float64 { return s.p50.Seconds() }), service, half)
	latency.logY = true
	offered := ofSpells(all, "offered", 6, func(s *spell) float64 { return s.offered })
	offered.dashed = true
	rates := timed(r, "rates", "Offered and achieved", "Arrivals are claims that were scheduled. Responses are claims that the server decided.", "per second", number,
		offered, ofSpells(all, "arrivals", 1, func(s *spell) float64 { return s.arrivals }),
		ofSpells(all, "responses", 3, func(s *spell) float64 { return s.answered }))
	waiting := timed(r, "waiting", "Generator backlog", "Arrivals that were due but had to wait for the stream's in-flight limit.", "arrivals", number,
		ofSpells(all, "waiting", 5, func(s *spell) float64 { return s.waiting }))
	s.Charts = []*chart{latency.draw(), rates.draw(), waiting.draw()}
	return s
}
