package main

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/sqlstore"
)

// The database pauses for longer than the store's default timeouts, with more
// callers than connections. Every call must still succeed.
func TestSQLStallDoesNotAbortRun(t *testing.T) {
	t.Parallel()
	_, db := withPostgres(t)
	if err := applyMigrations(t.Context(), db.url); err != nil {
		t.Fatal(err)
	}
	j := &job{Address: db.url}
	err := withDriver(t.Context(), j, 0, func(ctx context.Context, store storeWithRegistry) error {
		if err := db.server.Pause(); err != nil {
			return err
		}
		ev := newEventGenerator()
		var callers sync.WaitGroup
		defer callers.Wait()
		for range sqlstore.ConnsDefault + 1 {
			callers.Go(func() {
				if err := claimAndComplete(ctx, store, ev.requests(1), randomResult); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(max(sqlstore.CallTimeoutDefault, sqlstore.ConnectTimeoutDefault) + time.Second)
		return db.server.Resume()
	})
	if err != nil {
		t.Error(err)
	}
}
