package claimfile

import (
	"bytes"
	"encoding/base64"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	// PartBytesMax is the size of the parts in which clients send a file, and so the limit of a row.
	PartBytesMax = 128 << 10
	// RowsMax limits the rows that one call of Read returns.
	RowsMax = 500
	// titleLinesMax is how many lines may come before the header.
	titleLinesMax = 20
	separators    = ",;\t|"
)

var errNoHeader = errors.New("no header with the columns " + columnEventID + " and " + columnKey + "; use an exported file, save it as CSV, and check any declared encoding")

// Position is what a reader knows about a file between two of its parts. The zero value is the
// start of a file.
type Position struct {
	// Declared is not in the token. The caller sets it for each part.
	Declared  Charset  `json:"-"`
	Marked    bool     `json:"m,omitempty"` // the file starts with a UTF-8 byte order mark
	Encoding  encoding `json:"e"`
	Separator rune     `json:"s"`
	Lines     uint32   `json:"l"` // the lines that were read
	// Columns maps the names of the columns that Read uses to their indexes.
	Columns map[string]int `json:"c"`
	Width   int            `json:"w"` // the number of cells in the header
}

// Token encodes the position. It needs no signature, because it only says how to split the
// caller's own data.
func (p *Position) Token() string {
	doc, _ := json.Marshal(p) //nolint:errchkjson // these field types always marshal
	return base64.RawURLEncoding.EncodeToString(doc)
}

// ParseToken is the inverse of Position.Token. An empty token is the start of a file.
func ParseToken(token string) (p Position, ok bool) {
	if token == "" {
		return p, true
	}
	doc, err := base64.RawURLEncoding.DecodeString(token)
	ok = err == nil && json.Unmarshal(doc, &p) == nil && p.Encoding <= utf16BE && strings.ContainsRune(separators, p.Separator)
	return p, ok && len(p.Columns) > 0
}

// Part is the result of Read.
type Part struct {
	Rows     []Row
	Consumed int       // the bytes that were read
	Next     *Position // nil if there is nothing more to read
	Encoding string    // the name of the encoding in which data was read
}

// Read parses the whole rows at the start of data, which continues a file at the given position.
// last says that data reaches the end of the file. A fault in the file is reported as a row with a
// Problem.
func Read(data []byte, at Position, last bool) Part {
	if at.Columns == nil {
		at.readMark(data)
	}
	if at.Encoding != singleBytes && !last {
		data = data[:len(data)&^1] // half of a UTF-16 unit may be the LF of a CR LF
	}
	unreadable := func(line uint32, problem string) Part {
		return Part{Rows: []Row{{Line: line, Problem: problem}}, Consumed: len(data), Encoding: at.charset().name}
	}
	text, start, linesBefore := at.decode(data), 0, at.Lines
	if at.Columns == nil {
		var err error
		if start, err = at.readHeader(text); err != nil {
			first, _, _ := bytes.Cut(text, []byte("\n"))
			if line, problem := at.checkText(first); line > 0 {
				return unreadable(line, problem)
			}
			return unreadable(at.Lines+1, err.Error())
		}
	}
	rows, n, ended := at.readRows(text[start:], last)
	read := text[:start+n]
	// One invalid line shows that the encoding is wrong, so other lines may be valid only by chance.
	if line, problem := at.checkText(read); line > 0 {
		return unreadable(linesBefore+line, problem)
	}
	part := Part{Rows: rows, Consumed: at.charset().size(data, read), Next: &at, Encoding: at.charset().name}
	switch {
	case ended:
		part.Consumed, part.Next = len(data), nil
	case part.Consumed == 0:
		return unreadable(at.Lines+1, fmt.Sprintf("the row is longer than %d KiB, or a quote is not closed", PartBytesMax>>10))
	}
	return part
}

func newReader(text []byte, separator rune) *csv.Reader {
	r := csv.NewReader(bytes.NewReader(text))
	r.Comma, r.FieldsPerRecord, r.TrimLeadingSpace = separator, -1, separator != '\t'
	return r
}

// readHeader finds the header and its separator, and returns the offset of the next line.
func (p *Position) readHeader(text []byte) (offset int, err error) {
	lines := uint32(0)
	for line := range bytes.Lines(text) {
		offset += len(line)
		for _, separator := range separators {
			names, err := newReader(line, separator).Read()
			for i := range names {
				names[i] = columnName(names[i])
			}
			if err == nil && slices.Contains(names, columnKey) && slices.Contains(names, columnEventID) {
				p.Separator, p.Lines = separator, lines
				return offset, p.setColumns(names)
			}
		}
		if lines++; lines > titleLinesMax {
			break
		}
	}
	return 0, errNoHeader
}

func columnName(s string) string {
	return strings.NewReplacer(" ", "_", "-", "_").Replace(strings.ToLower(strings.TrimSpace(s)))
}

func (p *Position) setColumns(names []string) error {
	p.Columns, p.Width = map[string]int{}, len(names)
	for i, name := range names {
		switch name {
		case columnAction, columnEventID, columnConsumer, columnFence, columnStep, columnResult, columnContentType, columnKey:
			if _, twice := p.Columns[name]; twice {
				return fmt.Errorf("the header has the column %s twice; rename one of them", name)
			}
			p.Columns[name] = i
		}
	}
	// Without this check, a renamed column would give every row the default action.
	if _, ok := p.Columns[columnAction]; !ok {
		return errors.New("the header has no column " + columnAction)
	}
	p.Lines++
	return nil
}

// readRows returns the rows in the first n bytes of text, and whether the file ends there.
func (p *Position) readRows(text []byte, last bool) (rows []Row, n int, ended bool) {
	r := newReader(text, p.Separator)
	for len(rows) < RowsMax {
		cells, err := r.Read()
		end := int(r.InputOffset())
		if errors.Is(err, io.EOF) {
			end = len(bytes.TrimSuffix(text, []byte("\n"))) // empty lines; the last may be half of a CR LF
			end, ended = max(end, n), last
		} else if end == len(text) && !last { // the row may continue in the next part
			break
		}
		read := text[n:end]
		line := p.Lines + 1 + countLines(read[:len(read)-len(bytes.TrimLeft(read, "\r\n"))])
		p.Lines, n = p.Lines+countLines(read), end
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			rows = append(rows, Row{Line: line, Problem: "a quote is misplaced or not closed"})
		} else if row, ok := p.parseRow(cells); ok {
			row.Line = line
			rows = append(rows, row)
		}
	}
	return rows, n, ended
}

func countLines(text []byte) uint32 {
	return uint32(bytes.Count(text, []byte("\n"))) //nolint:gosec // a part is small
}
