package html

import (
	"fmt"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/loadtest/measured"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/retention/capacity"
	"github.com/warifu/warifu/retention/capacity/model"
)

func modelSection(r *report.Report) section {
	s := section{ID: "model", Title: "Capacity model", Lead: "'warifu plan capacity' uses this model and shows the full calculation."}
	m, err := measured.Of(r)
	if err != nil {
		s.Lead, s.Missing = "", "The model could not be fitted: "+err.Error()+"."
		return s
	}
	if c, ok := m.ServerCost(); ok {
		s.Notes = append(s.Notes, "Server CPU: "+costText(&c))
	} else {
		s.Notes = append(s.Notes, "The CPU model could not be fitted: the server reported no calls, or no CPU time above idle.")
	}
	if c, ok := m.DatabaseCost(); ok {
		s.Notes = append(s.Notes, "Database CPU: "+costText(&c))
	}
	if m.Cores > 0 && (r.Knee == nil || !r.Knee.Reached()) {
		p, err := capacity.Knee(m, m.Cores)
		if err == nil {
			s.Notes = append(s.Notes, fmt.Sprintf("Extrapolated: with full batches, the server's %s cores saturate at %s claims/s (%s to %s), which is %.1f times the highest measured rate. The model considers only CPU.",
				number(m.Cores), number(p.Rate), number(p.Low), number(p.High), p.Extrapolated))
		}
	}
	if g := m.Growth; g != nil {
		basis := "fitted across compactions"
		if g.Settled {
			basis = "measured after compaction"
		}
		s.Notes = append(s.Notes, fmt.Sprintf("Disk: %s plus %.0f bytes per record (%s, up to %s records).", format.Size(max(0, g.Line.Intercept)), g.Line.Slope, basis, number(g.KeysMost)))
	} else {
		s.Notes = append(s.Notes, "Disk: usage was not measured, or did not grow with the number of records.")
	}
	return s
}

func costText(c *model.CallCost) string {
	perCall := c.PerCall(c.CallsMost, false) * 1e6
	if !c.Split {
		return fmt.Sprintf("%.1f µs per call, including its claims. Separating the two takes several batch sizes.", perCall)
	}
	text := fmt.Sprintf("%.1f µs per claim + %.1f µs per call at the highest measured call rate", c.Claim*1e6, perCall)
	if c.HTTP > 1 {
		text += fmt.Sprintf(", or %.1f µs per call on a stream", c.PerCall(c.CallsMost, true)*1e6)
	}
	return text + fmt.Sprintf("; residuals of ± %.0f %%.", 100*c.Error)
}
