package output

import (
	"encoding/json"
	"fmt"
	"io"
)

// ListWriter prints a list in parts, so that a long one need not fit in memory. A JSON array stays
// open until the last part, so a parser rejects an incomplete list.
type ListWriter struct {
	Flag    *Flag
	To      io.Writer
	Head    []string // the table's column titles
	started bool
}

// Write prints some rows: values as JSON or YAML, or cells as a table, which is aligned within the part.
func (l *ListWriter) Write(values []json.RawMessage, cells [][]string, last bool) error {
	first := !l.started
	if len(values)+len(cells) == 0 && (!last || !first && l.Flag.Format != JSON) {
		return nil
	}
	l.started = true
	if l.Flag.Format == JSON && !(first && last) {
		return l.writeJSON(values, first, last)
	}
	return l.Flag.Write(l.To, append([]json.RawMessage{}, values...), func(w io.Writer) {
		if first {
			Row(w, l.Head...)
		}
		for _, row := range cells {
			Row(w, row...)
		}
	})
}

func (l *ListWriter) writeJSON(values []json.RawMessage, first, last bool) error {
	const closing = "\n]"
	var text []byte
	if len(values) > 0 {
		array, err := json.MarshalIndent(values, "", "  ")
		if err != nil {
			return fmt.Errorf("print as JSON: %w", err)
		}
		if text = array[:len(array)-len(closing)]; !first {
			text[0] = ','
		}
	}
	if last {
		text = append(text, closing+"\n"...)
	}
	_, err := l.To.Write(text)
	return err
}
