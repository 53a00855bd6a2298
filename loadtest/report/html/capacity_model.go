package html

import (
	"fmt"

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
	if c, err := model.FitCost(m.Points, m.Rest, ""); err == nil {
		s.Notes = append(s.Notes, costText(&c))
	} else {
		s.Notes = append(s.Notes, "The CPU model could not be fitted: "+err.Error())
	}
	if m.Cores > 0 {
		p, err := capacity.Knee(m, m.Cores)
		if err == nil {
			s.Notes = append(s.Notes, fmt.Sprintf("Extrapolated: the server's %s cores saturate at %s claims/s (%s to %s), which is %.1f times the highest measured rate. The model considers only CPU.",
				number(m.Cores), number(p.Rate), number(p.Low), number(p.High), p.Extrapolated))
			s.Notes = append(s.Notes, p.Notes...)
		}
	}
	if g := m.Growth; g != nil {
		basis := "fitted across compactions"
		if g.Settled {
			basis = "measured after compaction"
		}
		s.Notes = append(s.Notes, fmt.Sprintf("Disk: %s plus %.0f bytes per record (%s, up to %s records).", report.Bytes(max(0, g.Line.Intercept)), g.Line.Slope, basis, number(g.KeysMost)))
	} else {
		s.Notes = append(s.Notes, "Disk: usage was not measured, or did not grow with the number of records.")
	}
	return s
}

func costText(c *model.Cost) string {
	text := fmt.Sprintf("Server CPU: %.3f cores when idle + %.1f µs per claim", c.Idle, c.Claim*1e6)
	if c.Batch > 0 {
		text += fmt.Sprintf(" + %.1f µs for each of the %s", c.Batch*1e6, c.By)
	}
	if !c.Determined {
		return text + ". There are too few data points to estimate the error."
	}
	return text + fmt.Sprintf("; residuals of ± %.3f cores over %d windows.", c.Spread, len(c.Residuals))
}
