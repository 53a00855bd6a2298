package arbiter

import (
	"context"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Save is a write of progress by a grant's owner.
type Save struct {
	claim.Save
	// Basis, if set, must still be current for the reply to be Stale.
	Basis *claim.Basis
	// Steps, if set, is saved in place of a failure.
	Steps *claim.StepChange
}

type saveBatch = batch[Save, Replied]

func saveKey(s *Save) *claim.Key { return &s.Key }

// Save returns one result per save. Steps are saved first, in the batches of other transitions. Otherwise,
// saves of the same key are applied in order. More than claim.BatchItemsMax saves of either kind fail with
// storage.ErrBatchTooLarge.
func (a *Arbiter) Save(ctx context.Context, saves []Save) []Replied {
	steps := make([]claim.Transition, 0, len(saves))
	var failures []Save
	for i := range saves {
		if s := &saves[i]; s.Steps != nil {
			steps = append(steps, claim.Transition{Kind: claim.SaveSteps, Key: s.Key, Attempt: s.Attempt, Fence: s.Fence, Basis: s.Basis, Steps: s.Steps})
		} else {
			failures = append(failures, *s)
		}
	}
	if len(steps) == 0 {
		return a.saves.do(ctx, failures)
	}
	replies := a.Transition(ctx, steps)
	if len(failures) == 0 {
		return replies
	}
	failed := a.saves.do(ctx, failures)
	for i := range saves {
		if saves[i].Steps == nil {
			replies, failed = slices.Insert(replies, i, failed[0]), failed[1:]
		}
	}
	return replies
}

// saveBatch reads the records, and then calls Replace for the saves that need a write. An item that
// still needs a write after that is requeued.
func (a *Arbiter) saveBatch(ctx context.Context, b *saveBatch) {
	found, err := a.cfg.Store.Transition(ctx, readsOf(b.storeRequests()))
	if err = b.lane.checkResponse("read", len(b.heads), len(found), err); err != nil {
		b.failChains(b.heads, err)
		return
	}
	var swaps []claim.Swap
	var swapItems []int32
	for n, head := range b.heads {
		if i, swap := ruleOnSaves(b, head, &found[n]); i != none {
			swaps, swapItems = append(swaps, swap), append(swapItems, i)
		}
	}
	if len(swaps) == 0 {
		return
	}
	b.deliver()
	found, err = a.cfg.Store.Replace(ctx, swaps)
	if err = b.lane.checkResponse("replace", len(swaps), len(found), err); err != nil {
		b.failChains(swapItems, err)
		return
	}
	for n, first := range swapItems {
		if found[n].Applied {
			a.waits.wake(&swaps[n].Key)
		}
		if i, _ := ruleOnSaves(b, first, &found[n]); i == first {
			b.lostRace(i)
		}
	}
}

// readsOf returns a release without a fencing token for each save. It matches no grant, so it only returns the
// record. Unlike Get, it has the store check the basis, and its failure starts the grace period after an outage.
func readsOf(saves []Save) []claim.Transition {
	reads := make([]claim.Transition, len(saves))
	for i := range saves {
		s := &saves[i]
		reads[i] = claim.Transition{Kind: claim.Release, Key: s.Key, Attempt: s.Attempt, Basis: s.Basis}
	}
	return reads
}

// ruleOnSaves answers item i and the rest of its chain from the stored record. It stops at the first
// item that needs a write, and returns that item and its swap.
func ruleOnSaves(b *saveBatch, i int32, found *storage.Found) (int32, claim.Swap) {
	if found.Err != nil {
		b.failChain(i, fmt.Errorf("save: %w", b.lane.classify(found.Err)))
		return none, claim.Swap{}
	}
	for ; i != none; i = b.items[i].next {
		reply, swap := b.req(i).Rule(&found.Record, found.Now)
		if swap.Kind != claim.NoSwap {
			return i, swap
		}
		b.answer(i).Reply = reply
	}
	return none, claim.Swap{}
}
