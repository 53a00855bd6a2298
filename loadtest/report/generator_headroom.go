package report

import (
	"fmt"
	"time"
)

// Verdict rates how much the load generator's own limits affected the results.
type Verdict string

// The verdicts, best first.
const (
	// HeadroomOK means that the results reflect the server.
	HeadroomOK Verdict = "ok"
	// HeadroomSuspect means that the generator may have affected the results.
	HeadroomSuspect Verdict = "suspect"
	// HeadroomBound means that the generator was a bottleneck. Give it a dedicated machine, more
	// cores or more processes.
	HeadroomBound Verdict = "generator-bound"
)

// Headroom describes whether the generator had spare capacity, and if not, why.
type Headroom struct {
	Verdict Verdict  `json:"verdict"`
	Reasons []string `json:"reasons,omitempty"`
}

// Thresholds for the verdicts. coresSuspect and coresBound are fractions of the cores that the
// generator may use (GOMAXPROCS × processes). Above 80%, the garbage collector and the scheduler
// make it send claims late.
const (
	coresSuspect = 0.6
	coresBound   = 0.8
	// idleSuspect and idleBound are fractions of the generator's maximum rate. That rate is called
	// idle because it is measured without sending anything (see Generator.IdleRate).
	idleSuspect = 0.5
	idleBound   = 0.8
	// machineSuspect is the CPU utilization above which results are suspect, if the generator and
	// the server share a machine.
	machineSuspect = 0.85
	delayIgnored   = 2 * time.Millisecond
	delaySuspect   = 10 * time.Millisecond
	// These thresholds apply to the generator's p99 start delay, as a fraction of the p99 latency
	// from the scheduled start.
	delayFractionSuspect = 0.1
	delayFractionBound   = 0.5
)

// Headroom returns the worst verdict of all stages except warm-up. Each reason starts with its
// stage's title.
func (r *Report) Headroom() Headroom {
	all := Headroom{Verdict: HeadroomOK}
	for i := range r.Stages {
		if r.Stages[i].WarmUp {
			continue
		}
		stage := r.StageHeadroom(&r.Stages[i])
		all.Verdict = worse(all.Verdict, stage.Verdict)
		for _, why := range stage.Reasons {
			all.Reasons = append(all.Reasons, r.Stages[i].Title()+": "+why)
		}
	}
	return all
}

// StageHeadroom rates one stage by the generator's CPU use, the offered rate relative to the
// generator's maximum, and the start delays.
func (r *Report) StageHeadroom(s *Stage) Headroom {
	h := Headroom{Verdict: HeadroomOK}
	if s.Seconds <= 0 || s.Counts().Arrivals == 0 { // the stage was interrupted at its start, for example
		return h
	}
	g := &r.Generator
	cores := float64(max(1, g.GOMAXPROCS) * max(1, g.Processes))
	used := s.Costs.GeneratorCPU / s.Seconds
	h.addReason(grade(used/cores, coresSuspect, coresBound), "the generator used %.2f of %.0f cores", used, cores)
	if g.IdleRate > 0 {
		part := s.Offered() / (g.IdleRate * cores)
		h.addReason(grade(part, idleSuspect, idleBound), "the offered rate was %s of the generator's maximum", Share(part))
	}
	both := used + (s.Costs.ServerCPU+s.Costs.DatabaseCPU)/s.Seconds
	if g.Loopback && g.Cores > 0 && both/float64(g.Cores) > machineSuspect {
		h.addReason(HeadroomSuspect, "the generator and the server share a machine and used %.2f of its %d cores", both, g.Cores)
	}
	for i := range s.Streams {
		h.checkStartDelay(&s.Streams[i], r.linger(s.Streams[i].Name))
	}
	return h
}

// checkStartDelay rates how long after their scheduled time the generator started a stream's
// claims. Waiting to fill a batch (linger) and the generator's 1 ms timer resolution are
// intentional, so they do not count.
func (h *Headroom) checkStartDelay(s *Stream, linger time.Duration) {
	late, latencyP99 := s.Late.Quantile(0.99)-linger, s.Intended.Quantile(0.99)
	if late <= delayIgnored || latencyP99 <= 0 {
		return
	}
	part := float64(late) / float64(latencyP99)
	switch {
	case late > delaySuspect && part > delayFractionBound:
		h.addReason(HeadroomBound, "arrivals of stream %s started %s late (p99), which is most of the intended p99 of %s", s.Name, Took(late), Took(latencyP99))
	case late > delaySuspect || part > delayFractionSuspect:
		h.addReason(HeadroomSuspect, "arrivals of stream %s started %s late (p99); the intended p99 is %s", s.Name, Took(late), Took(latencyP99))
	}
}

// linger returns how long a stream waits to fill a batch.
func (r *Report) linger(stream string) time.Duration {
	for i := range r.Scenario.Streams {
		if s := &r.Scenario.Streams[i]; s.Name == stream {
			return s.Linger
		}
	}
	return 0
}

func (h *Headroom) addReason(v Verdict, format string, args ...any) {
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
