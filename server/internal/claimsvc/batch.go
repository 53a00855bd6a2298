package claimsvc

import (
	"context"
	"fmt"
	"strconv"
	"sync"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
)

const limitWaitInBatch = "unset in a batch"

var (
	limitItems      = fmt.Sprintf("1-%d items", claim.BatchItemsMax)
	limitBatchBytes = fmt.Sprintf("at most %d bytes", claim.BatchBytesMax)
)

// batch is the shared flow of the batch RPCs. It validates each item M into a request Q, executes
// the valid requests together, and responds to each item from its answer A.
type batch[M, Q any, A interface{ Failed() bool }] struct {
	scratchPool *sync.Pool // holds *scratch[Q]
	validate    func(m M, q *Q) *fault.Fault
	execute     func(qs []Q) []A // never called with an empty slice
	// respond writes the response to item i, or returns its error.
	respond func(i int, q *Q, a *A) *fault.Fault
	fail    func(i int, f *fault.Fault)
	// needsRevalidation, if set, runs after validation. An item that violates the current policy
	// may still be valid under the policy of its earlier grant. The function loads the records of
	// such items, and returns true if the batch must be validated again.
	needsRevalidation func() bool
	// only, if set, limits the run to the items at these indexes.
	only map[int]bool
}

// scratch holds a batch's valid requests. Pooling it saves a third of a claim's allocated memory.
type scratch[Q any] struct {
	requests []Q
	index    []int // position of each request in the batch
}

func (s *scratch[Q]) reset() {
	clear(s.requests) // drop references to the request body
	s.requests, s.index = s.requests[:0], s.index[:0]
}

func (b *batch[M, Q, A]) run(items []M) {
	r, _ := b.scratchPool.Get().(*scratch[Q])
	if r == nil {
		r = &scratch[Q]{}
	}
	invalid := b.decode(items, r)
	if b.needsRevalidation != nil && b.needsRevalidation() {
		r.reset()
		invalid = b.decode(items, r)
	}
	for i, f := range invalid {
		b.fail(i, f.Within(itemPath(i)))
	}
	reusable := true
	if len(r.requests) > 0 {
		answers := b.execute(r.requests)
		for v, i := range r.index {
			// After a failure such as a timeout, the goroutine that calls the store may still be
			// reading the requests, so they must not return to the pool.
			reusable = reusable && !answers[v].Failed()
			if f := b.respond(i, &r.requests[v], &answers[v]); f != nil {
				b.fail(i, f)
			}
		}
	}
	if reusable {
		r.reset()
		b.scratchPool.Put(r)
	}
}

// decode checks the items and keeps the valid ones, in order. It returns the
// errors of the others by index.
func (b *batch[M, Q, A]) decode(items []M, r *scratch[Q]) (invalid map[int]*fault.Fault) {
	if cap(r.requests) < len(items) {
		r.requests, r.index = make([]Q, 0, len(items)), make([]int, 0, len(items))
	}
	for i, m := range items {
		if b.only != nil && !b.only[i] {
			continue
		}
		next := len(r.requests)
		r.requests = r.requests[:next+1]
		if f := b.validate(m, &r.requests[next]); f != nil {
			clear(r.requests[next:])
			r.requests = r.requests[:next]
			if invalid == nil {
				invalid = map[int]*fault.Fault{}
			}
			invalid[i] = f
			continue
		}
		r.index = append(r.index, i)
	}
	return invalid
}

func itemPath(i int) string { return "items[" + strconv.Itoa(i) + "]" }

// checkBatch enforces the limits on a batch's item count and encoded size.
func checkBatch(ctx context.Context, m proto.Message, items int) *fault.Fault {
	if items == 0 || items > claim.BatchItemsMax {
		return fault.Invalid("items", limitItems)
	}
	size := 0
	if info, ok := connect.CallInfoForServerContext(ctx); ok {
		size = info.ReceiveStats.Size
	}
	if size == 0 { // an in-process call is not encoded
		size = proto.Size(m)
	}
	if size > claim.BatchBytesMax {
		return fault.Invalid("items", limitBatchBytes)
	}
	return nil
}
