package tenant

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

// A Syncer keeps the key cache current by calling the registry's Load. When a request has an
// unknown key that may just have been created (MayBeNew), CatchUp waits for a new Load.

func TestCatchUpFindsANewKey(t *testing.T) {
	t.Parallel()
	withSyncer(t, nil, func(w *syncFixture) {
		w.addShop()
		// A Load that has already read the registry must not satisfy the call.
		w.registry.withLock(func() { w.registry.mu.delayAfterRead = 20 * time.Millisecond })
		w.wait(10 * time.Millisecond)
		for range 30 {
			text, key := newKeyRow(1, "claim")
			w.putKey(key)
			start := time.Now()
			if !w.dir.MayBeNew(text, start) {
				w.Fatal("MayBeNew = false for a key that was just created")
			}
			if err := w.sync.CatchUp(w.Context()); err != nil || !w.accepts(text) {
				w.Fatalf("CatchUp = %v, key accepted = %v; want nil and true", err, w.accepts(text))
			}
			if waited := time.Since(start); waited > 2*catchUpInterval {
				w.Fatalf("CatchUp took %v, want at most two catch-up intervals", waited)
			}
		}
	})
}

func TestCatchUpLimitsItsLoadRateAndItsWaiters(t *testing.T) {
	t.Parallel()
	withSyncer(t, nil, func(w *syncFixture) {
		w.addShop()
		w.wait(2 * time.Second)
		before, end := w.registry.loadCount(), time.Now().Add(10*time.Second)
		var callers sync.WaitGroup
		for i := range 20 {
			callers.Go(func() {
				for time.Now().Before(end) {
					if err := errors.Join(w.sync.CatchUp(w.Context()), sleepContext(w.Context(), time.Duration(i+1)*time.Millisecond)); err != nil {
						w.Error(err)
					}
				}
			})
		}
		callers.Wait()
		// CatchUp starts at most one Load every 100 ms. The periodic Loads add at most 10.
		if loads := w.registry.loadCount() - before; loads > 110 {
			w.Errorf("%d Loads in 10 s, want at most 110", loads)
		}

		w.registry.withLock(func() { w.registry.mu.loadErr = storage.ErrUnavailable })
		if err := w.sync.CatchUp(w.Context()); !errors.Is(err, storage.ErrUnavailable) {
			w.Errorf("during an outage: CatchUp = %v, want ErrUnavailable", err)
		}
		w.registry.withLock(func() { w.registry.mu.delayBeforeRead = time.Hour })
		for range catchUpWaitersMax {
			callers.Go(func() {
				if err := w.sync.CatchUp(w.Context()); !errors.Is(err, context.DeadlineExceeded) {
					w.Errorf("with a stalled store: CatchUp = %v, want DeadlineExceeded", err)
				}
			})
		}
		w.wait(time.Millisecond)
		if err := w.sync.CatchUp(w.Context()); !errors.Is(err, errTooManyWaiters) {
			w.Errorf("beyond the limit on waiters: CatchUp = %v, want errTooManyWaiters", err)
		}
		callers.Wait()
	})
}

func TestMalformedAndRevokedKeysAreNotNew(t *testing.T) {
	t.Parallel()
	withSyncer(t, nil, func(w *syncFixture) {
		text, key := w.addShop()
		w.revoke(key)
		w.wait(2 * time.Second)
		for _, credential := range []string{"", text[:len(text)-1], text} {
			if w.dir.MayBeNew(credential, time.Now()) {
				w.Errorf("MayBeNew(%q) = true, want a refusal without waiting for a Load", credential)
			}
		}
	})
}

// A server remembers the keys that have ended, in case a registry restore brings them back. It keeps
// every revoked key, but only deletedKeysMax deleted ones. end(id).revoked is 0 for a forgotten key.
func TestDeletedKeysAreForgottenOldestFirst(t *testing.T) {
	t.Parallel()
	r := newRevocations()
	r.recordKey(&registry.Key{ID: "revoked", Revoked: 1})
	ids := make([]string, deletedKeysMax+1)
	for i := range ids {
		ids[i] = registry.NewID().String()
		for range 2 { // a row can be loaded again
			r.recordKey(&registry.Key{ID: ids[i], Head: registry.Head{Deleted: true, Updated: 1}})
		}
	}
	if r.end(ids[0]).revoked != 0 || r.end(ids[1]).revoked == 0 || r.end("revoked").revoked == 0 || len(r.keys) != deletedKeysMax+1 {
		t.Errorf("%d keys are kept, and the three oldest are %v, %v, %v; want only the first deleted key dropped", len(r.keys), r.end("revoked"), r.end(ids[0]), r.end(ids[1]))
	}
}
