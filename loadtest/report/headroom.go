package report

import (
	"fmt"
	"time"
)

// Verdict is whether the load was the scenario's, or what the generator could make.
type Verdict string

// The verdicts, best first.
const (
	// HeadroomOK: figures are the server's.
	HeadroomOK Verdict = "ok"
	// HeadroomSuspect: some part of them may be the generator's.
	HeadroomSuspect Verdict = "suspect"
	// HeadroomBound: a good part of them is. Give the generator a machine of its own,
	// more cores, or processes beside it.
	HeadroomBound Verdict = "generator-bound"
)

// Headroom is a verdict, and what speaks against the generator.
type Headroom struct {
	Verdict Verdict  `json:"verdict"`
	Reasons []string `json:"reasons,omitempty"`
}

// When a generator is in its own way. Cores are of all that it may use
// (GOMAXPROCS of each process); above four fifths of them the collector and the
// scheduler make arrivals wait. Lateness is how long after it was due an arrival was
// taken up though there was room. Arrivals come in ticks of a millisecond, and batches
// gather for their linger on purpose: neither counts.
const (
	coresSuspect = 0.6
	coresBound   = 0.8
	// idleSuspect and idleBound are of the arrivals that could be made with nobody asked.
	idleSuspect = 0.5
	idleBound   = 0.8
	// machineSuspect is of a machine that generator and server share.
	machineSuspect = 0.85
	lateTicks      = 2 * time.Millisecond
	lateSuspect    = 10 * time.Millisecond
	// lateShare and lateMost are of the 99th percentile of intended latency, which has
	// lateness in it.
	lateShare = 0.1
	lateMost  = 0.5
)

// Headroom is the worst of the stages that count. Reasons name their stages.
func (r *Report) Headroom() Headroom {
	all := Headroom{Verdict: HeadroomOK}
	for i := range r.Stages {
		if r.Stages[i].WarmUp {
			continue
		}
		of := r.StageHeadroom(&r.Stages[i])
		all.Verdict = worse(all.Verdict, of.Verdict)
		for _, why := range of.Reasons {
			all.Reasons = append(all.Reasons, r.Stages[i].Title()+": "+why)
		}
	}
	return all
}

// StageHeadroom judges one stage by what the generator used of its cores, how near
// it was to what it can make at all, and how late arrivals were taken up.
func (r *Report) StageHeadroom(s *Stage) Headroom {
	h := Headroom{Verdict: HeadroomOK}
	if s.Seconds <= 0 || s.Counts().Arrivals == 0 { // as of one that was interrupted at once
		return h
	}
	g := &r.Generator
	mayUse := float64(max(1, g.GOMAXPROCS) * max(1, g.Processes))
	used := s.Costs.GeneratorCPU / s.Seconds
	h.say(grade(used/mayUse, coresSuspect, coresBound), "the generator used %.2f of %.0f cores", used, mayUse)
	if g.IdleRate > 0 {
		part := s.Offered() / (g.IdleRate * mayUse)
		h.say(grade(part, idleSuspect, idleBound), "the offered rate was %s of the generator's maximum", Share(part))
	}
	both := used + (s.Costs.ServerCPU+s.Costs.DatabaseCPU)/s.Seconds
	if g.Loopback && g.Cores > 0 && both/float64(g.Cores) > machineSuspect {
		h.say(HeadroomSuspect, "the generator and the server share a machine and used %.2f of its %d cores", both, g.Cores)
	}
	for i := range s.Streams {
		h.late(&s.Streams[i], r.linger(s.Streams[i].Name))
	}
	return h
}

// late judges how late a stream's arrivals were taken up, beyond what is meant.
func (h *Headroom) late(s *Stream, meant time.Duration) {
	late, whole := s.Late.Quantile(0.99)-meant, s.Intended.Quantile(0.99)
	if late <= lateTicks || whole <= 0 {
		return
	}
	part := float64(late) / float64(whole)
	switch {
	case late > lateSuspect && part > lateMost:
		h.say(HeadroomBound, "arrivals of stream %s started %s late (p99), which is most of the intended p99 of %s", s.Name, Took(late), Took(whole))
	case late > lateSuspect || part > lateShare:
		h.say(HeadroomSuspect, "arrivals of stream %s started %s late (p99); the intended p99 is %s", s.Name, Took(late), Took(whole))
	}
}

// linger is how long a stream gathers on purpose.
func (r *Report) linger(stream string) time.Duration {
	for i := range r.Scenario.Streams {
		if s := &r.Scenario.Streams[i]; s.Name == stream {
			return s.Linger
		}
	}
	return 0
}

func (h *Headroom) say(v Verdict, format string, args ...any) {
	if v == HeadroomOK {
		return
	}
	h.Verdict = worse(h.Verdict, v)
	h.Reasons = append(h.Reasons, fmt.Sprintf(format, args...))
}

func grade(v, suspect, bound float64) Verdict {
	switch {
	case v > bound:
		return HeadroomBound
	case v > suspect:
		return HeadroomSuspect
	}
	return HeadroomOK
}

func worse(a, b Verdict) Verdict {
	if a == HeadroomBound || b == HeadroomBound {
		return HeadroomBound
	}
	if a == HeadroomSuspect || b == HeadroomSuspect {
		return HeadroomSuspect
	}
	return HeadroomOK
}
