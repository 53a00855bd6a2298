package admincmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
)

const (
	sampleRowsMax  = 5
	sampleRunesMax = 80
)

// sampleRow shows in the preview how the server has read a row.
type sampleRow struct {
	Line     uint32 `json:"line"`
	Action   string `json:"action"`
	Consumer string `json:"consumer"`
	EventID  string `json:"eventId"`
	Step     string `json:"step,omitempty"`
	Result   string `json:"result"`
}

// risk ranks a row by how likely it is to reveal a wrong encoding. A program saves a character that
// the encoding lacks as a question mark.
func (s sampleRow) risk() int {
	switch {
	case strings.ContainsFunc(s.Result, func(r rune) bool { return r >= utf8.RuneSelf || r == '?' }):
		return 2
	case s.Result != "":
		return 1
	}
	return 0
}

// withSample adds a row if it is among the first of the highest risk.
func withSample(samples []sampleRow, row *warifuv1.ClaimFileRow) []sampleRow {
	action := strings.ToLower(output.Enum(row.GetAction(), "ROW_ACTION_"))
	samples = append(samples, sampleRow{row.GetLine(), action, row.GetConsumer(), row.GetEventId(), row.GetStep(), row.GetResult()})
	slices.SortStableFunc(samples, func(a, b sampleRow) int { return cmp.Compare(b.risk(), a.risk()) })
	return samples[:min(len(samples), sampleRowsMax)]
}

func (r *fileReport) printSamples(w io.Writer) {
	if len(r.Samples) == 0 {
		return
	}
	output.Row(w, "sample rows, read as "+output.Plain(r.Encoding)+":")
	for _, s := range r.Samples {
		action := s.Action
		if s.Step != "" {
			action += " step " + output.Plain(s.Step) + " of"
		}
		text := fmt.Sprintf("  line %d: %s %s of %s", s.Line, action, output.Plain(s.EventID), output.Plain(s.Consumer))
		if s.Result != "" {
			text += fmt.Sprintf(" with the result %.*q", sampleRunesMax, s.Result)
		}
		if utf8.RuneCountInString(s.Result) > sampleRunesMax {
			text += "…"
		}
		output.Row(w, text)
	}
}
