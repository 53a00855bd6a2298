package arbiter

import (
	"context"
	"fmt"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// This file runs a batch of requests (items) against the store. Items with the same key are linked
// into a chain. Only the chain's head is sent, and its items are then decided in order from the
// record that the store returns. A claim's decision may need a swap, which is a conditional write
// that applies only if the record has not changed since it was read.

func requestKey(r *claim.Request) *claim.Key       { return &r.Key }
func transitionKey(t *claim.Transition) *claim.Key { return &t.Key }
func lookupKey(k *claim.Key) *claim.Key            { return k }

func failAnswered(a *Answered, err error)   { *a = Answered{Err: err} }
func failReplied(r *Replied, err error)     { *r = Replied{Err: err} }
func failFound(f *storage.Found, err error) { *f = storage.Found{Err: err} }

type (
	claimBatch      = batch[claim.Request, Answered]
	transitionBatch = batch[claim.Transition, Replied]
	lookupBatch     = batch[claim.Key, storage.Found]
)

// claimSender processes claim batches for one goroutine, and holds its reusable buffers.
type claimSender struct {
	a         *Arbiter
	swaps     []claim.Swap
	swapItems []int32          // index in the batch of each swap's item
	read      []*storage.Found // the record that each swap is based on
}

// do calls InsertOrGet for all keys, and then Replace for the decisions that need a write. An item
// that still needs a write after that is requeued. An item whose write succeeded is never requeued,
// so it is safe to report a requeued item as "not applied".
func (s *claimSender) do(ctx context.Context, b *claimBatch) {
	reqs := b.storeRequests()
	found, err := s.a.cfg.Store.InsertOrGet(ctx, reqs)
	if err = b.lane.checkResponse("insert or get", len(reqs), len(found), err); err != nil {
		b.failChains(b.heads, err)
		return
	}
	s.swaps, s.swapItems, s.read = s.swaps[:0], s.swapItems[:0], s.read[:0]
	for n, head := range b.heads {
		i, step := decide(b, head, &found[n])
		if i != none && step.Swap.Kind != claim.NoSwap {
			s.swaps, s.swapItems, s.read = append(s.swaps, step.Swap), append(s.swapItems, i), append(s.read, &found[n])
		} else if i == head { // the record was deleted concurrently
			b.lostRace(i)
		}
	}
	if len(s.swaps) > 0 {
		b.deliver()
		s.replace(ctx, b)
	}
}

// replace writes the swaps. A Slide swap only postpones a completed record's expiry and is best
// effort. If it fails, the claims are decided from the record already read.
func (s *claimSender) replace(ctx context.Context, b *claimBatch) {
	found, err := s.a.cfg.Store.Replace(ctx, s.swaps)
	err = b.lane.checkResponse("replace", len(s.swaps), len(found), err)
	for n, first := range s.swapItems {
		switch {
		case s.swaps[n].Kind == claim.Slide && (err != nil || !found[n].Applied):
			decideWithoutWrite(b, first, s.read[n])
		case err != nil:
			b.failChain(first, storage.KeySeen(err))
		case found[n].Err != nil:
			b.failChain(first, storage.KeySeen(fmt.Errorf("claim: %w", b.lane.classify(found[n].Err))))
		default:
			if found[n].Applied {
				s.a.waits.wake(&b.req(first).Key)
			}
			if i, _ := decide(b, first, &found[n]); i == first {
				b.lostRace(i)
			}
		}
	}
	clear(s.read)
	if err != nil {
		s.swaps = nil // the store may still be reading them
	}
	clear(s.swaps)
}

// decideWithoutWrite decides the chain from item i using a completed record.
func decideWithoutWrite(b *claimBatch, i int32, read *storage.Found) {
	for ; i != none; i = b.items[i].next {
		b.answer(i).Answer = claim.Decide(&read.Record, b.req(i), read.Now).Answer
	}
}

// decide decides item i and the rest of its chain from the stored record. It stops at the first
// item that needs a write, and returns that item and the step that describes the write.
func decide(b *claimBatch, i int32, found *storage.Found) (int32, claim.Step) {
	if found.Err != nil {
		b.failChain(i, fmt.Errorf("claim: %w", b.lane.classify(found.Err)))
		return none, claim.Step{}
	}
	for ; i != none; i = b.items[i].next {
		step := claim.Decide(&found.Record, b.req(i), found.Now)
		if step.Insert || step.Swap.Kind != claim.NoSwap {
			return i, step
		}
		b.answer(i).Answer = step.Answer
	}
	return none, claim.Step{}
}

// transitionBatch sends a batch of transitions to the
// store. Items that need a further write stay unfinished and are requeued.
func (a *Arbiter) transitionBatch(ctx context.Context, b *transitionBatch) {
	ts := b.storeRequests()
	found, err := a.cfg.Store.Transition(ctx, ts)
	if err = b.lane.checkResponse("transition", len(ts), len(found), err); err != nil {
		b.failChains(b.heads, err)
		return
	}
	for n, head := range b.heads {
		f := &found[n]
		if f.Err != nil {
			b.failChain(head, fmt.Errorf("transition: %w", b.lane.classify(f.Err)))
			continue
		}
		next := head
		if t := b.req(head); f.Applied {
			b.answer(head).Reply = t.Applied(&f.Record, f.Now)
			if next = b.items[head].next; t.Kind == claim.SaveSteps {
				a.steps.put(t, f.Record.Steps)
			} else if t.Kind != claim.Extend {
				a.waits.wake(&t.Key)
			}
		}
		if explain(b, next, f) == head {
			b.lostRace(head)
		}
	}
}

// explain answers the transitions that the store did not apply, from item i to the end of its
// chain, by comparing each with the stored record. It returns the first item that needs a write.
func explain(b *transitionBatch, i int32, f *storage.Found) int32 {
	for ; i != none; i = b.items[i].next {
		reply, again := b.req(i).Explain(&f.Record, f.Now)
		if again {
			return i
		}
		b.answer(i).Reply = reply
	}
	return none
}

func (a *Arbiter) lookupBatch(ctx context.Context, b *lookupBatch) {
	keys := b.storeRequests()
	found, err := a.cfg.Store.Get(ctx, keys)
	if err = b.lane.checkResponse("get", len(keys), len(found), err); err != nil {
		b.failChains(b.heads, err)
		return
	}
	for n, head := range b.heads {
		if err := found[n].Err; err != nil {
			b.failChain(head, fmt.Errorf("lookup: %w", b.lane.classify(err)))
			continue
		}
		for i := head; i != none; i = b.items[i].next {
			*b.answer(i) = found[n]
		}
	}
}
