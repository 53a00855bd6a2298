package main

import (
	"context"
	"fmt"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// claimAndComplete claims new events in one call and completes them in another.
func claimAndComplete(ctx context.Context, store storage.Store, reqs []claim.Request, result func() []byte) error {
	found, err := store.InsertOrGet(ctx, reqs)
	if err != nil {
		return err
	}
	ts := make([]claim.Transition, len(reqs))
	for i := range reqs {
		rec := &found[i].Record
		if err := checkGranted(&found[i], &reqs[i]); err != nil {
			return err
		}
		done := claim.Completion{Outcome: claim.Succeeded, Body: result()}.Summed()
		ts[i] = claim.Transition{Kind: claim.Complete, Key: reqs[i].Key, Attempt: rec.AttemptID, Fence: rec.Fence, Completion: &done}
	}
	return completeAll(ctx, store, ts)
}

func checkGranted(found *storage.Found, r *claim.Request) error {
	if rec := &found.Record; found.Err != nil || rec.State != claim.InProgress || rec.AttemptID != r.Attempt {
		return fmt.Errorf("a new event has the state %s: %w", rec.State, found.Err)
	}
	return nil
}

func completeAll(ctx context.Context, store storage.Store, ts []claim.Transition) error {
	found, err := store.Transition(ctx, ts)
	for i := range found {
		if err == nil && (found[i].Err != nil || !found[i].Applied || found[i].Record.State != claim.Completed) {
			err = fmt.Errorf("a completed event has the state %s: %w", found[i].Record.State, found[i].Err)
		}
	}
	return err
}
