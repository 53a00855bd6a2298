package loadcmd

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/format"
	loadreport "github.com/warifu/warifu/loadtest/report"
	loadrun "github.com/warifu/warifu/loadtest/run"
	"github.com/warifu/warifu/loadtest/scenario"
)

// progressDisplay shows a load test's progress once a second. It redraws in place on a terminal,
// and otherwise prints one line per update. It is not safe for concurrent use.
type progressDisplay struct {
	to       io.Writer
	scenario *scenario.Scenario
	inPlace  bool
	colour   bool

	linesDrawn int
	lastUsage  *loadreport.Usage
	lastAt     time.Duration // time of the previous update
}

// newProgressDisplay writes to stderr, to keep stdout for the summary.
func newProgressDisplay(sys *system.System, s *scenario.Scenario) *progressDisplay {
	return &progressDisplay{
		to: sys.Stderr, scenario: s, colour: sys.Colour(sys.Stderr),
		inPlace: system.IsTerminal(sys.Stderr) && sys.Env("TERM") != "dumb",
	}
}

func (d *progressDisplay) observe(p loadrun.Progress) {
	cores := d.cores(p.Usage)
	seconds := (p.Interval.At - d.lastAt).Seconds()
	d.lastAt = p.Interval.At
	if seconds <= 0 {
		return
	}
	var text string
	if d.inPlace {
		text = d.redraw(d.lines(&p, seconds, cores))
	} else {
		text = oneLine(&p, seconds, cores) + "\n"
	}
	_, _ = io.WriteString(d.to, text)
}

// ANSI escape sequences. Wrapping is turned off, because a redraw assumes one row per line.
const (
	lineUp    = "\x1b[%dA"
	lineClear = "\x1b[2K"
	wrapOff   = "\x1b[?7l"
	wrapOn    = "\x1b[?7h"
	red       = "\x1b[1;31m"
	plainText = "\x1b[0m"
)

// redraw returns text that overwrites the previous update with lines.
func (d *progressDisplay) redraw(lines []string) string {
	var b strings.Builder
	b.WriteString(wrapOff)
	if d.linesDrawn > 0 {
		fmt.Fprintf(&b, lineUp, d.linesDrawn)
	}
	for _, line := range lines {
		b.WriteString(lineClear + line + "\r\n")
	}
	b.WriteString(wrapOn)
	d.linesDrawn = len(lines)
	return b.String()
}

func (d *progressDisplay) lines(p *loadrun.Progress, seconds float64, cores string) []string {
	i := &p.Interval
	rate := func(n int64) string { return loadreport.Number(float64(n) / seconds) }
	server := "server: no metrics"
	if p.Usage != nil {
		server = fmt.Sprintf("server %s cores, %s, %s records", cores, format.Size(p.Usage.Memory), loadreport.Number(p.Usage.Records))
	}
	decided := cmp.Or(loadreport.Counts(i.Decisions), "no decisions")
	return []string{
		fmt.Sprintf("%-16s %s %v left", stageTitle(p), bar(d.stageFraction(p)), p.Left.Round(time.Second)),
		fmt.Sprintf("offered %s/s  arrived %s/s  answered %s/s  waiting %s", loadreport.Number(i.Offered), rate(i.Arrivals), rate(i.Answered), loadreport.Number(float64(i.Waiting))),
		fmt.Sprintf("intended p50 %s  p99 %s    service p50 %s  p99 %s", loadreport.Took(i.IntendedP50), loadreport.Took(i.IntendedP99), loadreport.Took(i.ServiceP50), loadreport.Took(i.ServiceP99)),
		output.Plain(decided),
		d.errorCount(i.Failed, "failed") + "  " + d.errorCount(i.Unstarted, "unstarted") + "  " + d.errorCount(p.Violations, "violations"),
		server,
	}
}

func (d *progressDisplay) errorCount(n int64, what string) string {
	text := fmt.Sprintf("%s %s", loadreport.Number(float64(n)), what)
	if n > 0 && d.colour {
		return red + text + plainText
	}
	return text
}

func oneLine(p *loadrun.Progress, seconds float64, cores string) string {
	i := &p.Interval
	server := ""
	if p.Usage != nil {
		server = fmt.Sprintf(" server_cores=%s server_memory=%.0f", cores, p.Usage.Memory)
	}
	return fmt.Sprintf("%.0fs %s left=%v offered=%.0f/s answered=%.0f/s waiting=%d intended_p50=%v intended_p99=%v service_p99=%v failed=%d unstarted=%d violations=%d%s",
		i.At.Seconds(), stageTitle(p), p.Left.Round(time.Second), i.Offered, float64(i.Answered)/seconds, i.Waiting,
		i.IntendedP50, i.IntendedP99, i.ServiceP99, i.Failed, i.Unstarted, p.Violations, server)
}

func stageTitle(p *loadrun.Progress) string {
	if p.Step == 0 {
		return p.Stage
	}
	return fmt.Sprintf("%s, step %d", p.Stage, p.Step)
}

// cores formats the server's CPU use since the previous update. It returns "-" if that is unknown,
// for example after a restart.
func (d *progressDisplay) cores(now *loadreport.Usage) string {
	before := d.lastUsage
	d.lastUsage = now
	if now == nil || before == nil || now.At <= before.At || now.CPU < before.CPU {
		return "-"
	}
	return fmt.Sprintf("%.2f", (now.CPU-before.CPU)/(now.At-before.At).Seconds())
}

func (d *progressDisplay) stageFraction(p *loadrun.Progress) float64 {
	for i := range d.scenario.Stages {
		if s := &d.scenario.Stages[i]; s.Name == p.Stage && s.For > 0 {
			return min(max(1-p.Left.Seconds()/s.For.Seconds(), 0), 1)
		}
	}
	return 0
}

const barWidth = 30

func bar(fraction float64) string {
	full := int(fraction * barWidth)
	return "[" + strings.Repeat("#", full) + strings.Repeat(".", barWidth-full) + "]"
}
