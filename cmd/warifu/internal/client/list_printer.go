package client

import (
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
)

// heldRowsMax bounds the memory of a list.
const heldRowsMax = 10_000

// listPrinter holds rows back, so that a table is aligned and a failure prints no part of it. Once a
// list is long or slow, it prints them as they arrive.
type listPrinter[R proto.Message] struct {
	flags  *ListFlags
	writer output.ListWriter
	cells  func(R) []string
	task   *task.Task

	held    []R
	token   string // of the first page whose rows have not been printed
	found   int
	scanned int64
}

// add takes a page, and returns the number of rows so far.
func (l *listPrinter[R]) add(page pageResponse, rows []R) (int, error) {
	l.held, l.found = append(l.held, rows...), l.found+len(rows)
	if p, ok := page.(interface{ GetScanned() uint32 }); ok {
		l.scanned += int64(p.GetScanned())
	}
	l.task.Setf("%s", SearchStatus(int64(l.found), l.scanned))
	if page.GetNextPageToken() == "" {
		return l.found, nil
	}
	return l.found, l.task.Uninterruptible(func() error { return l.advance(page.GetNextPageToken()) })
}

// advance prints the held rows if they are due, and moves the resume token past what is printed.
func (l *listPrinter[R]) advance(nextToken string) error {
	if len(l.held) >= heldRowsMax || l.task.Slow() {
		if err := l.flush(false); err != nil {
			return err
		}
	}
	if len(l.held) == 0 {
		l.token = nextToken
		l.task.Advise(l.advice())
	}
	return nil
}

// SearchStatus is the progress line of a search. scanned is 0 if the server does not report it.
func SearchStatus(found, scanned int64) string {
	if scanned <= found {
		return fmt.Sprintf("%d found", found)
	}
	return fmt.Sprintf("%d found in about %d records", found, scanned)
}

func (l *listPrinter[R]) advice() string {
	advice := "run the command again to start over"
	if l.token != "" {
		advice = "to continue, repeat the command with --resume-from=" + output.Plain(l.token)
	}
	if l.flags.Narrow != "" {
		return l.flags.Narrow + "; " + advice
	}
	return advice
}

// withAdvice tells how to continue a list that failed after it had made progress.
func (l *listPrinter[R]) withAdvice(err error) error {
	if l.token == l.flags.resumeFrom {
		return err
	}
	return fmt.Errorf("%w\n%s", err, l.advice())
}

func (l *listPrinter[R]) flush(last bool) error {
	var values []json.RawMessage
	var cells [][]string
	for _, row := range l.held {
		if l.writer.Flag.Format == output.Table {
			cells = append(cells, l.cells(row))
			continue
		}
		value, err := output.ProtoJSON(row)
		if err != nil {
			return err
		}
		values = append(values, value)
	}
	l.held = nil
	return l.writer.Write(values, cells, last)
}
