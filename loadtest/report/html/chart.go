package html

import (
	"fmt"
	"math"
	"strings"
)

// Chart size and margins, in SVG units.
const (
	width, height            = 560.0, 260.0
	left, right, top, bottom = 88.0, 16.0, 24.0, 46.0
)

// plot describes a chart in data coordinates.
type plot struct {
	id, title, about string
	xLabel, yLabel   string
	// timeX means that x is elapsed seconds, logY that y is logarithmic, and bytesY that y is a
	// size.
	timeX, logY, bytesY bool
	format              func(float64) string // formats y values
	series              []series
	bands               []span
	rule                *mark
	table               *table
}

// series is a line, or one layer of a stacked chart. Missing y values are NaN.
type series struct {
	name   string
	colour int // palette index, 1-6
	dashed bool
	dots   bool
	x, y   []float64
	// base is the lower edge of a stacked layer, or nil for a line.
	base []float64
	// tips has each dot's tooltip. hollow marks the dots at which the server did not keep up.
	tips   []string
	hollow []bool
}

// span is a shaded time range, such as a stage or a fault.
type span struct {
	from, to     float64
	label, short string
	kind         string // CSS class: stage, other (every second stage), warm or fault
}

type mark struct {
	x     float64
	label string
}

// chart is a plot in SVG coordinates, ready for the template.
type chart struct {
	ID, Title, About       string
	Wide, High             float64
	Left, Right, Top, Base float64
	Tall, Middle           float64
	XTicks, YTicks         []tick
	XLabel, YLabel         string
	Bands                  []band
	Rule                   *tick
	RuleAnchor             string
	Lines                  []svgSeries
	Table                  *table
}

type band struct {
	X, Wide     float64
	Label, Kind string
	Middle      float64
}

type svgSeries struct {
	Name   string
	Colour int
	Dashed bool
	Path   string
	Area   string
	Dots   []dot
}

type dot struct {
	X, Y   float64
	Tip    string
	Hollow bool
}

func (p *plot) draw() *chart {
	var xs, ys []float64
	for i := range p.series {
		xs, ys = append(xs, p.series[i].x...), append(ys, p.series[i].y...)
	}
	if p.rule != nil {
		xs = append(xs, p.rule.x)
	}
	x, y := newAxis(xs, false, left, width-right), newAxis(ys, p.logY, height-bottom, top)
	if p.timeX && x.high > 0 {
		x.high /= 1.05 // undo newAxis's padding, so that the axis ends with the run
	}
	c := &chart{
		ID: p.id, Title: p.title, About: p.about, Wide: width, High: height, Left: left, Right: width - right, Top: top, Base: height - bottom,
		Tall:   height - bottom - top,
		XLabel: p.xLabel, YLabel: p.yLabel, YTicks: y.ticks(p.format), Middle: (top + height - bottom) / 2, Table: p.table,
	}
	if p.bytesY {
		c.YTicks = y.byteTicks()
	}
	if c.XTicks = x.ticks(number); p.timeX {
		c.XTicks = x.timeTicks()
	}
	for _, b := range p.bands {
		c.Bands = append(c.Bands, b.layout(x))
	}
	if p.rule != nil {
		c.Rule, c.RuleAnchor = &tick{At: x.at(p.rule.x), Label: p.rule.label}, "start"
		if c.Rule.At > (left+width)/2 {
			c.RuleAnchor = "end"
		}
	}
	for i := range p.series {
		c.Lines = append(c.Lines, p.series[i].layout(x, y))
	}
	return c
}

// charWidth is the maximum width of a character in a band's label.
const charWidth = 6.6

func (s *span) layout(x axis) band {
	from, to := x.at(s.from), x.at(s.to)
	b := band{X: from, Wide: max(to-from, 1), Label: s.label, Kind: s.kind, Middle: (from + to) / 2}
	for _, b.Label = range []string{s.label, s.short, ""} {
		if charWidth*float64(len([]rune(b.Label))) <= b.Wide { // use the longest label that fits
			break
		}
	}
	return b
}

func (s *series) layout(x, y axis) svgSeries {
	d := svgSeries{Name: s.name, Colour: s.colour, Dashed: s.dashed, Path: s.path(x, y)}
	if s.base != nil {
		d.Area = s.area(x, y)
	}
	for i := range s.x {
		if s.dots && plottable(s.y[i], y.log) {
			d.Dots = append(d.Dots, dot{X: round(x.at(s.x[i])), Y: round(y.at(s.y[i])), Tip: s.tips[i], Hollow: s.hollow[i]})
		}
	}
	return d
}

// path returns the line's SVG path, with gaps at missing values. It skips hollow dots, because
// their x value (throughput) drops when the server is overloaded, so the line would double back.
func (s *series) path(x, y axis) string {
	var b strings.Builder
	pen := "M"
	for i := range s.x {
		if s.hollow != nil && s.hollow[i] {
			continue
		}
		if !plottable(s.y[i], y.log) {
			pen = "M"
			continue
		}
		fmt.Fprintf(&b, "%s%.1f %.1f", pen, x.at(s.x[i]), y.at(s.y[i]))
		pen = "L"
	}
	return b.String()
}

// area returns the SVG path that encloses a stacked layer.
func (s *series) area(x, y axis) string {
	if len(s.x) == 0 {
		return ""
	}
	var b strings.Builder
	pen := "M"
	for i := range s.x {
		fmt.Fprintf(&b, "%s%.1f %.1f", pen, x.at(s.x[i]), y.at(s.y[i]))
		pen = "L"
	}
	for i := len(s.x) - 1; i >= 0; i-- {
		fmt.Fprintf(&b, "L%.1f %.1f", x.at(s.x[i]), y.at(s.base[i]))
	}
	return b.String() + "Z"
}

func round(v float64) float64 { return math.Round(v*10) / 10 }
