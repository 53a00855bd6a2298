// Package html renders a load test report as a self-contained HTML page without scripts. Each chart
// is inline SVG with a table of its data.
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

// Write renders r to w. It escapes all text, so r may be untrusted.
func Write(w io.Writer, r *report.Report) error {
	buffered := bufio.NewWriter(w)
	if err := page.Execute(buffered, newDocument(r)); err != nil {
		return fmt.Errorf("render the HTML report: %w", err)
	}
	if err := buffered.Flush(); err != nil {
		return fmt.Errorf("render the HTML report: %w", err)
	}
	return nil
}

// document is the data for the page template.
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

type section struct {
	ID, Title string
	Lead      string
	Tables    []*table
	Charts    []*chart
	Notes     []string
	// Missing explains why the section has no content.
	Missing string
	Source  string // shown verbatim in a collapsible box
	SourceName,
	Command string
}

type table struct {
	Caption string
	Head    []string
	Rows    []row
	// Words is the number of leading text columns. The remaining columns are numeric.
	Words int
}

type row struct {
	Cells []string
	// Kind is the row's CSS class: good, bad, doubtful, quiet or none.
	Kind string
}

func (t *table) add(kind string, cells ...string) {
	t.Rows = append(t.Rows, row{Cells: cells, Kind: kind})
}

// Text reports whether a column holds text rather than numbers.
func (t *table) Text(column int) bool { return column < t.Words }

func number(v float64) string { return report.Number(v) }
