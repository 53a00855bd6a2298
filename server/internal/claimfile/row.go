package claimfile

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/warifu/warifu/storage/claim"
)

// Action is the decision about a claim.
type Action uint8

// The actions.
const (
	Undecided Action = iota // the cell is empty
	Skip
	Resolve
	Retry
	Reject
)

var actions = map[string]Action{"": Undecided, "skip": Skip, "resolve": Resolve, "retry": Retry, "reject": Reject}

// Row is one row of a file.
type Row struct {
	Line uint32
	// Problem says why the row cannot be used. Key and Fence are then set if they are known.
	Problem             string
	Key                 claim.Key
	Fence               claim.Fence
	Action              Action
	Result, ContentType string
	Step                string // the cell as it was read; FindStep returns the name that it shows
}

// quotedRunesMax limits how much of a cell a problem quotes.
const quotedRunesMax = 80

// parseRow returns false for a line that is no row: a blank one, or a repeated header.
func (p *Position) parseRow(cells []string) (row Row, ok bool) {
	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}
	get := func(column string) string {
		if i, ok := p.Columns[column]; ok && i >= 0 && i < len(cells) {
			return cells[i]
		}
		return ""
	}
	key := get(columnKey)
	if !slices.ContainsFunc(cells, func(s string) bool { return s != "" }) || columnName(key) == columnKey {
		return row, false
	}
	if row.Key, row.Fence, ok = parseRowKey(key); !ok {
		return Row{Problem: p.keyProblem(key, len(cells))}, true
	}
	for _, shown := range [][2]string{{columnEventID, row.Key.EventID}, {columnConsumer, row.Key.Consumer}, {columnFence, fenceText(row.Fence)}} {
		column, value := shown[0], shown[1]
		if _, present := p.Columns[column]; present && !shows(get(column), value) {
			row.Problem = fmt.Sprintf("%s is %.*q, but the row was exported with %.*q; restore it, sort only whole rows, and save the file as UTF-8",
				column, quotedRunesMax, get(column), quotedRunesMax, cell(value))
			return row, true
		}
	}
	if row.Action, ok = actions[strings.ToLower(get(columnAction))]; !ok {
		row.Problem = fmt.Sprintf("action is %.*q; write resolve, retry, reject or skip, or leave it empty", quotedRunesMax, get(columnAction))
	}
	row.Step = get(columnStep)
	row.Result, row.ContentType = strings.TrimPrefix(get(columnResult), textMarker), get(columnContentType)
	if strings.ContainsRune(row.Result, utf8.RuneError) {
		row.Problem = "result has the replacement character U+FFFD, so a program opened the file in the wrong encoding; retype the result"
	}
	return row, true
}

// FindStep returns the name of the step that a cell shows.
func FindStep(shown string, steps []claim.StepRecord) (name string, ok bool) {
	i := slices.IndexFunc(steps, func(s claim.StepRecord) bool { return cell(s.Name) == shown })
	if i < 0 {
		i = slices.IndexFunc(steps, func(s claim.StepRecord) bool { return shows(shown, s.Name) })
	}
	if i < 0 {
		return "", false
	}
	return steps[i].Name, true
}

func (p *Position) keyProblem(key string, cells int) string {
	switch {
	case cells != p.Width:
		return fmt.Sprintf("the header has %d cells and this row has %d; quote cells that contain the separator, or delete the row", p.Width, cells)
	case key == "":
		return columnKey + " is empty; delete the row, or copy it again from the exported file"
	}
	return columnKey + " is damaged; copy the row again from the exported file"
}
