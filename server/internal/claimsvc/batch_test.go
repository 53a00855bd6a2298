package claimsvc

import (
	"slices"
	"strings"
	"sync"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
)

// echo is an answer; "?" is none.
type echo string

func (cs echo) Failed() bool { return cs == "?" }

// TestBatchRun: items that are not valid fail where they stand and are not
// asked about; the others are answered where they stand. What was asked is
// used again only when everything was answered.
func TestBatchRun(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ items, asked, answers, after []string }{
		{nil, nil, []string{}, nil},
		{[]string{"a", "b"}, []string{"a", "b"}, []string{"a", "b"}, []string{"", ""}},
		{[]string{"!", "a", "!", "b"}, []string{"a", "b"}, []string{"items[0].f", "a", "items[2].f", "b"}, []string{"", ""}},
		{[]string{"!", "!"}, nil, []string{"items[0].f", "items[1].f"}, nil},
		{[]string{"a", "?", "b"}, []string{"a", "?", "b"}, []string{"a", "REASON_STORE_FULL", "b"}, []string{"a", "?", "b"}},
	} {
		answers := make([]string, len(row.items))
		var asked, sent []string
		b := batch[string, string, echo]{
			scratchPool: &sync.Pool{},
			validate: func(m string, q *string) *fault.Fault {
				if *q = m; m == "!" {
					return fault.Invalid("f", "limit")
				}
				return nil
			},
			execute: func(qs []string) (out []echo) {
				sent, asked = qs, slices.Clone(qs)
				for _, q := range qs {
					out = append(out, echo(q))
				}
				return out
			},
			respond: func(i int, q *string, a *echo) *fault.Fault {
				if a.Failed() {
					return fault.New(warifuv1.Reason_REASON_STORE_FULL, "full")
				}
				answers[i] = *q
				return nil
			},
			fail: func(i int, f *fault.Fault) {
				answers[i] = f.Field + strings.TrimPrefix(f.Reason.String(), "REASON_INVALID_FIELD")
			},
		}
		b.run(row.items)
		if !slices.Equal(asked, row.asked) || !slices.Equal(answers, row.answers) || !slices.Equal(sent, row.after) {
			t.Errorf("%q: asked %q, answered %q, %q left; want %q, %q, %q",
				row.items, asked, answers, sent, row.asked, row.answers, row.after)
		}
	}
}
