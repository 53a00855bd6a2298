package claimsvc

import (
	"slices"
	"strings"
	"sync"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
)

// echo is a result that repeats its request. "?" is a failed result.
type echo string

func (cs echo) Failed() bool { return cs == "?" }

// "!" is an invalid item, and "?" fails in the store. The request buffer is cleared for
// reuse only if no item failed in the store.
func TestBatchSkipsInvalidItemsAndKeepsResultPositions(t *testing.T) {
	t.Parallel()
	// An invalid item's response is the path of its invalid field "f".
	for _, row := range []struct{ items, executed, responses, bufferAfter []string }{
		{nil, nil, []string{}, nil},
		{[]string{"a", "b"}, []string{"a", "b"}, []string{"a", "b"}, []string{"", ""}},
		{[]string{"!", "a", "!", "b"}, []string{"a", "b"}, []string{"items[0].f", "a", "items[2].f", "b"}, []string{"", ""}},
		{[]string{"!", "!"}, nil, []string{"items[0].f", "items[1].f"}, nil},
		{[]string{"a", "?", "b"}, []string{"a", "?", "b"}, []string{"a", "REASON_STORE_FULL", "b"}, []string{"a", "?", "b"}},
	} {
		responses := make([]string, len(row.items))
		var executed, buffer []string
		b := batch[string, string, echo]{
			scratchPool: &sync.Pool{},
			validate: func(m string, q *string) *fault.Fault {
				if *q = m; m == "!" {
					return fault.Invalid("f", "limit")
				}
				return nil
			},
			execute: func(qs []string) (out []echo) {
				buffer, executed = qs, slices.Clone(qs)
				for _, q := range qs {
					out = append(out, echo(q))
				}
				return out
			},
			respond: func(i int, q *string, a *echo) *fault.Fault {
				if a.Failed() {
					return fault.New(warifuv1.Reason_REASON_STORE_FULL, "full")
				}
				responses[i] = *q
				return nil
			},
			fail: func(i int, f *fault.Fault) {
				responses[i] = f.Field + strings.TrimPrefix(f.Reason.String(), "REASON_INVALID_FIELD")
			},
		}
		b.run(row.items)
		if !slices.Equal(executed, row.executed) || !slices.Equal(responses, row.responses) || !slices.Equal(buffer, row.bufferAfter) {
			t.Errorf("items %q: executed %q, responses %q, buffer %q; want %q, %q, %q",
				row.items, executed, responses, buffer, row.executed, row.responses, row.bufferAfter)
		}
	}
}
