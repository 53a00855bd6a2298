// Package html draws the report of a load test as one page: no script, no request,
// charts as SVG with their figures behind them. It computes nothing that the report
// and the model do not say.
package html

import (
	"bufio"
	_ "embed"
	"fmt"
	"html/template"
	"io"

	"github.com/warifu/warifu/loadtest/report"
)

//go:embed page.html
var source string

var page = template.Must(template.New("page").Parse(source))

// Write draws a report. All text in it may be anybody's.
func Write(w io.Writer, r *report.Report) error {
	buffered := bufio.NewWriter(w)
	if err := page.Execute(buffered, pageOf(r)); err != nil {
		return fmt.Errorf("render the HTML report: %w", err)
	}
	if err := buffered.Flush(); err != nil {
		return fmt.Errorf("render the HTML report: %w", err)
	}
	return nil
}

// document is what the template shows.
type document struct {
	Title, Description string
	Passed             bool
	Verdict            string
	Why                []string
	When               string
	Tiles              []tile
	Sections           []section
}

type tile struct{ Name, Value, Note string }

// section is a part of the page. What it has is shown in this order.
type section struct {
	ID, Title string
	Lead      string
	Tables    []*table
	Charts    []*chart
	Notes     []string
	// Missing says why there is nothing; then there is nothing else.
	Missing string
	Source  string // as it is, in a box that can be opened
	SourceName,
	Command string
}

type table struct {
	Caption string
	Head    []string
	Rows    []line
	// Words is how many columns are text, from the left; others are figures.
	Words int
}

type line struct {
	Cells []string
	// Kind is good, bad, doubtful or quiet; empty: none of it.
	Kind string
}

func (t *table) add(kind string, cells ...string) {
	t.Rows = append(t.Rows, line{Cells: cells, Kind: kind})
}

// Text says whether a column is text.
func (t *table) Text(column int) bool { return column < t.Words }

func number(v float64) string { return report.Number(v) }
