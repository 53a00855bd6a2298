package storagetest

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// claimRoundsMax limits how often Claim goes to the store for one request. Without contention,
// twice is enough.
const claimRoundsMax = 8

var errUndecided = errors.New("claim: undecided; others keep changing the record")

// Claim decides claims against a store, as a minimal stand-in for the server in store tests. It
// calls InsertOrGet and decides from the returned record. If the decision needs a conditional
// update of the record (a swap), it calls Replace and decides again. A Slide swap only extends the
// expiry, so if it fails, the earlier decision stands. The keys of reqs must be distinct.
func Claim(ctx context.Context, store storage.Store, reqs []claim.Request) ([]claim.Answer, error) {
	answers := make([]claim.Answer, len(reqs))
	insert, swaps := make([]int, 0, len(reqs)), map[int]claim.Swap{}
	for i := range reqs {
		insert = append(insert, i)
	}
	for range claimRoundsMax {
		found, err := round(ctx, store, reqs, insert, swaps)
		if err != nil {
			return nil, err
		}
		sent := swaps
		insert, swaps = nil, map[int]claim.Swap{}
		for i, f := range found {
			if f.Err != nil {
				return nil, fmt.Errorf("claim, item %d: %w", i, f.Err)
			}
			if sent[i].Kind == claim.Slide && !f.Applied {
				continue
			}
			step := claim.Decide(&f.Record, &reqs[i], f.Now)
			if answers[i] = step.Answer; step.Insert {
				insert = append(insert, i)
			}
			if step.Swap.Kind != claim.NoSwap {
				swaps[i] = step.Swap
			}
		}
		if len(insert) == 0 && len(swaps) == 0 {
			return answers, nil
		}
	}
	return nil, errUndecided
}

// round sends at most one InsertOrGet and one Replace, and returns the results by request index.
func round(ctx context.Context, store storage.Store, reqs []claim.Request, insert []int, swaps map[int]claim.Swap) (map[int]storage.Found, error) {
	out := map[int]storage.Found{}
	if len(insert) > 0 {
		send := make([]claim.Request, len(insert))
		for j, i := range insert {
			send[j] = reqs[i]
		}
		found, err := store.InsertOrGet(ctx, send)
		if err != nil {
			return nil, fmt.Errorf("claim: %w", err)
		}
		for j, i := range insert {
			out[i] = found[j]
		}
	}
	if len(swaps) > 0 {
		var send []claim.Swap
		var indexes []int
		for i := range reqs {
			if s, ok := swaps[i]; ok {
				send, indexes = append(send, s), append(indexes, i)
			}
		}
		found, err := store.Replace(ctx, send)
		if err != nil {
			return nil, fmt.Errorf("claim: %w", err)
		}
		for j, i := range indexes {
			out[i] = found[j]
		}
	}
	return out, nil
}

// Move applies transitions (completions, extensions and releases) and converts the results to
// replies. The keys must be distinct.
func Move(ctx context.Context, store storage.Store, ts []claim.Transition) ([]claim.Reply, error) {
	found, err := store.Transition(ctx, ts)
	if err != nil {
		return nil, fmt.Errorf("transition: %w", err)
	}
	replies := make([]claim.Reply, len(ts))
	for i := range found {
		f := &found[i]
		if f.Err != nil {
			return nil, fmt.Errorf("transition, item %d: %w", i, f.Err)
		}
		if f.Applied {
			replies[i] = ts[i].Applied(&f.Record, f.Now)
			continue
		}
		reply, again := ts[i].Explain(&f.Record, f.Now)
		if again {
			return nil, fmt.Errorf("transition, item %d: the store did not apply it, although it applies to %s", i, show(f.Record))
		}
		replies[i] = reply
	}
	return replies, nil
}
